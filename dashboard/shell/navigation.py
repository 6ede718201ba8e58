"""What the shell shows for one request: the scope and its choices, the sidebar, and the section's tabs.

Every page renders this, so the number of queries doesn't grow with the number of brokers or queues.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import cached_property
from typing import Any

from django.http import HttpRequest
from django.urls import reverse
from django.utils.functional import SimpleLazyObject
from django.utils.http import urlencode

from brokers import leases
from brokers.collect.state import state_of
from dashboard import formats
from dashboard.accounts.models import User
from dashboard.accounts.rights import Rights, rights_for
from dashboard.accounts.words import scope_words
from dashboard.lists.dead_letters.letter_count import cached_letter_count
from dashboard.queries.collector.page import STATES
from dashboard.queries.figures.figure_age import LateFigures, late_figures, watched_brokers
from dashboard.queries.problems.open_problems import problem_count
from dashboard.queries.replays.visible_replays import under_way
from dashboard.shell import menu
from dashboard.shell.menu import Page, Section
from dashboard.shell.scope import (
    Scope,
    brokers_with_vhost,
    limit_to_visible,
    remembered_scope,
    scope_in_url,
    visible_vhosts,
)

_SEPARATORS = str.maketrans("@.-_+", "     ")
# These forms show no polled data, so they get no warning about stale data.
_FORMS = frozenset({"operation", "new_queue", "publish", "new_replay", "access_edit", "new_load_test", "retry"})


@dataclass(frozen=True, slots=True)
class Link:
    """A sidebar entry, a tab, or a choice in the top bar. `tone` colors the count."""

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
    """A broker in the top bar. `url` is the current page for that broker."""

    id: int
    name: str
    production: bool
    url: str
    state: str
    icon: str


class Navigation:
    """The shell of one page. Each part is computed when a template first uses it."""

    def __init__(self, rights: Rights, url_name: str, in_url: Scope, remembered: Scope | None, now_ms: int) -> None:
        self.rights, self._url_name, self._now_ms = rights, url_name, now_ms
        self._rows = {row.pk: row for row in watched_brokers() if rights.sees_broker(row.pk)}
        located = menu.locate(url_name)
        self.section = located[0] if located else None
        self.page = located[1] if located else None
        self._is_menu_page = self.page is not None and url_name in {self.page.everywhere, self.page.of_broker}
        self._in_url = in_url
        self.scope = limit_to_visible(self._choose_scope(remembered), rights, self._rows)

    def _choose_scope(self, remembered: Scope | None) -> Scope:
        if self._is_scoped and self.page is not None and not self.page.ignores_vhost:
            return self._in_url
        if remembered is None or not remembered.contains(self._in_url):
            return self._in_url
        return Scope(self._in_url.broker_id, remembered.vhost) if self._is_scoped else remembered

    @property
    def _is_scoped(self) -> bool:
        return self._is_menu_page and self.page is not None and bool(self.page.of_broker or self.page.scope_in_query)

    @property
    def _broker_ids(self) -> list[int]:
        return [self.scope.broker_id] if self.scope.broker_id else list(self._rows)

    @property
    def username(self) -> str:
        """The signed-in user's name."""
        return self.rights.username

    @property
    def initials(self) -> str:
        """The text of the avatar."""
        return initials(self.username)

    @property
    def role(self) -> str:
        """A summary of the user's roles."""
        return describe_roles(self.rights, {pk: row.name for pk, row in self._rows.items()})

    def _allows(self, page: Page, broker_ids: list[int]) -> bool:
        allowed = page.allowed
        if allowed is None or self.rights.administers_all:
            return True
        return any(allowed(self.rights, broker_id) for broker_id in broker_ids)

    def pages_of(self, section: Section, scope: Scope | None = None) -> list[Page]:
        """Return the pages of a section that the user may open in a scope (default: the current one)."""
        broker_id = (scope or self.scope).broker_id
        return [
            page
            for page in section.pages
            if self._allows(page, [broker_id] if broker_id and page.of_broker else list(self._rows))
        ]

    def brokers_for(self, page: Page) -> list[BrokerChoice]:
        """Return the brokers on which the user may open a page."""
        return [choice for choice in self.brokers if self._allows(page, [choice.id])]

    @cached_property
    def links(self) -> list[Link]:
        """The sidebar. Its entries depend on the user's roles, never on the page or the scope."""
        links = []
        for section in menu.SECTIONS:
            if anywhere := self.pages_of(section, Scope()):
                in_scope = self.pages_of(section)
                url = in_scope[0].url(self.scope) if in_scope else anywhere[0].url(Scope())
                count, tone = self._badge(section)
                current, flags = section is self.section, (section.on_phone, section.gap_above)
                links.append(Link(section.label, url, current, section.icon, section.key, count, tone, *flags))
        return links

    def _badge(self, section: Section) -> tuple[str, str]:
        if section is menu.PROBLEMS:
            count, worst = problem_count(self.rights, self.scope.broker_id, self.scope.vhost or None, self._now_ms)
            return formats.count(count) if count else "", worst
        if section is menu.DEAD_LETTERS:
            total = cached_letter_count(self.rights, self._broker_ids, self._now_ms, self.scope.vhost)
            return formats.count(total) if total else "", "dead"
        return "", ""

    @cached_property
    def tabs(self) -> list[Link]:
        """The tabs of the section; none on a page below a tab."""
        pages = self.pages_of(self.section) if self.section and self._is_menu_page and not self.section.own_tabs else []
        return [
            Link(page.label, page.url(self.scope), page is self.page, count=self._tab_count(page))
            for page in (pages if len(pages) > 1 else [])
        ]

    def _tab_count(self, page: Page) -> str:
        return under_way(self.rights) if page is menu.REPLAYS else ""

    @cached_property
    def destinations(self) -> list[Link]:
        """Every page that the user may open, in the current scope."""
        return [
            Link(
                f"{section.label} › {page.label}" if len(section.pages) > 1 else page.label,
                page.url(self.scope),
                icon=section.icon,
            )
            for section in menu.SECTIONS
            for page in self.pages_of(section)
        ]

    def url_in(self, scope: Scope) -> str:
        """Return where a change of scope leads: the same menu page if possible, else its section or the overview."""
        allowed = self.pages_of(self.section, scope) if self.section else []
        pages = [page for page in allowed if page.of_broker or page.scope_in_query]
        if self.page in pages:
            return self.page.url(scope)
        return (pages or menu.OVERVIEW.pages)[0].url(scope)

    @property
    def keeps_filters(self) -> bool:
        """Whether the page's filters still apply after a change of scope."""
        return self._is_menu_page and self.page is not None and self.page.keeps_filters

    @cached_property
    def brokers(self) -> list[BrokerChoice]:
        """The brokers that the user sees. Switching keeps the vhost if the other broker has one of that name."""
        vhost = self.scope.vhost
        having = brokers_with_vhost(vhost) if vhost and len(self._rows) > 1 else set(self._rows)
        return [
            BrokerChoice(
                pk,
                row.name,
                row.production,
                self.url_in(Scope(pk, vhost if pk in having else "")),
                *STATES[state_of(row, self._now_ms).condition],
            )
            for pk, row in self._rows.items()
        ]

    @property
    def production_ids(self) -> set[int]:
        """The IDs of the production brokers."""
        return {pk for pk, row in self._rows.items() if row.production}

    @property
    def broker(self) -> BrokerChoice | None:
        """The selected broker."""
        return next((choice for choice in self.brokers if choice.id == self.scope.broker_id), None)

    @property
    def page_broker(self) -> BrokerChoice | None:
        """The broker of the object on this page, while all brokers are selected."""
        broker_id = None if self.scope.broker_id else self._in_url.broker_id
        return next((choice for choice in self.brokers if choice.id == broker_id), None)

    @property
    def vhost_exists(self) -> bool:
        """Whether the selected vhost exists on a selected broker."""
        return bool(self.scope.vhost) and not brokers_with_vhost(self.scope.vhost).isdisjoint(self._broker_ids)

    @property
    def all_brokers_url(self) -> str:
        """The current page for all brokers."""
        return self.url_in(Scope(None, self.scope.vhost))

    @property
    def all_vhosts_url(self) -> str:
        """The current page for all vhosts."""
        return self.url_in(Scope(self.scope.broker_id))

    def find_vhosts(self, search: str = "") -> tuple[list[Link], bool]:
        """Return links to the current page in the first vhosts that contain `search`, and whether there are more."""
        names, more = visible_vhosts(self.rights, self._broker_ids, search)
        scope = self.scope
        return [Link(name, self.url_in(Scope(scope.broker_id, name)), name == scope.vhost) for name in names], more

    @property
    def vhost_search_url(self) -> str:
        """The URL that returns `find_vhosts` for this page."""
        params = {"page": self._url_name, "broker": self.scope.broker_id or "", "vhost": self.scope.vhost}
        return f"{reverse('pages:scope_vhosts')}?{urlencode(params)}"

    @cached_property
    def late(self) -> LateFigures | None:
        """The brokers on this page whose data is stale; None if the page shows no polled data."""
        broker_id = self._in_url.broker_id
        shown = self._is_scoped or broker_id is not None or self._url_name == "collector"
        if not shown or self._url_name in _FORMS:
            return None
        return late_figures(self.rights, self._rows.values(), self._now_ms, broker_id)


def navigation(request: HttpRequest) -> dict[str, Any]:
    """Add `nav` to every template's context."""
    return {"nav": SimpleLazyObject(lambda: navigation_of(request))}


def navigation_of(request: HttpRequest) -> Navigation | None:
    """Return the shell of the requested page; None if nobody is signed in."""
    if not isinstance(getattr(request, "user", None), User):
        return None
    match = request.resolver_match
    name = (match.url_name or "") if match and match.namespace == "pages" else ""
    return Navigation(rights_for(request), name, scope_in_url(request), remembered_scope(request), leases.now_ms())


def initials(username: str) -> str:
    """Return up to two initials: `OC` for on-call or oc, `M` for m."""
    words = username.translate(_SEPARATORS).split()
    return ("".join(word[0] for word in words[:2]) if len(words) > 1 else username[:2]).upper()


def describe_roles(rights: Rights, names: dict[int, str]) -> str:
    """Summarize a user's roles: `operator on all brokers`, `viewer on shop, vhosts tenant-*`, `3 roles`."""
    everywhere = rights.role_on()
    if everywhere:
        return f"{everywhere.value} on all brokers"
    scopes = [scope for scope in rights.scopes if scope.broker_id in names]
    if len(scopes) == 1:
        scope = scopes[0]
        return f"{scope.role.value} on {scope_words(names[scope.broker_id or 0], scope.vhost_pattern)}"
    return f"{len(scopes)} roles" if scopes else "no roles"
