"""API endpoints that scan a queue and group its failed messages by cause.

A scan stores a copy of the queue's messages. The other endpoints use that copy and never read from the queue.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from typing import Any, Final

from django.http import Http404, HttpRequest, HttpResponse, StreamingHttpResponse
from ninja import Query, Router, Status
from pydantic import Field

from brokers.core import clock
from brokers.messages.content.reading import ContentReader, load_content_reader
from brokers.messages.errors import MaskedExportError
from brokers.messages.index.export import ScanExport
from brokers.messages.index.segments import iter_messages
from brokers.messages.index.selection import select_messages
from brokers.messages.index.store import ScanUnavailableError, StoredMessage, find_latest_scan
from brokers.messages.index.upkeep import refresh_scan
from brokers.messages.index.values import ValueCounts
from brokers.messages.index.variants import count_variants
from brokers.messages.jobs.archive.archiving import get_archived_messages
from brokers.messages.models import FailureGroup, Scan
from brokers.messages.reading.queues.descriptions import describe_peek
from brokers.messages.reading.queues.planning import CrashProtection
from brokers.messages.reading.read_decision import is_raised_limit_allowed
from brokers.polling.stored_capabilities import load_capabilities
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.registry.models import Broker
from brokers.teams.ownership import load_owners
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_or_404, require_permission
from dashboard.accounts.rights import Permission
from dashboard.common.queues.visible_queue import find_queue
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.openapi import build_openapi_media_types
from dashboard.core.api.raw_path import decode_path_segment
from dashboard.core.api.schemas import Page, build_json_response, build_page, format_timestamp
from dashboard.messages.actions import scans as acting
from dashboard.messages.actions.messages import choose_peek_method
from dashboard.messages.api import failure_group_schemas as shapes
from dashboard.messages.api.message_export import MEDIA_TYPES, stream_messages
from dashboard.messages.api.message_schemas import ALLOW_POLICY_HINT, serialize_content
from dashboard.messages.queries.collected import describe_collected
from dashboard.messages.queries.group_history import HistoryEntry, build_group_history
from dashboard.messages.queries.group_list import (
    DeadLetterGroupRow,
    find_group_owner,
    list_all_failure_groups,
    sort_rows,
)
from dashboard.messages.queries.group_page import DeadLetterGroupDetails, get_failure_group_or_404
from dashboard.messages.queries.scan_status import get_scan_status
from dashboard.messages.queries.visible_scans import ScanScope, load_visible_scans

router = Router(tags=["dead letters"])
_QUEUE: Final = "/brokers/{id:broker_id}/queues/{vhost}/{name}"
_GROUP: Final = f"{_QUEUE}/failure-groups/{{key}}"
# Bodies beyond this many bytes in one response are omitted.
_MAX_RESPONSE_BODIES: Final = 16 << 20
_JSON_LINES: Final = {"description": "OK", **build_openapi_media_types(MEDIA_TYPES)}


class FailureGroups(Page[shapes.FailureGroupItem]):
    """One page of groups of failed messages."""

    updating_scans: int = Field(
        description="Scans that are left out while Warren updates them for a new version or new settings."
    )


@router.post(f"{_QUEUE}/scan", operation_id="start_scan", response={202: shapes.QueueScan}, summary="Scan a queue")
def start_scan(
    request: HttpRequest,
    broker_id: int,
    vhost: str,
    name: str,
    body: shapes.StartScan,
    query: Query[shapes.ArchiveQuery],
) -> Status[dict[str, Any]]:
    """Start a scan, which peeks at a queue's messages and stores a copy of them for 24 hours.

    Requires the permission to peek. The new scan replaces the queue's previous one. If a scan of the queue is already
    running, no new scan is started.
    """
    broker, place, queue = _get_broker_vhost_and_queue(request, broker_id, vhost, name)
    if query.archived and not get_archived_messages(broker, place, queue).exists():
        raise Http404("This queue has no archived messages.")
    if not query.archived and find_queue(get_api_rights(request), broker_id, place, queue, clock.now_ms()) is None:
        raise Http404("This queue does not exist, or you don't have access to it.")
    if not query.archived:
        _require_policy_consent(request, broker, place, queue, body)
    acting.start_scan(
        get_api_actor(request),
        broker,
        place,
        queue,
        body.count,
        is_archive=query.archived,
        allow_policy=body.allow_policy,
    )
    return Status(202, _serialize_scan_status(request, broker, place, queue, query))


def _require_policy_consent(
    request: HttpRequest, broker: Broker, vhost: str, queue: str, body: shapes.StartScan
) -> None:
    """Refuse a scan that needs a policy that isn't allowed, so that the caller doesn't have to wait for its job."""
    capabilities = load_capabilities(broker)
    version = capabilities.version if capabilities else ""
    if is_raised_limit_allowed(version, allow_policy=body.allow_policy):
        return
    facts, plan = choose_peek_method(get_api_actor(request), broker, vhost, queue, body.count, allow_policy=True)
    if is_raised_limit_allowed(facts.version, allow_policy=body.allow_policy):
        return
    if plan.may_archive_all:
        wording = describe_peek(plan, facts, queue)
        raise ProblemError(422, f"{wording.title} {wording.detail} {ALLOW_POLICY_HINT}")
    if plan.guard is CrashProtection.RAISED_LIMIT:
        raise ProblemError(422, f"Scanning {queue} requires a temporary policy. {ALLOW_POLICY_HINT}")


@router.get(f"{_QUEUE}/scan", operation_id="get_scan", response=shapes.QueueScan, summary="Get a queue's scan")
def get_scan(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.ArchiveQuery]
) -> dict[str, Any]:
    """Return a queue's current scan and the progress of its job. Requires the permission to peek."""
    return _serialize_scan_status(request, *_get_broker_vhost_and_queue(request, broker_id, vhost, name), query)


@router.post(f"{_QUEUE}/scan/cancel", operation_id="cancel_scan", response=shapes.QueueScan, summary="Cancel a scan")
def cancel_scan(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.ArchiveQuery]
) -> dict[str, Any]:
    """Stop a running scan, and keep the previous one. Requires the permission to peek."""
    place = _get_broker_vhost_and_queue(request, broker_id, vhost, name)
    acting.cancel_scan(get_api_actor(request), *place, is_archive=query.archived)
    return _serialize_scan_status(request, *place, query)


@router.delete(f"{_QUEUE}/scan", operation_id="discard_scan", response={204: None}, summary="Discard a queue's scan")
def discard_scan(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.ArchiveQuery]
) -> Status[None]:
    """Delete the copy of a queue's messages that a scan stored. The queue itself is not affected.

    Requires the permission to peek.
    """
    place = _get_broker_vhost_and_queue(request, broker_id, vhost, name)
    acting.discard_scan(get_api_actor(request), *place, is_archive=query.archived)
    return Status(204, None)


@router.get(
    f"{_QUEUE}/scan/messages",
    operation_id="list_scanned_messages",
    response=Page[shapes.ScannedMessage],
    summary="List scanned messages",
)
def list_scanned_messages(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.ScanMessagesQuery]
) -> HttpResponse:
    """List or search the messages of a queue's scan, in queue order. Requires the permission to peek."""
    with _open_latest_scan(request, broker_id, vhost, name, query) as scan:
        selected, reader = select_messages(scan, query.to_selection()), load_content_reader(scan.queue)
        index, rows = selected.index, selected.rows[query.page_slice]
        sizes = index.records["size"][rows].cumsum()
        items = [
            _serialize_message(message, reader, with_body=bool(size <= _MAX_RESPONSE_BODIES))
            | {"group": index.group_keys[index.records["group"][row]]}
            for row, message, size in zip(rows, iter_messages(scan, index, rows), sizes, strict=True)
        ]
    return build_json_response(build_page(request, query, items, selected.count))


@router.get(
    f"{_QUEUE}/scan/values",
    operation_id="count_field_values",
    response=Page[shapes.FieldCount],
    summary="Group scanned messages by a field",
)
def count_field_values(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.FieldCountsQuery]
) -> HttpResponse:
    """Count the values of a field, most common first. Requires the permission to peek."""
    with _open_latest_scan(request, broker_id, vhost, name, query) as scan:
        selected = select_messages(scan, query.to_selection())
        counts = ValueCounts(scan, selected.index, query.by, selected.mask)
        items = [{"value": value, "count": count} for value, count in counts[query.page_slice]]
    return build_json_response(build_page(request, query, items, len(counts)))


@router.get(
    f"{_QUEUE}/scan/export",
    operation_id="export_scanned_messages",
    summary="Export scanned messages",
    openapi_extra={"responses": {200: _JSON_LINES}},
)
def export_scanned_messages(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: Query[shapes.ScanExportQuery]
) -> StreamingHttpResponse:
    """Download the matching messages as JSON Lines. Requires the permission to peek.

    If a message has masked values, the response is 409, unless you set `reveal` or `masked`.

    A body over 2 MiB also causes a 409, unless it is archived or you set `skip_large`. The header
    `Warren-Messages-Too-Large` counts the skipped messages, and `Warren-Messages` the lines.
    """
    with _open_latest_scan(request, broker_id, vhost, name, query) as scan:
        selected = select_messages(scan, query.to_selection())
        export = ScanExport(scan, selected.index, selected.mask)
        if export.too_large and not query.skip_large:
            raise ProblemError(409, "A scan has only the first 2 MiB of a body. Archive it, or add skip_large=true.")
        try:
            actor = get_api_actor(request)
            return stream_messages(request, actor, [export], reveal=query.reveal, allow_masks=query.masked)
        except MaskedExportError as error:
            raise ProblemError(409, f"{error.detail} Add reveal=REASON, or masked=true for a masked copy.") from error


@router.get(
    "/failure-groups", operation_id="list_failure_groups", response=FailureGroups, summary="List failure groups"
)
def list_failure_groups(request: HttpRequest, query: Query[shapes.GroupsQuery]) -> HttpResponse:
    """List failed messages in scanned queues, grouped by cause. Includes only queues that you may peek at."""
    found = load_visible_scans(
        get_api_rights(request), ScanScope(query.broker, query.vhost, query.queue, query.archived)
    )
    rows = sort_rows(
        [row for row in list_all_failure_groups(found.scans) if row.matches_search(query.text)], query.sort
    )
    page = build_page(
        request, query, [shapes.serialize_failure_group(row) for row in rows[query.page_slice]], len(rows)
    )
    return build_json_response(page | {"updating_scans": len(found.updating)})


@router.get(
    _GROUP,
    operation_id="get_failure_group",
    response=shapes.FailureGroupDetail,
    summary="Get a failure group",
)
def get_failure_group(
    request: HttpRequest, broker_id: int, vhost: str, name: str, key: str, query: Query[shapes.ArchiveQuery]
) -> HttpResponse:
    """Return one group of failed messages from the queue's latest scan. Requires the permission to peek."""
    key = decode_path_segment(key)
    with _open_latest_scan(request, broker_id, vhost, name, query) as scan:
        scanned = scan.groups.select_related("group").filter(group__key=key).first()
        if scanned is None:
            raise Http404("The queue's current scan has no messages in this failure group.")
        details = DeadLetterGroupDetails(scan, scanned)
        row = DeadLetterGroupRow(
            scan, scanned, details.summary, find_group_owner(load_owners(), scan, details.summary).team, ""
        )
        history = build_group_history(scanned.group, details.events, details.list_chart_notes(get_api_rights(request)))
        body: dict[str, Any] = {
            "stack_trace": details.failure.trace,
            "variants": list(
                map(asdict, count_variants(details.selected_messages.index, details.selected_messages.mask))
            ),
            "histogram": _serialize_histogram(details),
            "fields": [
                {"name": one.name, "values": [asdict(value) for value in one.values]} for one in details.field_summaries
            ],
            "history": [shapes.serialize_history_entry(entry) for entry in history],
            "successors": [],
        }
    return build_json_response(shapes.serialize_failure_group(row) | body)


@router.patch(
    _GROUP, operation_id="change_failure_group", response=shapes.GroupSettings, summary="Silence a failure group"
)
def change_failure_group(
    request: HttpRequest, broker_id: int, vhost: str, name: str, key: str, body: shapes.GroupSettings
) -> shapes.GroupSettings:
    """Silence or unsilence a group of failed messages. Requires the permission to peek."""
    group = _get_group_or_404(request, broker_id, vhost, name, key)
    acting.set_group_silenced(get_api_actor(request), group, silenced=body.silenced)
    return body


@router.post(
    f"{_GROUP}/notes",
    operation_id="add_failure_group_note",
    response={201: shapes.GroupHistoryEntry},
    summary="Add a note to a failure group",
)
def add_failure_group_note(
    request: HttpRequest, broker_id: int, vhost: str, name: str, key: str, body: shapes.GroupNote
) -> Status[dict[str, Any]]:
    """Add a note to a group of failed messages. Requires the permission to peek."""
    group = _get_group_or_404(request, broker_id, vhost, name, key)
    note = acting.add_note(get_api_actor(request), group, body.text.strip())
    return Status(201, shapes.serialize_history_entry(HistoryEntry(note.kind, note.at_ms, note.by_whom, note.text)))


def _get_broker_vhost_and_queue(request: HttpRequest, broker_id: int, vhost: str, name: str) -> tuple[Broker, str, str]:
    broker, place = get_broker_or_404(get_api_rights(request), broker_id), decode_path_segment(vhost)
    require_permission(get_api_rights(request), Permission.PEEK, broker, place, decode_path_segment(name))
    return broker, place, decode_path_segment(name)


def _get_group_or_404(request: HttpRequest, broker_id: int, vhost: str, name: str, key: str) -> FailureGroup:
    return get_failure_group_or_404(
        get_api_rights(request), *_get_broker_vhost_and_queue(request, broker_id, vhost, name), decode_path_segment(key)
    )


@contextmanager
def _open_latest_scan(
    request: HttpRequest, broker_id: int, vhost: str, name: str, query: shapes.ArchiveQuery
) -> Iterator[Scan]:
    broker, place, queue = _get_broker_vhost_and_queue(request, broker_id, vhost, name)
    if query.archived:
        progress = get_scan_status(get_api_rights(request), broker, place, queue, is_archive=True).progress
        if progress is not None:
            raise ProblemError(503, progress.text, headers={"Retry-After": "5"})
    scan = find_latest_scan(broker.pk, place, queue, is_archive=query.archived)
    if scan is None:
        note = "" if query.archived else describe_collected(broker.pk, place, queue, "Add archived=true.")
        raise Http404(f"This queue has no current scan. {note or 'Start a scan first.'}")
    acting.record_scan_view_in_audit_log(get_api_actor(request), scan)
    try:
        yield refresh_scan(scan)
    except ScanUnavailableError as error:
        raise ProblemError(503, error.detail, headers={"Retry-After": "5"}) from error


def _serialize_scan_status(
    request: HttpRequest, broker: Broker, vhost: str, queue: str, query: shapes.ArchiveQuery
) -> dict[str, Any]:
    status = get_scan_status(get_api_rights(request), broker, vhost, queue, is_archive=query.archived)
    return {
        "state": "running" if status.progress else "failed" if status.error else "ready" if status.scan else "none",
        "detail": status.progress.text if status.progress else status.error,
        "scan": status.scan and shapes.serialize_scan(status.scan, status.remaining_count),
    }


def _serialize_message(message: StoredMessage, reader: ContentReader, *, with_body: bool) -> dict[str, Any]:
    raw, omitted = message.raw, message.is_body_truncated or not with_body
    try:
        fields = serialize_content(reader.read(raw))
    except CodecError:
        fields = serialize_content(reader.read(RawMessage(raw.exchange, raw.routing_key, body=raw.body)))
        fields["remark"] = "The message properties can't be read."
    if omitted:
        fields |= {"body": "", "body_encoding": "utf-8", "decoded": None}
    return fields | {
        "position": message.position,
        "digest": message.digest,
        "size": message.size,
        "body_omitted": omitted,
    }


def _serialize_histogram(details: DeadLetterGroupDetails) -> list[dict[str, Any]]:
    histogram = details.histogram
    if histogram is None:
        return []
    return [
        {
            "start": format_timestamp(bucket.start_s * 1000),
            "seconds": histogram.step_s,
            "failed": bucket.failed,
            "came_back": bucket.came_back,
            "removed": bucket.removed,
        }
        for bucket in histogram.buckets
    ]
