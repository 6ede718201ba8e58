"""Views for groups of dead letters that failed in the same way.

The views use the stored results of queue scans and never read from a queue.
"""

from dataclasses import replace
from typing import Any

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.core import clock
from brokers.core.text.queue_links import build_queue_url, get_failure_group_url
from brokers.messages.index.store import retry_if_rescanned
from brokers.messages.models import FailureGroup
from brokers.teams.ownership import load_owners
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import Rights, get_request_rights
from dashboard.messages.actions import scans as acting
from dashboard.messages.forms.failure_group import GroupNoteForm
from dashboard.messages.queries.breakdown import build_breakdown
from dashboard.messages.queries.group_history import build_group_history, load_failure_group_events
from dashboard.messages.queries.group_list import find_group_owner
from dashboard.messages.queries.group_page import (
    DeadLetterGroupDetails,
    get_failure_group_or_404,
    split_field_into_label_and_source,
)
from dashboard.messages.queries.peek_callout import parse_message_count
from dashboard.messages.queries.recent_replays import list_unsuccessful_replays
from dashboard.messages.queries.replays.checks import run_replay_checks
from dashboard.messages.queries.scan_messages import get_allowed_actions, load_sample_messages
from dashboard.messages.queries.scan_status import get_scan_status
from dashboard.messages.queries.selected import get_scan_messages_url, is_archive_requested, read_param
from dashboard.messages.queries.stack_trace import collapse_library_frames
from dashboard.messages.queries.visible_scans import ScanScope, load_visible_scans
from dashboard.messages.views.scans import build_scan_context, redirect_to_collected


@require_safe
@retry_if_rescanned
def failure_group_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """The `message` query parameter selects the sample message, and `show` lists extra fields to display."""
    if response := redirect_to_collected(request, broker_id):
        return response
    rights, group = get_request_rights(request), _get_group_or_404(request, broker_id)
    status = get_scan_status(
        rights, group.broker, group.vhost, group.queue, is_archive=is_archive_requested(request.GET)
    )
    other = load_visible_scans(rights, ScanScope(broker_id, group.vhost, group.queue, not status.is_archive)).scans
    scanned = status.scan.groups.filter(group=group).first() if status.scan else None
    details = DeadLetterGroupDetails(status.scan, scanned) if status.scan and scanned else None
    notes = details.list_chart_notes(rights) if details else []
    history = build_group_history(group, details.events if details else load_failure_group_events(group), notes)
    context = build_scan_context(group.broker, group.vhost, group.queue, status) | {
        "group": group,
        "name": details.summary.heading if details else group.title or "Failure group",
        "details": details,
        "history": history,
        "elsewhere": group.scanned.filter(scan__in=other, count__gt=0).first(),
        "elsewhere_url": _build_group_url(group, is_archive=not status.is_archive),
    }
    if details is not None:
        acting.record_scan_view_in_audit_log(get_request_actor(request), details.scan)
        context |= _build_details_context(request, rights, details) | {
            "flags": details.build_chart_markers(history, notes)
        }
    return render(request, "messages/group.html", context)


@require_http_methods(["GET", "POST"])
def add_group_note(request: HttpRequest, broker_id: int) -> HttpResponse:
    group = _get_group_or_404(request, broker_id)
    form = GroupNoteForm(request.POST if request.method == "POST" else None)
    back_url = _build_group_url(group, is_archive=is_archive_requested(request.GET))
    if form.is_valid():
        acting.add_note(get_request_actor(request), group, form.cleaned_data["note"])
        messages.success(request, "Added the note.")
        return redirect(back_url)
    return render(request, "messages/group_note.html", {"form": form, "back_url": back_url})


@require_POST
def silence_or_unsilence_group(request: HttpRequest, broker_id: int) -> HttpResponse:
    group = _get_group_or_404(request, broker_id)
    acting.set_group_silenced(get_request_actor(request), group, silenced=request.POST.get("silenced") == "1")
    if group.silenced:
        messages.success(request, "Silenced the group. It is now listed last and sends no notifications.")
    else:
        messages.success(request, "Unsilenced the group.")
    return redirect(_build_group_url(group, is_archive=is_archive_requested(request.GET)))


def _build_details_context(request: HttpRequest, rights: Rights, details: DeadLetterGroupDetails) -> dict[str, Any]:
    scan, selected, source = details.scan, details.selected_messages, details.summary.source_queue
    samples = load_sample_messages(scan, selected.index, details.reader, details.pick_sample_rows())
    wanted = parse_message_count(request.GET.get("message", ""))
    fields = details.get_displayed_fields(request.GET.getlist("show"))
    shown_names = {field.name for field in fields}
    context = {
        "owner": find_group_owner(load_owners(), scan, details.summary),
        "source_url": build_queue_url(scan.broker_id, scan.vhost, source),
        "actions": get_allowed_actions(rights, scan, details.selection),
        "trace": collapse_library_frames(details.failure.trace),
        "samples": samples,
        "field_names": selected.index.field_names,
        "breakdown": build_breakdown(
            scan, details.selection, selected, read_param(request.GET, "by"), read_param(request.GET, "page")
        ),
        "sample": next((one for one in samples if one.message.number == wanted), samples[0] if samples else None),
        "fields": fields,
        "added_fields": request.GET.getlist("show"),
        "other_fields": sorted(
            (one.name, *split_field_into_label_and_source(one.name))
            for one in details.field_summaries
            if one.name not in shown_names
        ),
        "replays": list_unsuccessful_replays([scan], details.selection.groups[0]),
        "browse_url": get_scan_messages_url(scan, details.selection),
        "came_back_url": get_scan_messages_url(scan, replace(details.selection, came_back=True)),
    }
    if selected.count:
        context["checks"] = run_replay_checks(
            rights,
            scan.broker,
            scan.vhost,
            scan.queue,
            sources=selected.counts_by_source_queue,
            routes=selected.counts_by_route,
            last_failure_s=details.last_failure_timestamp,
            scanned_ms=scan.scanned_ms or 0,
            now_ms=clock.now_ms(),
            is_partial=bool(scan.limit_reason) and not scan.is_archive,
        )
    return context


def _get_group_or_404(request: HttpRequest, broker_id: int) -> FailureGroup:
    rights = get_request_rights(request)
    vhost, queue, key = (read_param(request.GET, name) for name in ("vhost", "name", "group"))
    return get_failure_group_or_404(rights, get_broker_or_404(rights, broker_id), vhost, queue, key)


def _build_group_url(group: FailureGroup, *, is_archive: bool) -> str:
    return get_failure_group_url(group.broker_id, group.vhost, group.queue, group.key, is_archive=is_archive)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/dead-letters/group", failure_group_page, name="failure_group"),
    path("brokers/<id:broker_id>/dead-letters/group/note", add_group_note, name="failure_group_note"),
    path("brokers/<id:broker_id>/dead-letters/group/silence", silence_or_unsilence_group, name="failure_group_silence"),
]
