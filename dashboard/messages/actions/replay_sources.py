"""Chooses what the replay dialog previews: a scan, the messages themselves, or only their number.

The dialog refreshes its preview while the user types, so it reads messages only if that uses up no redeliveries.
"""

from dataclasses import dataclass, replace
from itertools import islice
from typing import Final

import msgspec
import numpy as np
from django.http import QueryDict

from brokers.messages.content.reading import load_queue_reader
from brokers.messages.index.archived import count_damaged_messages
from brokers.messages.index.segments import iter_messages
from brokers.messages.index.selection import SelectedMessages, Selection, select_messages
from brokers.messages.index.store import ScanUnavailableError, count_remaining_messages, find_latest_scan
from brokers.messages.index.upkeep import refresh_scan
from brokers.messages.jobs.preview.dry_run import forecast_replay_without_reading
from brokers.messages.jobs.preview.scan_sample import ScanSelectionSummary
from brokers.messages.jobs.sources.queue_source import describe_replay_refusal
from brokers.messages.ledger.spec import ReplaySpec, Spec
from brokers.messages.reading.read_decision import decide_read
from brokers.messages.sending.preparing.dry_run_report import DryRun
from brokers.messages.sending.preparing.selection_filter import ReplayFilter
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission, Rights
from dashboard.common.failures import convert_broker_errors
from dashboard.messages.actions import replays
from dashboard.messages.actions.replay_authorization import ReplayAccess
from dashboard.messages.actions.replay_request import JobRequest, check_source_and_target
from dashboard.messages.actions.scans import record_scan_view_in_audit_log
from dashboard.messages.queries.selected import ScanSelection, find_selected_messages, is_archive_requested, read_param

# The parameters that have a meaning only in a scan.
SCAN_PARAMS: Final = ("scan", "field", "value", "came_back", "variant", "q")


@dataclass(frozen=True, slots=True)
class ReplaySource:
    """With `found`, the job takes exactly those scanned messages. Otherwise it filters the queue or the archive."""

    found: ScanSelection | None = None
    # The user selected the messages in the scan, rather than asking for the queue.
    is_explicit: bool = False
    is_free_to_read: bool = False
    ready: int = 0
    # The number of messages in the queue's scan, if that differs from `ready`.
    outdated_count: int | None = None

    @property
    def has_preview(self) -> bool:
        return self.found is not None or self.is_free_to_read

    def count_damaged(self) -> int:
        """Return how many damaged messages may belong to the selection, which can't include them."""
        return count_damaged_messages(self.found.scan) if self.found else 0

    def select_messages(self, spec: Spec) -> ScanSelectionSummary | None:
        """Resolve a job's filters to scanned messages, if a scan is used. Raises ScanUnavailableError."""
        return None if self.found is None else ScanSelectionSummary(self.found.scan, _apply_filters(self.found, spec))

    def preview(self, access: ReplayAccess, request: JobRequest) -> DryRun:
        """Raises the same errors as starting the job."""
        if self.found and request.spec.target:
            record_scan_view_in_audit_log(access.actor, self.found.scan)
        if self.has_preview:
            return replays.refresh_dry_run(access, request)
        why = "No messages were read." if self.ready else ""
        with replays.handle_request(access, request):
            check_source_and_target(access.actor.rights, request)
            return forecast_replay_without_reading(request.spec, request.broker, request.target_broker, self.ready, why)


def find_replay_source(rights: Rights, broker: Broker, params: QueryDict) -> ReplaySource:
    """Raises RefusedError, ActionRefusedError and ScanUnavailableError."""
    if params.get("undo_of"):
        return ReplaySource(is_free_to_read=True)
    if any(name in params for name in SCAN_PARAMS):
        return _choose_source_for_selection(find_selected_messages(rights, broker, params))
    if is_archive_requested(params):
        return ReplaySource(is_free_to_read=True)
    spec = ReplaySpec(read_param(params, "vhost"), read_param(params, "name"))
    request = JobRequest(broker, spec, broker)
    request.validate()
    with convert_broker_errors(rights, broker):
        ready = check_source_and_target(rights, request)
        info, plan = decide_read(broker, spec.vhost, spec.queue, 1, allow_policy=True)
    if refusal := describe_replay_refusal(plan, info.facts, spec.queue):
        raise ActionRefusedError(refusal)
    if ready is None:
        ready = info.facts.ready or 0
    if info.facts.queue_type == "classic":
        return ReplaySource(is_free_to_read=True, ready=ready)
    # Even with no ready messages, because a busy broker can still be requeuing them after the scan.
    found = _find_usable_scan(rights, broker, params)
    if found is None:
        return ReplaySource(ready=ready)
    scanned = count_remaining_messages(found.scan)
    if scanned == ready or "digest" in params:
        return ReplaySource(found, ready=ready)
    if "include_unscanned" in params:
        found = None
    return ReplaySource(found, ready=ready, outdated_count=scanned)


def select_in_scan(
    rights: Rights, broker: Broker, spec: Spec, selection: Selection, scan_id: int
) -> ScanSelectionSummary:
    """Select among the messages that a scan of a job's source found. Raises RefusedError and ScanUnavailableError."""
    require_permission(rights, Permission.PEEK, broker, spec.vhost, spec.queue)
    scan = find_latest_scan(broker.pk, spec.vhost, spec.queue, is_archive=spec.from_archive)
    if scan is None:
        raise ScanUnavailableError("This queue has no scan with this ID. The scan may have expired.")
    return ScanSelectionSummary(scan, select_messages(refresh_scan(scan), selection, scan_id))


def _choose_source_for_selection(found: ScanSelection) -> ReplaySource:
    # A scan leaves out damaged messages, but a job for the whole archive must count them.
    if found.selection == Selection() and count_damaged_messages(found.scan):
        return ReplaySource(is_free_to_read=True, is_explicit=True)
    return ReplaySource(found, is_explicit=True)


def _find_usable_scan(rights: Rights, broker: Broker, params: QueryDict) -> ScanSelection | None:
    if not rights.has_permission(Permission.PEEK, broker.pk, read_param(params, "vhost"), read_param(params, "name")):
        return None
    try:
        found = find_selected_messages(rights, broker, params)
    except ScanUnavailableError:
        return None  # the dialog offers a scan
    # A peek can show messages that arrived after the scan.
    if found.selected.count < len(found.selection.digests) or not count_remaining_messages(found.scan):
        return None
    return found


def _apply_filters(found: ScanSelection, spec: Spec) -> SelectedMessages:
    """Apply the maximum count, and the filters that the scan's index hasn't applied."""
    selected = found.selected
    filters = msgspec.structs.replace(spec.select, digests=(), groups=())
    if filters.text == found.selection.text:
        filters = msgspec.structs.replace(filters, text="")
    rows = selected.rows.tolist()
    if not filters.selects_all:
        matcher = ReplayFilter(filters, load_queue_reader(found.scan.broker_id, spec.vhost, spec.queue))
        messages = (stored.raw for stored in iter_messages(found.scan, selected.index, rows))
        rows = (
            row
            for row, raw in zip(rows, messages, strict=True)
            if matcher.is_selected(Delivery(0, False, raw.exchange, raw.routing_key, raw.properties, raw.body))
        )
    mask = np.zeros_like(selected.mask)
    mask[list(islice(rows, spec.first))] = True
    return replace(selected, mask=mask)
