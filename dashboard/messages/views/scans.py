"""Views for scanning a dead-letter queue and browsing the stored results."""

import math
from dataclasses import replace
from typing import Any, Final
from urllib.parse import urlencode

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.core import clock
from brokers.core.text.queue_links import (
    build_dead_letters_url,
    build_place_query,
    build_queue_url,
    get_archive_url,
    get_failure_group_url,
)
from brokers.jobs.models import LIVE
from brokers.messages.content.reading import load_content_reader
from brokers.messages.followed.collected import is_collected
from brokers.messages.index.actions import find_queue_deletion_ms, get_last_replay_ms
from brokers.messages.index.index import load_summary
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.index.store import MAX_MESSAGES, get_scan_jobs, retry_if_rescanned
from brokers.messages.index.variants import count_variants
from brokers.messages.jobs.archive import archiving
from brokers.messages.models import Scan
from brokers.messages.reading.lock_cleanup import find_leftover_temporary_policy
from brokers.messages.reading.queue_lock import get_read_progress
from brokers.messages.store.notes import count_restored_messages
from brokers.messages.store.safety_copies import get_queue_copies
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import describe_missing_permission, get_broker_or_404, require_permission
from dashboard.accounts.rights import Permission, Rights, get_request_rights
from dashboard.common.queues.visible_queue import VisibleQueue, find_queue
from dashboard.core.in_place import build_refresh_response, get_dialog_parent_url
from dashboard.core.responses import sanitize_local_path
from dashboard.messages.actions import scans as acting
from dashboard.messages.lists.transfers import STATISTICS_DELAY_MS
from dashboard.messages.lists.unscanned_queues import measure_coverage
from dashboard.messages.queries.breakdown import build_breakdown
from dashboard.messages.queries.collected import count_collected, means_collected_messages
from dashboard.messages.queries.group_list import build_group_rows
from dashboard.messages.queries.group_page import split_field_into_label_and_source
from dashboard.messages.queries.peek_callout import PeekNotice, fetch_peek_notice
from dashboard.messages.queries.scan_messages import get_allowed_actions, load_messages_for_display
from dashboard.messages.queries.scan_status import ScanStatus, datetime_from_ms, get_scan_progress, get_scan_status
from dashboard.messages.queries.selected import (
    describe_values,
    get_scan_messages_url,
    is_archive_requested,
    parse_message_selection,
    read_param,
)
from dashboard.messages.queries.visible_scans import ScanScope, load_visible_scans

PAGE_SIZE: Final = 50


def get_queue_or_404(request: HttpRequest, broker_id: int) -> tuple[VisibleQueue, Broker]:
    """Return the queue named in the `vhost` and `name` query parameters, and its broker."""
    rights = get_request_rights(request)
    queue = find_queue(rights, broker_id, request.GET.get("vhost", ""), request.GET.get("name", ""), clock.now_ms())
    if queue is None:
        raise Http404("This queue does not exist, or you don't have access to it.")
    return queue, get_broker_or_404(rights, broker_id)


def build_scan_context(broker: Broker, vhost: str, queue: str, status: ScanStatus) -> dict[str, Any]:
    """Return the template context that all scan pages share."""
    collected = is_collected(broker.pk, vhost, queue)
    build_url = get_archive_url if status.is_archive and not collected else build_dead_letters_url
    place = build_place_query(vhost, queue, is_archive=status.is_archive)
    if collected:
        place.setdefault("archived", "0")
    return {
        "is_collected": collected and status.is_archive,
        "broker": broker,
        "queue": {"vhost": vhost, "name": queue},
        "status": status,
        "scan": status.scan,
        "dead": True,
        "found": {"read": status.scan.count if status.scan else 0},
        "whole_url": reverse("pages:download_message", args=[broker.pk], query={"vhost": vhost, "name": queue}),
        "dead_letters_url": build_url(broker.pk, vhost, queue),
        "place": urlencode(place),
    }


def redirect_to_collected(request: HttpRequest, broker_id: int) -> HttpResponse | None:
    place = read_param(request.GET, "vhost"), read_param(request.GET, "name")
    may_peek = get_request_rights(request).has_permission(Permission.PEEK, broker_id, *place)
    if may_peek and means_collected_messages(broker_id, request.GET):
        return redirect(f"{request.get_full_path()}&archived=1")
    return None


@retry_if_rescanned
def render_dead_letter_queue_page(request: HttpRequest, broker: Broker, queue: VisibleQueue) -> HttpResponse:
    """Show a queue's failure groups, or offer to scan it.

    A collected queue shows its archive, unless `archived=0` asks for what is left in RabbitMQ.
    """
    rights = get_request_rights(request)
    can_peek = rights.has_permission(Permission.PEEK, broker.pk, queue.vhost, queue.name)
    collected_count = count_collected(broker.pk, queue.vhost, queue.name)
    if can_peek and collected_count is not None and request.GET.get("archived") != "0":
        return render_archived_groups_page(request, broker, queue.vhost, queue.name)
    status = get_scan_status(rights, broker, queue.vhost, queue.name) if can_peek else ScanStatus()
    context = build_scan_context(broker, queue.vhost, queue.name, status) | {
        "queue": queue,
        "collected_count": collected_count,
        "may_peek": can_peek,
        "queue_url": build_queue_url(broker.pk, queue.vhost, queue.name),
        "left": find_leftover_temporary_policy(broker, queue.vhost, queue.name),
        "archived": archiving.get_archived_messages(broker, queue.vhost, queue.name).count() if can_peek else 0,
        "may_purge": rights.has_permission(Permission.PURGE, broker.pk, queue.vhost, queue.name)
        and queue.detail.type != "stream",
        "may_replay": rights.has_permission(Permission.REPLAY, broker.pk, queue.vhost, queue.name)
        and queue.detail.type != "stream",
    }
    if status.scan is not None:
        context |= _build_groups_context(request, status.scan) | _find_changes_since_scan(queue, status)
        context["deleted_at"] = datetime_from_ms(find_queue_deletion_ms(status.scan))
    elif status.progress is None:
        context |= {
            "plan": _fetch_peek_notice_for_scan(rights, broker, queue),
            "read": get_read_progress(broker, queue.vhost, queue.name),
        }
    return render(request, "messages/scanned_queue.html", context)


@retry_if_rescanned
def render_archived_groups_page(request: HttpRequest, broker: Broker, vhost: str, name: str) -> HttpResponse:
    status = get_scan_status(get_request_rights(request), broker, vhost, name, is_archive=True)
    rows = archiving.get_archived_messages(broker, vhost, name)
    context = build_scan_context(broker, vhost, name, status) | {
        "queue_url": build_queue_url(broker.pk, vhost, name),
        "unscanned": max(0, rows.count() - status.remaining_count),
        "copy_count": get_queue_copies(broker, vhost, name).count(),
        "restored": count_restored_messages(rows),
        "may_replay": get_request_rights(request).has_permission(Permission.REPLAY, broker.pk, vhost, name),
        "polled_depth": None,
    }
    if context["is_collected"]:
        rights = get_request_rights(request)
        coverage = measure_coverage(rights, load_visible_scans(rights, ScanScope(broker.pk, vhost, name)))
        left = (one for one in coverage.queues if not (one.is_archive or one.is_filling))
        context |= {"coverage": coverage, "unscanned": 0, "queued": sum(one.scanned + one.missing for one in left)}
        context["status"] = replace(status, progress=None) if coverage.is_filling else status
    if status.scan is not None:
        context |= _build_groups_context(request, status.scan)
    return render(request, "messages/scanned_queue.html", context)


def _build_groups_context(request: HttpRequest, scan: Scan) -> dict[str, Any]:
    selected, field = select_messages(scan, Selection()), read_param(request.GET, "by")
    if field:
        acting.record_scan_view_in_audit_log(get_request_actor(request), scan)
    return {
        "rows": build_group_rows(scan),
        "actions": get_allowed_actions(get_request_rights(request), scan, Selection()),
        "field_names": selected.index.field_names,
        "breakdown": field and build_breakdown(scan, Selection(), selected, field, read_param(request.GET, "page")),
    }


def _get_place(request: HttpRequest, broker_id: int) -> tuple[Broker, str, str]:
    """Return the broker, vhost and queue name in the URL. Requires the peek permission."""
    rights, vhost = get_request_rights(request), read_param(request.GET, "vhost")
    broker = get_broker_or_404(rights, broker_id)
    name = read_param(request.GET, "name")
    require_permission(rights, Permission.PEEK, broker, vhost, name)
    return broker, vhost, name


def _get_back_url(request: HttpRequest, broker: Broker, vhost: str, name: str) -> str:
    url = build_dead_letters_url(broker.pk, vhost, name)
    if not is_archive_requested(request.GET) and is_collected(broker.pk, vhost, name):
        url += "&archived=0"
    return sanitize_local_path(request.POST.get("next", "")) or url


@require_POST
def cancel_scan(request: HttpRequest, broker_id: int) -> HttpResponse:
    place = _get_place(request, broker_id)
    acting.cancel_scan(get_request_actor(request), *place, is_archive=is_archive_requested(request.GET))
    return redirect(_get_back_url(request, *place))


@require_POST
def start_scan(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Start scanning a queue. If the scan has side effects, ask the user to confirm them first."""
    if is_archive_requested(request.GET):
        place = _get_place(request, broker_id)
        if archiving.get_archived_messages(*place).exists():
            acting.start_scan(get_request_actor(request), *place, MAX_MESSAGES, is_archive=True)
        return redirect(_get_back_url(request, *place))
    queue, broker = get_queue_or_404(request, broker_id)
    rights = get_request_rights(request)
    require_permission(rights, Permission.PEEK, broker, queue.vhost, queue.name)
    back_url = _get_back_url(request, broker, queue.vhost, queue.name)
    is_confirmed = "confirmed" in request.POST
    if not is_confirmed:
        plan = _fetch_peek_notice_for_scan(rights, broker, queue)
        is_safe = plan.is_safe or (plan.harmless_with_policy and "allow_policy" in request.POST)
        # Scanning an empty queue clears the groups of the previous scan.
        if plan.unasked or plan.shortfall or not (is_safe or (plan.ready == 0 and not plan.must_archive)):
            context = {"broker": broker, "queue": queue, "plan": plan, "back_url": back_url}
            return render(request, "messages/scan_dialog.html", context)
    allow_policy = True if is_confirmed else None
    actor = get_request_actor(request)
    acting.start_scan(actor, broker, queue.vhost, queue.name, MAX_MESSAGES, allow_policy=allow_policy)
    return redirect(back_url)


@require_safe
def scan_progress(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return the progress of a queue's scan for htmx, or refresh the page if it has new groups or has ended."""
    broker, vhost, name = _get_place(request, broker_id)
    is_archive = is_archive_requested(request.GET)
    job = None if is_archive else get_scan_jobs(broker.pk, vhost, name).filter(state__in=LIVE).first()
    if job is None:
        progress = get_scan_status(get_request_rights(request), broker, vhost, name, is_archive=is_archive).progress
    else:
        progress = get_scan_progress(job)
    has_new_groups = job is not None and "indexed" in job.counts and "grouping" in request.GET
    if progress is None or has_new_groups:
        return build_refresh_response()
    return render(request, "messages/scan_progress_text.html", {"progress": progress})


@require_http_methods(["GET", "POST"])
def discard_scan(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Delete a queue's stored scan before it expires."""
    broker, vhost, name = _get_place(request, broker_id)
    status = ScanStatus(is_archive=is_archive_requested(request.GET))
    if request.method == "GET":
        return render(request, "messages/discard_scan.html", build_scan_context(broker, vhost, name, status))
    acting.discard_scan(get_request_actor(request), broker, vhost, name, is_archive=status.is_archive)
    messages.success(request, "Discarded the copies.")
    return redirect(get_dialog_parent_url(request) or build_dead_letters_url(broker.pk, vhost, name))


@require_safe
@retry_if_rescanned
def scanned_messages_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the scanned messages that match the filters in the URL."""
    if response := redirect_to_collected(request, broker_id):
        return response
    rights, vhost, name = get_request_rights(request), read_param(request.GET, "vhost"), read_param(request.GET, "name")
    broker = get_broker_or_404(rights, broker_id)
    status = get_scan_status(rights, broker, vhost, name, is_archive=is_archive_requested(request.GET))
    selection = parse_message_selection(request.GET)
    context, scan = build_scan_context(broker, vhost, name, status), status.scan
    if scan is None:
        return render(request, "messages/scan_messages.html", context)
    acting.record_scan_view_in_audit_log(get_request_actor(request), scan)
    selected = select_messages(scan, selection)
    index, page = selected.index, Paginator(range(selected.count), PAGE_SIZE).get_page(request.GET.get("page"))
    messages = load_messages_for_display(scan, index, load_content_reader(name), selected.rows[list(page)])
    groups = scan.groups.filter(group__key__in=selection.groups).order_by("-count", "number")
    names = [load_summary(scan, group).heading for group in groups]
    filters = [
        (", ".join(dict.fromkeys(names)) or "Unknown group", replace(selection, groups=())),
        (
            f"{split_field_into_label_and_source(selection.field)[0]} = {describe_values(selection.values)}",
            replace(selection, field="", values=()),
        ),
        (
            describe_values([one.text for one in count_variants(index, selected.mask)]) or "Selected variants",
            replace(selection, variants=()),
        ),
        (f"Contains {selection.text}", replace(selection, text="")),
        ("Came back", replace(selection, came_back=False)),
        ("Selected messages", replace(selection, digests=())),
    ]
    context |= {
        "page": page,
        "shown": list(zip(messages, [*(message.number for message in messages[1:]), None], strict=False)),
        "selection": selection,
        "group_name": names[0] if len(names) == 1 else "",
        "group_url": get_failure_group_url(broker.pk, vhost, name, groups[0].group.key, is_archive=scan.is_archive)
        if len(names) == 1
        else "",
        "chips": [(label, get_scan_messages_url(scan, without)) for label, without in filters if without != selection],
        "hidden": [(key, value) for key, values in request.GET.lists() if key not in {"q", "page"} for value in values],
        "actions": get_allowed_actions(rights, scan, selection),
        "checked_params": get_allowed_actions(rights, scan, Selection()).params,
    }
    if selection.query or selection.text:
        is_archive = None if context["is_collected"] else scan.is_archive
        visible = load_visible_scans(rights, ScanScope(broker.pk, vhost, name, is_archive))
        cut_count = int((index.records["is_cut"] & index.remaining_mask).sum())
        context |= {"coverage": measure_coverage(rights, visible, is_search=True), "cut_count": cut_count}
    return render(request, "messages/scan_messages.html", context)


def _fetch_peek_notice_for_scan(rights: Rights, broker: Broker, queue: VisibleQueue) -> PeekNotice:
    can_peek = rights.has_permission(Permission.PEEK, broker.pk, queue.vhost, queue.name)
    missing = "" if can_peek else describe_missing_permission(rights, Permission.PEEK, broker, queue.vhost, queue.name)
    sees_all = queue.facts.sees_all_vhosts
    notice = fetch_peek_notice(broker, queue.vhost, queue.name, MAX_MESSAGES, missing, sees_all_vhosts=sees_all)
    if rights.has_permission(Permission.REPLAY, broker.pk, queue.vhost, queue.name):
        return notice
    return notice.without_archiving(describe_missing_permission(rights, Permission.REPLAY, broker, queue.vhost))


def _find_changes_since_scan(queue: VisibleQueue, status: ScanStatus) -> dict[str, int | None]:
    """Return the queue's current message counts, so that the page can warn that its scan is outdated.

    - "polled_depth": the number of ready messages, or None if it is unknown or agrees with the scan.
    - "unacked": the number of unacked messages, or None if it is unknown or zero.
    """
    scan, snapshot, ready = status.scan, queue.facts.snapshot, queue.get_metric("ready")
    changes: dict[str, int | None] = {"polled_depth": None, "unacked": None}
    if (
        scan is None
        or snapshot is None
        or queue.stale
        or math.isnan(ready)
        or queue.is_stalled_by_warren
        or status.progress
    ):
        return changes
    last_read_ms = max(scan.scanned_ms or 0, get_last_replay_ms(scan))
    if snapshot.at_ms >= last_read_ms + STATISTICS_DELAY_MS:
        unacked = queue.get_metric("unacked")
        changes["unacked"] = int(unacked) if unacked > 0 else None
        changes["polled_depth"] = (
            None if int(ready) == (scan.depth or scan.count) - status.removed_message_count else int(ready)
        )
    return changes


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/dead-letters/scan", start_scan, name="scan"),
    path("brokers/<id:broker_id>/dead-letters/scan/progress", scan_progress, name="scan_progress"),
    path("brokers/<id:broker_id>/dead-letters/scan/cancel", cancel_scan, name="scan_cancel"),
    path("brokers/<id:broker_id>/dead-letters/scan/discard", discard_scan, name="scan_discard"),
    path("brokers/<id:broker_id>/dead-letters/messages", scanned_messages_page, name="scan_messages"),
]
