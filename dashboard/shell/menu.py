"""The menu: the sidebar's sections, their tabs, and the URL of each tab in a scope."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache
from urllib.parse import urlencode

from django.urls import reverse

from dashboard.accounts.rights import Rights, Role
from dashboard.queries.access.visible_permissions import may_see
from dashboard.queries.alerts.visible_alerts import reads_rules
from dashboard.shell.scope import Scope


@lru_cache(maxsize=4096)
def _path(url_name: str, *args: int | str) -> str:
    """Every page renders dozens of menu links, and `reverse` is slow."""
    return reverse(f"pages:{url_name}", args=args)


@dataclass(frozen=True, slots=True)
class Page:
    """A menu page, by its URL names: `everywhere` for all brokers, `of_broker` for one.

    Without `everywhere`, the user must choose a broker first. Without `of_broker`, the page has no scope. `subpages`
    are patterns of the URL names below it. `allowed` is tested with the ID of each broker in question.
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

    def url(self, scope: Scope) -> str:
        """Return the page's URL in a scope."""
        if self.scope_in_query and scope != Scope():
            params = {name: value for name, value in (("broker", scope.broker_id), ("vhost", scope.vhost)) if value}
            return f"{self.url(Scope())}?{urlencode(params)}"
        if not self.of_broker:
            return _path(self.everywhere)
        if scope.broker_id is not None:
            path = _path(self.of_broker, scope.broker_id)
        elif self.everywhere:
            path = _path(self.everywhere)
        else:
            path = _path("choose_broker", self.of_broker)
        return f"{path}?{urlencode({'vhost': scope.vhost})}" if scope.vhost else path


@dataclass(frozen=True, slots=True)
class Section:
    """A sidebar entry. Its pages are tabs if there are several. `key` opens it after `g`."""

    label: str
    icon: str
    key: str
    pages: tuple[Page, ...]
    on_phone: bool = False
    gap_above: bool = False
    # The pages render the tabs themselves.
    own_tabs: bool = False


def _administers_a_vhost(rights: Rights, broker_id: int) -> bool:
    return any(scope.role >= Role.ADMINISTRATOR and scope.broker_id in {None, broker_id} for scope in rights.scopes)


def _reads_rules(rights: Rights, _broker_id: int) -> bool:
    return reads_rules(rights)


def _operates(rights: Rights, broker_id: int) -> bool:
    return rights.may(Role.OPERATOR, broker_id)


def _administers(rights: Rights, broker_id: int) -> bool:
    return rights.may(Role.ADMINISTRATOR, broker_id)


def _administers_all(rights: Rights, _broker_id: int) -> bool:
    return rights.administers_all


def _list(label: str, name: str, *subpages: str) -> Page:
    return Page(label, name, f"broker_{name}", (*subpages, f"*{name}_selected"), keeps_filters=True)


OVERVIEW = Section("Overview", "home", "o", (Page("Overview", "fleet", "broker", keeps_filters=True),), on_phone=True)
PROBLEMS = Section(
    "Problems",
    "alert",
    "p",
    (
        Page("Open", "problems", "broker_problems"),
        Page("Alert rules", "alert_rules", subpages=("alert_rule*", "alert_templates"), allowed=_reads_rules),
        Page("Silences", "alert_silences", subpages=("alerts_silence",)),
        Page("History", "alert_history"),
    ),
    on_phone=True,
)
REPLAYS = Page("Replays", "replays", "broker_replays", ("replay*", "new_replay"))
DEAD_LETTERS = Section(
    "Dead letters",
    "dead",
    "d",
    (
        _list("Queues", "dead_letters", "letters", "whole_letter", "failure_group"),
        Page("Archive", "inbox", "broker_inbox", ("inbox_*",)),
        REPLAYS,
    ),
    on_phone=True,
)
SETTINGS = Section(
    "Settings",
    "gear",
    "s",
    (
        Page(
            "Brokers",
            "brokers",
            subpages=("broker_add", "broker_edit", "broker_remove", "broker_retention*"),
            allowed=_administers,
        ),
        Page("Collector", "collector", allowed=Rights.sees_whole),
        Page("Members", "users", subpages=("user", "user_*"), allowed=_administers_all),
        Page("Notifications", "alert_channels", subpages=("alert_channel*",), allowed=_administers_all),
        Page("Audit log", "audit"),
    ),
)
SECTIONS = (
    OVERVIEW,
    PROBLEMS,
    Section(
        "Queues",
        "queue",
        "q",
        (_list("Queues", "queues", "queue", "queue_*", "messages", "publish", "new_queue"),),
        on_phone=True,
        gap_above=True,
    ),
    Section("Exchanges", "exchange", "e", (_list("Exchanges", "exchanges", "exchange"),)),
    Section(
        "Connections", "conn", "c", (_list("Connections", "connections", "connection"), _list("Channels", "channels"))
    ),
    DEAD_LETTERS,
    Section(
        "Topology",
        "topology",
        "t",
        (
            Page("Graph", of_broker="topology", subpages=("topology_*", "retry")),
            _list("Shovels and federation", "shovels"),
        ),
    ),
    Section(
        "Policies", "filter", "y", (Page("Policies", of_broker="policies", subpages=("policy*",)),), gap_above=True
    ),
    Section(
        "Access",
        "access",
        "a",
        (
            Page("Permissions", "access_everywhere", "access", ("access_*",), may_see, keeps_filters=True),
            Page("Users", "", "access_users", allowed=may_see),
            Page("Vhosts", "", "access_vhosts", allowed=may_see),
            Page("Findings", "", "access_findings", allowed=may_see),
            Page("History", "", "access_history", allowed=_operates),
        ),
        own_tabs=True,
    ),
    Section("Charts", "chart", "h", (Page("Charts", "charts", scope_in_query=True),)),
    Section(
        "Cluster",
        "fleet",
        "n",
        (
            Page("Nodes", "", "cluster", ("node", "operations"), Rights.sees_whole, ignores_vhost=True),
            Page("Definitions", "", "definitions", ("definitions_*",), _administers_a_vhost),
            Page("Flow probe", of_broker="flow_probe", ignores_vhost=True),
            Page("Load test", "", "load_tests", ("*load_test*",), Rights.sees_whole, ignores_vhost=True),
        ),
    ),
    SETTINGS,
)
PAGES = tuple((section, page) for section in SECTIONS for page in section.pages)


@lru_cache(maxsize=512)
def locate(url_name: str) -> tuple[Section, Page] | None:
    """Return the section and the menu page that a URL name belongs to."""
    for section, page in PAGES:
        if url_name in {page.everywhere, page.of_broker}:
            return section, page
    for section, page in PAGES:
        if any(fnmatchcase(url_name, pattern) for pattern in page.subpages):
            return section, page
    return None
