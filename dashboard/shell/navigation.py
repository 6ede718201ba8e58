"""Builds a page's navigation: the broker and vhost selector, the sidebar and the tabs.

This runs for every page, so the number of database queries must not depend on the number of brokers or queues.
"""

from dataclasses import dataclass
from functools import cached_property
from typing import Any

from django.http import HttpRequest
from django.urls import reverse
from django.utils.functional import SimpleLazyObject
from django.utils.http import urlencode

from brokers.core.text import formats
from brokers.polling.state import get_broker_state
from dashboard.accounts.grant_labels import describe_scope
from dashboard.accounts.models import User
from dashboard.accounts.rights import Rights, get_request_rights
from dashboard.charts.queries.scope import parse_page_scope
from dashboard.cluster.queries.collector.page import STATES
from dashboard.common.links.menu_pages import OPEN_PROBLEMS, RECOMMENDATIONS, REPLAYS, Page, Part
from dashboard.common.metrics.data_age import (
    StaleDataWarning,
    build_stale_data_warning,
    load_brokers_with_status_fields,
)
from dashboard.common.scope import (
    Scope,
    find_brokers_with_vhost,
    get_remembered_scope,
    restrict_scope_to_user_access,
    search_visible_vhosts,
)
from dashboard.core.batch import get_batch_time_ms
from dashboard.messages.lists.message_count import get_cached_dead_letter_count
from dashboard.messages.queries.replays.visible_replays import describe_active_replays
from dashboard.problems.queries.open_problems import ProblemCount, get_problem_count
from dashboard.problems.queries.silenced import count_silenced_rows
from dashboard.shell import menu
from dashboard.shell.menu import Section

_SEPARATORS = str.maketrans("@.-_+", "     ")
# These forms show no polled data, so they get no warning about stale data.
_FORMS = frozenset(
    {
        "operation",
        "new_queue",
        "publish",
        "publish_file",
        "publish_job",
        "replay_selection",
        "access_edit",
        "new_load_test",
        "retry",
    }
)


@dataclass(frozen=True, slots=True)
class Link:
    """A link in the sidebar, the tabs or the top bar. `count` is a number beside it, in the color of `tone`."""

    label: str
    url: str
    current: bool = False
    icon: str = ""
    key: str = ""
    count: str = ""
    tone: str = ""
    on_phone: bool = False
    gap_above: bool = False


@dataclass(frozen=True, slots=True)
class BrokerChoice:
    """An option in the top bar's broker selector. `url` opens the current page for that broker."""

    id: int
    name: str
    production: bool
    url: str
    state: str
    icon: str


class Navigation:
    """The navigation of one page. Each part is computed when a template first uses it."""

    def __init__(self, rights: Rights, url_name: str, in_url: Scope, remembered: Scope | None, now_ms: int) -> None:
        self.rights, self._url_name, self._now_ms = rights, url_name, now_ms
        self._rows = {row.pk: row for row in load_brokers_with_status_fields() if rights.can_see_broker(row.pk)}
        located = menu.find_menu_page(url_name)
        self.section = located[0] if located else None
        self.page = located[1] if located else None
        self._is_menu_page = self.page is not None and url_name in {self.page.everywhere, self.page.of_broker}
        self._is_scoped_subpage = self.page is not None and url_name == self.page.scoped_subpage
        self._in_url = in_url
        self.scope = restrict_scope_to_user_access(self._choose_scope(remembered), rights, self._rows)

    def _choose_scope(self, remembered: Scope | None) -> Scope:
        if self._page_uses_selected_broker and self.page is not None and not self.page.ignores_vhost:
            return self._in_url
        if self._is_scoped_subpage or remembered is None or not remembered.contains(self._in_url):
            return self._in_url
        return Scope(self._in_url.broker_id, remembered.vhost) if self._page_uses_selected_broker else remembered

    @property
    def _page_uses_selected_broker(self) -> bool:
        return self._is_menu_page and self.page is not None and bool(self.page.of_broker or self.page.scope_in_query)

    @property
    def _broker_ids(self) -> list[int]:
        return [self.scope.broker_id] if self.scope.broker_id else list(self._rows)

    @property
    def username(self) -> str:
        return self.rights.username

    @property
    def initials(self) -> str:
        return get_initials(self.username)

    @property
    def role_summary(self) -> str:
        return describe_roles(self.rights, {pk: row.name for pk, row in self._rows.items()})

    @property
    def help_url(self) -> str:
        file = (self.page.manual or self.section.manual) if self.page and self.section else ""
        return reverse("pages:manual") + file

    def _is_page_allowed(self, page: Page | Part, broker_ids: list[int]) -> bool:
        allowed = page.allowed
        if allowed is None or self.rights.is_global_admin:
            return True
        return any(allowed(self.rights, broker_id) for broker_id in broker_ids)

    def list_allowed_pages(self, section: Section, scope: Scope | None = None) -> list[Page]:
        """Return the pages of a sidebar section that the user may open for the selected broker and vhost."""
        broker_id = (scope or self.scope).broker_id
        return [
            page
            for page in section.pages
            if self._is_page_allowed(page, [broker_id] if broker_id and page.of_broker else list(self._rows))
        ]

    def list_allowed_brokers(self, page: Page) -> list[BrokerChoice]:
        return [choice for choice in self.brokers if self._is_page_allowed(page, [choice.id])]

    @cached_property
    def links(self) -> list[Link]:
        """The links in the sidebar. Which ones there are depends only on the user's roles, not on the page."""
        links = []
        for section in menu.SECTIONS:
            if anywhere := self.list_allowed_pages(section, Scope()):
                in_scope = self.list_allowed_pages(section)
                url = in_scope[0].build_url(self.scope) if in_scope else anywhere[0].build_url(Scope())
                count, tone = self._get_section_badge(section)
                current, flags = section is self.section, (section.on_phone, section.gap_above)
                links.append(Link(section.label, url, current, section.icon, section.key, count, tone, *flags))
        return links

    @property
    def section_url(self) -> str:
        return next((link.url for link in self.links if link.current), "")

    def _get_section_badge(self, section: Section) -> tuple[str, str]:
        if section is menu.PROBLEMS:
            count = self._problem_count
            return formats.format_count(count.worst) if count.worst else "", count.severity
        if section is menu.DEAD_LETTERS:
            total = get_cached_dead_letter_count(self.rights, self._broker_ids, self._now_ms, self.scope.vhost)
            return formats.format_count(total) if total else "", "dead"
        return "", ""

    @cached_property
    def tabs(self) -> list[Link]:
        """The tabs of the current sidebar section. Empty on pages that aren't in the menu, such as detail pages."""
        section, current = self.section, self.page
        if not (section and current and self._is_menu_page and current.has_tab) or section.own_tabs:
            return []
        # A shared tab leads to the first of its pages that the user may open.
        pages: dict[str, Page] = {}
        for page in self.list_allowed_pages(section):
            if page.has_tab:
                pages.setdefault(page.tab, page)
        links = [
            Link(page.label, page.build_url(self.scope), tab == current.tab, count=self._format_tab_badge_text(page))
            for tab, page in pages.items()
        ]
        return links if len(links) > 1 else []

    @cached_property
    def views(self) -> list[Link]:
        """The switch between the pages that share the current tab. Empty if the user may open only one."""
        if not (self.section and self.page and self._is_menu_page):
            return []
        links = [
            Link(page.label, page.build_url(self.scope), page is self.page)
            for page in self.list_allowed_pages(self.section)
            if page.tab == self.page.tab
        ]
        return links if len(links) > 1 else []

    @property
    def page_shortcuts(self) -> list[Link]:
        """Links to the pages that have a keyboard shortcut but no sidebar entry."""
        return [
            Link(page.label, page.build_url(self.scope), key=page.key)
            for _, page in menu.PAGES
            if page.key and self._is_page_allowed(page, self._broker_ids)
        ]

    @cached_property
    def _problem_count(self) -> ProblemCount:
        return get_problem_count(self.rights, self.scope.broker_id, self.scope.vhost or None, self._now_ms)

    def _format_tab_badge_text(self, page: Page) -> str:
        if page is OPEN_PROBLEMS:
            return formats.format_count(self._problem_count.total)
        if page is RECOMMENDATIONS:
            return formats.format_count(self._problem_count.recommendations)
        if page is menu.SILENCES:
            brokers = {broker_id: self._rows[broker_id] for broker_id in self._broker_ids}
            return formats.format_count(count_silenced_rows(self.rights, brokers, self.scope.vhost))
        return describe_active_replays(self.rights) if page is REPLAYS else ""

    @cached_property
    def all_page_links(self) -> list[Link]:
        """Links to every page, and named part of a page, that the user may open for the selected broker and vhost."""
        links = []
        for section in menu.SECTIONS:
            for page in self.list_allowed_pages(section):
                label = page.label if page.label == section.label else f"{section.label} › {page.label}"
                url = page.build_url(self.scope)
                links.append(Link(label, url, icon=section.icon))
                links += [
                    Link(f"{label} › {part.label}", f"{url}#{part.anchor}", icon=section.icon)
                    for part in page.parts
                    if self._is_page_allowed(part, self._broker_ids)
                ]
        return links

    def build_scope_url(self, scope: Scope) -> str:
        """Return the URL for switching to another broker or vhost.

        The user stays on the same page if possible. Otherwise, the URL leads to another page in the same sidebar
        section, or to the Overview page.
        """
        if self.page and self._is_scoped_subpage:
            return f"?{self.page.build_url(scope).partition('?')[2]}"
        allowed = self.list_allowed_pages(self.section, scope) if self.section else []
        pages = [page for page in allowed if page.of_broker or page.scope_in_query]
        if self.page in pages:
            return self.page.build_url(scope)
        return (pages or menu.OVERVIEW.pages)[0].build_url(scope)

    @property
    def keeps_filters(self) -> bool:
        """Whether the page keeps its filters when the user switches to another broker or vhost."""
        return self._is_scoped_subpage or (self._is_menu_page and self.page is not None and self.page.keeps_filters)

    @cached_property
    def brokers(self) -> list[BrokerChoice]:
        """The options of the broker selector. Switching keeps the selected vhost if the broker has one of that name."""
        vhost = self.scope.vhost
        having = find_brokers_with_vhost(vhost) if vhost and len(self._rows) > 1 else set(self._rows)
        return [
            BrokerChoice(
                pk,
                row.name,
                row.production,
                self.build_scope_url(Scope(pk, vhost if pk in having else "")),
                *STATES[get_broker_state(row, self._now_ms).condition],
            )
            for pk, row in self._rows.items()
        ]

    @property
    def broker(self) -> BrokerChoice | None:
        """The selected broker."""
        return next((choice for choice in self.brokers if choice.id == self.scope.broker_id), None)

    @property
    def broker_from_url(self) -> BrokerChoice | None:
        """The broker that the page's URL names while the top bar shows "All brokers", or else None."""
        broker_id = None if self.scope.broker_id else self._in_url.broker_id
        return next((choice for choice in self.brokers if choice.id == broker_id), None)

    @property
    def vhost_exists(self) -> bool:
        """Whether the selected vhost exists on the selected broker, or on any broker if "All brokers" is selected."""
        return bool(self.scope.vhost) and not find_brokers_with_vhost(self.scope.vhost).isdisjoint(self._broker_ids)

    @property
    def all_brokers_url(self) -> str:
        return self.build_scope_url(Scope(None, self.scope.vhost))

    @property
    def all_vhosts_url(self) -> str:
        return self.build_scope_url(Scope(self.scope.broker_id))

    def find_vhosts(self, search: str = "") -> tuple[list[Link], bool]:
        """Return the vhost selector's links to the first few matching vhosts, and whether more match."""
        names, more = search_visible_vhosts(self.rights, self._broker_ids, search)
        scope = self.scope
        return [
            Link(name, self.build_scope_url(Scope(scope.broker_id, name)), name == scope.vhost) for name in names
        ], more

    @property
    def vhost_search_url(self) -> str:
        params = {"page": self._url_name, "broker": self.scope.broker_id or "", "vhost": self.scope.vhost}
        return f"{reverse('pages:scope_vhosts')}?{urlencode(params)}"

    @cached_property
    def stale_data_warning(self) -> StaleDataWarning | None:
        """The age of the brokers' data, and a warning if it is out of date.

        None if the page doesn't show data from brokers, or if its view passes `own_brokers_warning` to the template.
        """
        broker_id = self._in_url.broker_id
        shown = self._page_uses_selected_broker or broker_id is not None or self._url_name == "brokers"
        if not shown or self._is_scoped_subpage or self._url_name in _FORMS:
            return None
        broker_ids = [broker_id] if broker_id else None
        return build_stale_data_warning(self.rights, self._rows.values(), self._now_ms, broker_ids)


def navigation_context(request: HttpRequest) -> dict[str, Any]:
    """Add `nav` to every template's context."""
    return {"nav": SimpleLazyObject(lambda: build_navigation(request))}


def build_navigation(request: HttpRequest) -> Navigation | None:
    """Return the navigation for the requested page, or None if the user is not signed in."""
    if not isinstance(getattr(request, "user", None), User):
        return None
    match = request.resolver_match
    name = (match.url_name or "") if match and match.namespace == "pages" else ""
    return Navigation(
        get_request_rights(request), name, parse_page_scope(request), get_remembered_scope(request), get_batch_time_ms()
    )


def get_initials(username: str) -> str:
    """Return up to two initials: `OC` for on-call or oc, `M` for m."""
    words = username.translate(_SEPARATORS).split()
    return ("".join(word[0] for word in words[:2]) if len(words) > 1 else username[:2]).upper()


def describe_roles(rights: Rights, names: dict[int, str]) -> str:
    """Summarize a user's roles in a short phrase, such as "operator on all brokers" or "3 roles"."""
    everywhere = rights.get_role()
    if everywhere:
        return f"{everywhere.value} on all brokers"
    scopes = [scope for scope in rights.scopes if scope.broker_id in names]
    if len(scopes) == 1:
        scope = scopes[0]
        role = "team operator" if scope.team_id else scope.role.value
        return f"{role} on {describe_scope(names[scope.broker_id or 0], scope.vhost_pattern)}"
    return f"{len(scopes)} roles" if scopes else "no roles"
