"""Limits a replay to the messages that the user selected."""

from dataclasses import replace

from brokers.messages.index.selection import SelectedMessages
from brokers.messages.jobs.preview.scan_sample import ScanSelectionSummary
from brokers.messages.ledger.spec import MessageSelection, ScanSelectionReference
from brokers.messages.models import Scan
from dashboard.messages.actions.replay_request import ReplayRequest

_GROUPS_KEPT = 20


def build_reference(selected: SelectedMessages) -> ScanSelectionReference:
    groups = tuple(selected.group_keys[:_GROUPS_KEPT])
    return ScanSelectionReference(selected.scan_id, selected.scanned_ms, selected.count, groups)


def limit_to_selection(request: ReplayRequest, scan: Scan, selected: SelectedMessages) -> ReplayRequest:
    """Return a copy of a replay request that covers only the messages that the user selected.

    Because the user chose them explicitly, they are replayed even if they have reached the limit on repeated replays.
    """
    return replace(
        request,
        select=MessageSelection(from_scan=build_reference(selected)),
        scanned=ScanSelectionSummary(scan, selected),
        often=True,
        from_archive=scan.is_archive,
    )
