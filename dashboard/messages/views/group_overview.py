"""The failure groups on the Dead letters page."""

from typing import Any, Final

from django.core.paginator import Paginator
from django.http import HttpRequest
from django.urls import reverse

from brokers.messages.models import GroupState
from brokers.teams.ownership import get_user_team_ids
from dashboard.accounts.rights import get_request_rights
from dashboard.messages.lists.unscanned_queues import measure_coverage
from dashboard.messages.queries.group_list import list_all_failure_groups, sort_rows
from dashboard.messages.queries.recent_replays import list_unsuccessful_replays
from dashboard.messages.queries.selected import read_param
from dashboard.messages.queries.visible_scans import ScanScope, load_visible_scans

_PAGE_SIZE: Final = 10
_SORTS: Final = (("count", "Most messages"), ("last_seen", "Last seen"), ("first_seen", "Newest"))
# The page's queue list uses these names, so the groups' parameters have a prefix.
_PARAMS: Final = ("text", "show", "sort", "page")


def build_group_overview(request: HttpRequest, broker_id: int | None) -> dict[str, Any]:
    rights, vhost = get_request_rights(request), read_param(request.GET, "vhost")
    text, show, sort, page = (read_param(request.GET, f"group_{name}").strip() for name in _PARAMS)
    visible, my_teams = load_visible_scans(rights, ScanScope(broker_id, vhost)), get_user_team_ids(rights.user_id)
    rows = list_all_failure_groups(visible.scans)
    matching = [row for row in rows if row.matches_search(text)]
    archived = {scan.pk for scan in visible.scans if scan.is_archive} - visible.collected_ids
    subsets = {
        "": ("All", matching),
        "new": ("New", [row for row in matching if row.scanned.group.state in {GroupState.NEW, GroupState.REOPENED}]),
        "came_back": ("Came back", [row for row in matching if row.scanned.came_back]),
        "growing": ("Growing", [row for row in matching if row.scanned.growth]),
        "archived": ("Archived", [row for row in matching if row.scan.pk in archived]),
    }
    if my_teams:
        subsets["mine"] = ("My teams", [row for row in matching if row.team and row.team.pk in my_teams])
    show, sort = show if show in subsets else "", sort if sort in dict(_SORTS) else "count"
    groups = {
        "count": len(rows),
        "messages": sum(row.scanned.count for row in rows),
        "has_archived": any(row.scan.pk in archived for row in rows),
        "page": Paginator(sort_rows(subsets[show][1], sort), _PAGE_SIZE).get_page(page),
        # A zero would claim more than an old scan knows.
        "chips": [(name, label, len(found)) for name, (label, found) in subsets.items() if found or name in {"", show}],
        "show": show,
        "sort": sort,
        "sorts": _SORTS,
        "text": text,
    }
    return {
        "groups": groups,
        "vhost": vhost,
        "archived_ids": archived,
        "replays": list_unsuccessful_replays(visible.scans),
        "several_brokers": len({scan.broker_id for scan in visible.scans}) > 1,
        "coverage": measure_coverage(rights, visible),
        "search_url": reverse("pages:broker_message_search", args=[broker_id])
        if broker_id
        else reverse("pages:message_search"),
    }
