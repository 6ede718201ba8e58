"""The menu's page type, and the pages that views link to. dashboard/shell/menu.py has the whole menu."""

from collections.abc import Callable
from dataclasses import dataclass
from functools import lru_cache
from urllib.parse import urlencode

from django.urls import reverse

from dashboard.accounts.rights import Rights
from dashboard.common.scope import Scope


@lru_cache(maxsize=4096)
def _reverse_url_with_cache(url_name: str, *args: int | str) -> str:
    """Django's `reverse` is too slow to call for dozens of menu links on every page."""
    return reverse(f"pages:{url_name}", args=args)


@dataclass(frozen=True, slots=True)
class Part:
    """A part of a page that the command palette finds by name. `anchor` is its element's ID."""

    label: str
    anchor: str
    allowed: Callable[[Rights, int], bool] | None = None


@dataclass(frozen=True, slots=True)
class Page:
    """A page in the menu.

    A page can have one view for all brokers and another for a single broker. `everywhere` and `of_broker` are the URL
    names of these two views, and are empty if the page has no such view.
    """

    label: str
    everywhere: str = ""
    of_broker: str = ""
    subpages: tuple[str, ...] = ()
    allowed: Callable[[Rights, int], bool] | None = None
    # The page shows the whole broker, whichever vhost is selected.
    ignores_vhost: bool = False
    # The page's filters still apply after a change of scope.
    keeps_filters: bool = False
    # The page has no URL for one broker, but starts with the scope in `?broker=` and `?vhost=`.
    scope_in_query: bool = False
    # The URL name of a subpage that also follows these parameters, but can show other brokers too.
    scoped_subpage: str = ""
    # The manual's page, if it isn't the section's.
    manual: str = ""
    # The label of the page whose tab this page shares. A switch leads from one to the other.
    view_of: str = ""
    # False for a page that is opened by a form, such as search results.
    has_tab: bool = True
    parts: tuple[Part, ...] = ()
    # The key after `g`, for a page that has a shortcut but no sidebar entry.
    key: str = ""

    @property
    def tab(self) -> str:
        return self.view_of or self.label

    def build_url(self, scope: Scope) -> str:
        """Return the page's URL for the selected broker and vhost."""
        if self.scope_in_query and scope != Scope():
            params = {name: value for name, value in (("broker", scope.broker_id), ("vhost", scope.vhost)) if value}
            return f"{self.build_url(Scope())}?{urlencode(params)}"
        if not self.of_broker:
            return _reverse_url_with_cache(self.everywhere)
        if scope.broker_id is not None:
            path = _reverse_url_with_cache(self.of_broker, scope.broker_id)
        elif self.everywhere:
            path = _reverse_url_with_cache(self.everywhere)
        else:
            path = _reverse_url_with_cache("choose_broker", self.of_broker)
        return f"{path}?{urlencode({'vhost': scope.vhost})}" if scope.vhost else path


TIMELINE = Page(
    "Timeline",
    "timeline",
    "broker_timeline",
    ("timeline_*",),
    keeps_filters=True,
    manual="guides/monitor/timeline.html",
)
OPEN_PROBLEMS = Page("Open", "problems", "broker_problems", ("problem", "problem_*"))
PROBLEM_HISTORY = Page("History", "alert_history", "broker_alert_history")
RECOMMENDATIONS = Page(
    "Recommendations",
    "recommendations",
    "broker_recommendations",
    manual="guides/monitor/problems.html#review-recommendations",
)
ALERT_RULES = Page("Alert rules", "alert_rules", "broker_alert_rules", ("alert_rule*", "alert_templates"))
REPLAYS = Page(
    "Replays",
    "replays",
    "broker_replays",
    ("replay*",),
    manual="guides/dead-letters.html#replay-the-messages",
)
