"""Defines the sidebar's sections, their tabs, and each tab's URL for the selected broker and vhost."""

from __future__ import annotations

from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache

from dashboard.access.queries.visible_permissions import can_view_permissions
from dashboard.accounts.rights import Rights, Role
from dashboard.common.links.menu_pages import ALERT_RULES, OPEN_PROBLEMS, RECOMMENDATIONS, TIMELINE, Page


@dataclass(frozen=True, slots=True)
class Section:
    """A sidebar entry, whose pages are shown as tabs. Its keyboard shortcut is `g` followed by `key`."""

    label: str
    icon: str
    key: str
    pages: tuple[Page, ...]
    on_phone: bool = False
    gap_above: bool = False
    # The pages render the tabs themselves.
    own_tabs: bool = False
    # The manual's page that Help opens.
    manual: str = "index.html"


def _is_admin_of_any_vhost(rights: Rights, broker_id: int) -> bool:
    return any(scope.role >= Role.ADMINISTRATOR and scope.broker_id in {None, broker_id} for scope in rights.scopes)


def _is_broker_operator(rights: Rights, broker_id: int) -> bool:
    return rights.has_role(Role.OPERATOR, broker_id)


def _is_broker_admin(rights: Rights, broker_id: int) -> bool:
    return rights.has_role(Role.ADMINISTRATOR, broker_id)


def _is_global_admin(rights: Rights, _broker_id: int) -> bool:
    return rights.is_global_admin


def _build_list_page(label: str, name: str, *subpages: str) -> Page:
    return Page(label, name, f"broker_{name}", (*subpages, f"*{name}_selected"), keeps_filters=True)


OVERVIEW = Section(
    "Overview",
    "home",
    "o",
    (Page("Overview", "fleet", "broker", keeps_filters=True), TIMELINE),
    on_phone=True,
    own_tabs=True,
    manual="overview.html",
)
EXPECTED = Page("Expected", "expected", "broker_expected", manual="expected.html")
SILENCES = Page("Silences", "alert_silences", "broker_alert_silences", ("alerts_silence",))
PROBLEMS = Section(
    "Problems",
    "alert",
    "p",
    (
        OPEN_PROBLEMS,
        RECOMMENDATIONS,
        EXPECTED,
        SILENCES,
        Page("History", "alert_history", "broker_alert_history"),
    ),
    on_phone=True,
    manual="problems.html",
)
REPLAYS = Page("Replays", "replays", "broker_replays", ("replay*", "new_replay"), manual="replays.html")
DEAD_LETTERS = Section(
    "Dead letters",
    "dead",
    "d",
    (
        _build_list_page(
            "Failures", "dead_letters", "dead_letter_queue", "download_message", "scan", "scan_*", "failure_group*"
        ),
        _build_list_page("Search", "message_search"),
        Page("Archive", "archive", "broker_archive", ("archived_*", "safety_copies*")),
        REPLAYS,
    ),
    on_phone=True,
    manual="dead-letters.html",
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
            allowed=_is_broker_admin,
            manual="brokers.html",
        ),
        Page(
            "Status",
            "status",
            allowed=Rights.can_see_whole_broker,
            manual="status.html",
        ),
        Page("Members", "users", subpages=("user", "user_*"), allowed=_is_global_admin, manual="members.html"),
        Page("Teams", "teams", subpages=("team", "team_*"), manual="teams.html"),
        Page("Single sign-on", "sso", subpages=("sso_*",), allowed=_is_global_admin, manual="sso.html"),
        Page(
            "Notifications",
            "alert_channels",
            subpages=("alert_channel*",),
            allowed=_is_global_admin,
            manual="notifications.html",
        ),
        Page(
            "Automatic scans",
            "auto_scans",
            subpages=("auto_scans_*",),
            allowed=_is_global_admin,
            manual="automatic-scans.html",
        ),
        Page("Message storage", "message_storage", allowed=_is_global_admin, manual="message-storage.html"),
        Page("Masking", "masking", subpages=("masking_*",), allowed=_is_global_admin, manual="masking.html"),
        Page("Decoding", "decoding", subpages=("decoding_*",), allowed=_is_global_admin, manual="decoding.html"),
        Page("Audit log", "audit", manual="audit.html"),
    ),
)
SECTIONS = (
    OVERVIEW,
    PROBLEMS,
    Section("Alert rules", "threshold", "r", (ALERT_RULES,), manual="alerts.html"),
    Section(
        "Queues",
        "queue",
        "q",
        (_build_list_page("Queues", "queues", "queue", "queue_*", "messages", "publish*", "new_queue"),),
        on_phone=True,
        gap_above=True,
        manual="queues.html",
    ),
    Section(
        "Exchanges",
        "exchange",
        "e",
        (_build_list_page("Exchanges", "exchanges", "exchange", "exchange_tap"),),
        manual="changes.html",
    ),
    Section(
        "Connections",
        "conn",
        "c",
        (
            _build_list_page("Connections", "connections", "connection"),
            _build_list_page("Channels", "channels"),
            Page("Publishers", "publishers", "broker_publishers", manual="overview.html#publishers"),
        ),
        manual="queues.html#find-the-client",
    ),
    DEAD_LETTERS,
    Section(
        "Topology",
        "topology",
        "t",
        (
            Page("Graph", of_broker="topology", subpages=("topology_*", "retry")),
            _build_list_page("Shovels and federation", "shovels"),
        ),
        manual="topology.html",
    ),
    Section(
        "Policies",
        "filter",
        "y",
        (Page("Policies", of_broker="policies", subpages=("policy*",)),),
        gap_above=True,
        manual="changes.html#policies",
    ),
    Section(
        "Access",
        "access",
        "a",
        (
            Page("Permissions", "access_everywhere", "access", ("access_*",), can_view_permissions, keeps_filters=True),
            Page("Users", "", "access_users", allowed=can_view_permissions),
            Page("Vhosts", "", "access_vhosts", allowed=can_view_permissions),
            Page("Findings", "", "access_findings", allowed=can_view_permissions),
            Page("Usage", "", "access_usage", ("access_usage_*",), _is_broker_operator, manual="usage.html"),
            Page("Reviews", "", "access_reviews", allowed=can_view_permissions, manual="access-reviews.html"),
            Page(
                "Trials",
                "",
                "access_trials",
                allowed=_is_broker_operator,
                manual="access-reviews.html#permission-trials",
            ),
            Page("History", "", "access_history", allowed=_is_broker_operator),
        ),
        own_tabs=True,
        manual="access.html",
    ),
    Section(
        "Dashboards",
        "dashboard",
        "b",
        (Page("Dashboards", "dashboards", subpages=("dashboard*",)),),
        manual="charts.html#dashboards",
    ),
    Section(
        "Charts",
        "chart",
        "h",
        (Page("Charts", "charts", scope_in_query=True),),
        manual="charts.html",
    ),
    Section(
        "Cluster",
        "fleet",
        "n",
        (
            Page("Nodes", "", "cluster", ("node", "operations"), Rights.can_see_whole_broker, ignores_vhost=True),
            Page(
                "Definitions", "", "definitions", ("definitions_*",), _is_admin_of_any_vhost, manual="definitions.html"
            ),
            Page("Upgrade readiness", of_broker="upgrade_readiness", manual="upgrade-readiness.html"),
            Page("Flow probe", of_broker="flow_probe", ignores_vhost=True, manual="probe.html"),
            Page(
                "Load test",
                "",
                "load_tests",
                ("*load_test*",),
                Rights.can_see_whole_broker,
                ignores_vhost=True,
                manual="probe.html#load-test",
            ),
        ),
        manual="queues.html#check-the-cluster",
    ),
    SETTINGS,
)
PAGES = tuple((section, page) for section in SECTIONS for page in section.pages)


@lru_cache(maxsize=512)
def find_menu_page(url_name: str) -> tuple[Section, Page] | None:
    """Return the section and the menu page that a URL name belongs to."""
    for section, page in PAGES:
        if url_name and url_name in {page.everywhere, page.of_broker}:
            return section, page
    for section, page in PAGES:
        if any(fnmatchcase(url_name, pattern) for pattern in page.subpages):
            return section, page
    return None
