"""Defines the sidebar's sections, their tabs, and each tab's URL for the selected broker and vhost."""

from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache

from dashboard.access.queries.visible_permissions import can_view_permissions
from dashboard.accounts.rights import Rights, Role
from dashboard.common.links.menu_pages import (
    ALERT_RULES,
    OPEN_PROBLEMS,
    PROBLEM_HISTORY,
    RECOMMENDATIONS,
    REPLAYS,
    TIMELINE,
    Page,
    Part,
)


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


def _is_global_admin(rights: Rights, _broker_id: int) -> bool:
    return rights.is_global_admin


def _build_list_page(label: str, name: str, *subpages: str) -> Page:
    return Page(label, name, f"broker_{name}", (*subpages, f"*{name}_selected"), keeps_filters=True)


OVERVIEW = Section(
    "Overview",
    "home",
    "o",
    (Page("Overview", "fleet", "broker", keeps_filters=True),),
    on_phone=True,
    manual="guides/monitor/overview.html",
)
SILENCES = Page(
    "Silenced", "alert_silences", "broker_alert_silences", ("alerts_silence",), manual="guides/monitor/expected.html"
)
PROBLEMS = Section(
    "Problems",
    "alert",
    "p",
    (OPEN_PROBLEMS, SILENCES, PROBLEM_HISTORY, RECOMMENDATIONS),
    on_phone=True,
    manual="guides/monitor/problems.html",
)
DEAD_LETTERS = Section(
    "Dead letters",
    "dead",
    "d",
    (
        _build_list_page(
            "Failures", "dead_letters", "dead_letter_queue", "download_message", "scan", "scan_*", "failure_group*"
        ),
        Page("Search", "message_search", "broker_message_search", keeps_filters=True, has_tab=False),
        Page("Archive", "archive", "broker_archive", ("archived_*", "safety_copies*")),
        REPLAYS,
    ),
    on_phone=True,
    manual="guides/dead-letters.html",
)
SETTINGS = Section(
    "Settings",
    "gear",
    "s",
    (
        Page("Setup", "setup", subpages=("setup_*",), allowed=_is_global_admin, manual="guides/start/setup.html"),
        Page(
            "Brokers",
            "brokers",
            subpages=("broker_add", "broker_edit", "broker_objects", "broker_remove", "broker_retention*"),
            allowed=Rights.can_see_whole_broker,
            manual="guides/start/brokers.html",
            parts=(Part("Status", "status"),),
        ),
        Page(
            "Members",
            "users",
            subpages=("user", "user_*", "sso_*"),
            allowed=_is_global_admin,
            manual="guides/secure/members.html",
            parts=(Part("Single sign-on", "sso"),),
        ),
        Page("Teams", "teams", subpages=("team", "team_*"), manual="guides/monitor/teams.html", view_of="Members"),
        Page(
            "Notifications",
            "alert_channels",
            subpages=("alert_channel*",),
            allowed=_is_global_admin,
            manual="guides/monitor/notifications.html",
        ),
        Page(
            "Messages",
            "message_settings",
            subpages=("auto_scans_*", "masking_*", "decoding_*"),
            allowed=_is_global_admin,
            manual="guides/messages/automatic-scans.html",
            parts=(
                Part("Following", "scans"),
                Part("Message storage", "storage"),
                Part("Decoding", "decoding"),
                Part("Masking", "masking"),
            ),
        ),
        Page("Audit log", "audit", manual="guides/secure/audit.html"),
    ),
)
REPORT = Page("Report", "report", "broker_report", keeps_filters=True)
SECTIONS = (
    OVERVIEW,
    PROBLEMS,
    Section("Timeline", "clock", "l", (TIMELINE, REPORT), manual="guides/monitor/timeline.html#report-on-a-period"),
    Section("Alert rules", "threshold", "r", (ALERT_RULES,), manual="guides/alerts.html"),
    Section(
        "Queues",
        "queue",
        "q",
        (_build_list_page("Queues", "queues", "queue", "queue_*", "messages", "publish*", "new_queue"),),
        on_phone=True,
        gap_above=True,
        manual="guides/queues.html",
    ),
    Section(
        "Exchanges",
        "exchange",
        "e",
        (_build_list_page("Exchanges", "exchanges", "exchange", "exchange_tap"),),
        manual="guides/manage/changes.html",
    ),
    Section(
        "Connections",
        "conn",
        "c",
        (
            _build_list_page("Connections", "connections", "connection"),
            _build_list_page("Channels", "channels"),
            Page(
                "Publishers",
                "publishers",
                "broker_publishers",
                manual="guides/monitor/overview.html#find-failing-publishers",
            ),
        ),
        manual="guides/queues.html#find-the-client",
    ),
    DEAD_LETTERS,
    Section(
        "Topology",
        "topology",
        "t",
        (
            Page("Graph", of_broker="topology", subpages=("topology_*", "retry")),
            Page(
                "Policies",
                of_broker="policies",
                subpages=("policy*",),
                manual="guides/manage/changes.html#set-a-policy",
                key="y",
            ),
            _build_list_page("Shovels and federation", "shovels"),
        ),
        manual="guides/manage/topology.html",
    ),
    Section(
        "Access",
        "access",
        "a",
        (
            Page("Permissions", "access_everywhere", "access", ("access_*",), can_view_permissions, keeps_filters=True),
            Page("Users", "", "access_users", allowed=can_view_permissions, view_of="Permissions"),
            Page("Vhosts", "", "access_vhosts", allowed=can_view_permissions, view_of="Permissions"),
            Page("Recommendations", "", "access_findings", allowed=can_view_permissions),
            Page(
                "Reviews",
                "",
                "access_reviews",
                ("access_review*", "access_trial*"),
                can_view_permissions,
                manual="guides/manage/access-reviews.html",
                parts=(Part("Trials", "trials", _is_broker_operator),),
            ),
            Page(
                "Usage", "", "access_usage", ("access_usage_*",), _is_broker_operator, manual="guides/manage/usage.html"
            ),
            Page("History", "", "access_history", allowed=_is_broker_operator),
        ),
        gap_above=True,
        own_tabs=True,
        manual="guides/access.html",
    ),
    Section(
        "Dashboards",
        "dashboard",
        "b",
        (
            Page("Dashboards", "dashboards", subpages=("dashboard*",), scope_in_query=True, scoped_subpage="dashboard"),
            Page("Charts", "charts", scope_in_query=True, manual="guides/monitor/charts.html", key="h"),
        ),
        manual="guides/monitor/charts.html#build-a-dashboard",
    ),
    Section(
        "Cluster",
        "fleet",
        "n",
        (
            Page("Nodes", "", "cluster", ("node", "operations"), Rights.can_see_whole_broker, ignores_vhost=True),
            Page(
                "Definitions",
                "",
                "definitions",
                ("definitions_*",),
                _is_admin_of_any_vhost,
                manual="guides/manage/definitions.html",
            ),
            Page("Upgrade readiness", of_broker="upgrade_readiness", manual="guides/manage/upgrade-readiness.html"),
            Page("Flow probe", of_broker="flow_probe", ignores_vhost=True, manual="guides/monitor/probe.html"),
            Page(
                "Load test",
                "",
                "load_tests",
                ("*load_test*",),
                Rights.can_see_whole_broker,
                ignores_vhost=True,
                manual="guides/monitor/probe.html#run-a-load-test",
            ),
        ),
        manual="guides/queues.html#check-the-cluster",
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
    matches = [
        (pattern, (section, page))
        for section, page in PAGES
        for pattern in page.subpages
        if fnmatchcase(url_name, pattern)
    ]
    # The longest pattern is the most specific: `access_review*` wins over `access_*`.
    return max(matches, key=lambda match: len(match[0]))[1] if matches else None
