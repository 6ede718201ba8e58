"""The search across all scanned and archived messages."""

from dataclasses import dataclass
from functools import cache, partial
from typing import Any, Final
from urllib.parse import urlencode

from django.core.paginator import Paginator
from django.http import HttpRequest, HttpResponseBase
from django.shortcuts import render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.messages.index.export import ScanExport
from brokers.messages.index.selection import Selection
from brokers.messages.index.store import retry_if_rescanned
from brokers.messages.models import Scan
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import Permission, Rights
from dashboard.messages.actions.message_search import search_messages
from dashboard.messages.lists.unscanned_queues import Coverage, measure_coverage
from dashboard.messages.queries.scan_messages import get_allowed_actions
from dashboard.messages.queries.search import SearchResult
from dashboard.messages.queries.selected import MAX_SEARCH, read_param
from dashboard.messages.queries.visible_scans import ScanScope
from dashboard.messages.views.message_export import render_export

_PAGE_SIZE: Final = 25


@dataclass(frozen=True, slots=True)
class _GroupReplay:
    """`url` is empty while a replay would get only part of the group."""

    count: int
    url: str = ""


@require_safe
@retry_if_rescanned
def message_search_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponseBase:
    actor, query = get_request_actor(request), read_param(request.GET, "q").strip()[:MAX_SEARCH]
    broker = None if broker_id is None else get_broker_or_404(actor.rights, broker_id)
    search, visible = search_messages(actor, ScanScope(broker_id, read_param(request.GET, "vhost")), query)
    if "export" in request.GET:
        exports = [ScanExport(one.scan, one.index, one.mask) for one in search.list_actionable_matches()]
        back_url = f"{request.path}?{urlencode({'q': query, 'vhost': visible.scope.vhost})}"
        return render_export(request, exports, [("Search", query)], back_url)
    results: Any = search
    selections = search.list_selections()
    coverage = measure_coverage(actor.rights, visible, is_search=True)
    page = Paginator(results, _PAGE_SIZE).get_page(request.GET.get("page"))
    offer_replay = cache(partial(_offer_group_replay, actor.rights, coverage))
    context = {
        "broker": broker,
        "vhost": visible.scope.vhost,
        "query": query,
        "page": page,
        "results": [
            (
                one,
                _offer_replay(actor.rights, one),
                offer_replay(one.scan, one.group_key) if one.is_waiting else None,
                _build_erase_url(actor.rights, one, query),
            )
            for one in page
        ],
        "collected_ids": visible.collected_ids,
        "selections": selections,
        "export_count": sum(count for _, count, _ in selections),
        "coverage": coverage,
        "cut_count": search.cut_count,
    }
    return render(request, "messages/search.html", context)


def _build_erase_url(rights: Rights, result: SearchResult, query: str) -> str:
    scan = result.scan
    if not rights.has_permission(Permission.PURGE, scan.broker_id, scan.vhost):
        return ""
    values = {"vhost": scan.vhost, "name": scan.queue, "digest": result.digest, "q": query}
    return reverse("pages:erase_message", args=[scan.broker_id], query=values)


def _build_replay_url(rights: Rights, scan: Scan, selection: Selection) -> str:
    actions = get_allowed_actions(rights, scan, selection)
    return f"{reverse('pages:replay_selection', args=[scan.broker_id])}?{actions.query}" if actions.can_replay else ""


def _offer_replay(rights: Rights, result: SearchResult) -> str:
    """Return the URL that replays only this message, from wherever Warren can get it."""
    scan = result.scan
    if result.is_waiting:
        return _build_replay_url(rights, scan, Selection(digests=(result.digest,)))
    if result.undo_job_id is None or not rights.has_permission(
        Permission.REPLAY, scan.broker_id, scan.vhost, scan.queue
    ):
        return ""
    values = {"vhost": scan.vhost, "name": scan.queue, "undo_of": result.undo_job_id, "digest": result.digest}
    return reverse("pages:replay_selection", args=[scan.broker_id], query=values)


def _offer_group_replay(rights: Rights, coverage: Coverage, scan: Scan, key: str) -> _GroupReplay | None:
    url = _build_replay_url(rights, scan, Selection(groups=(key,)))
    group = scan.groups.filter(group__key=key, count__gt=1).first()
    if not (url and group):
        return None
    return _GroupReplay(group.count, "" if coverage.is_backlog_arriving(scan) else url)


urlpatterns: list[URLPattern] = [
    path("dead-letters/search", message_search_page, name="message_search"),
    path("brokers/<id:broker_id>/dead-letters/search", message_search_page, name="broker_message_search"),
]
