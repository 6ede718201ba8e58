"""Erases what scans and peeks still have of messages that Warren has removed."""

from collections.abc import Collection

from brokers.jobs.models import LIVE
from brokers.messages.errors import ArchiveUnreadableError
from brokers.messages.index import store
from brokers.messages.index.actions import apply_actions, find_queue_deletion_ms
from brokers.messages.index.changes import get_queue_scans, request_update
from brokers.messages.index.draft import erase_unindexed_messages
from brokers.messages.index.editor import IndexEditor
from brokers.messages.index.index import load_index
from brokers.messages.index.records import FORGOTTEN_MS, Removal, RemovalKind, to_position
from brokers.messages.index.update import Update
from brokers.messages.index.upkeep import discard_scans, try_step
from brokers.messages.models import Scan
from brokers.messages.store.segments import erase_positions


def erase_from_scans(broker_id: int, vhost: str, queue: str, digests: Collection[bytes]) -> None:
    """Erase removed messages from a queue's scans. Call this outside a transaction, after erasing their other copies.

    Identical messages that are still in the queue or the archive stay.
    """
    wanted = set(digests)
    scans = get_queue_scans(broker_id, vhost, queue)
    for scan in scans:
        current = scans.filter(pk=scan.pk)
        if scan.is_peek and not _erase_peeked_messages(scan, wanted):
            discard_scans(current)
        request_update(current)
        while latest := current.first():
            if try_step(latest, wanted) is not None and _finish_erasure(latest):
                break


def _erase_peeked_messages(scan: Scan, digests: set[bytes]) -> bool:
    """Return False if the peek can't be edited now, and may have one of the messages."""
    reads = store.get_scan_jobs(*scan.place).filter(state__in=LIVE)
    if not scan.revision:
        return False
    try:
        while not apply_actions(scan):
            pass
        if deleted_ms := find_queue_deletion_ms(scan):
            _mark_as_gone(scan, digests, deleted_ms)
        index = load_index(scan)
        is_erased = index.build_mask_for_twins(digests) & ~index.remaining_mask
        if reads.exists():
            return not is_erased.any()
        erase_unindexed_messages(scan, index)
        own = set(store.get_peeked_segments(scan.pk).values_list("pk", flat=True))
        positions = map(to_position, index.records["origin"][is_erased].tolist())
        erase_positions(position for position in positions if position[0] in own)
    except store.ScanUnavailableError, ArchiveUnreadableError:
        return False
    # A read that has started meanwhile may have lost its new messages, or may rely on the erased ones.
    return not reads.exists()


def _mark_as_gone(scan: Scan, digests: set[bytes], at_ms: int) -> None:
    """The peek of a deleted queue keeps its other messages, because a user may want to export them."""
    index = load_index(scan)
    records = index.records.copy()
    records["removal"][index.build_mask_for_twins(digests) & index.remaining_mask] = len(index.removals) + 1
    update = Update(scan)
    update.replace_rows(index, records, [*index.removals, Removal(RemovalKind.GONE, at_ms)])
    update.commit()


def _finish_erasure(scan: Scan) -> bool:
    """Delete the earlier revisions once no text is left to erase, and return whether that is the case."""
    editor = IndexEditor(scan)
    if any(block.has_text_to_erase or block.first_removal_ms == FORGOTTEN_MS for block in editor.manifest.blocks):
        return False
    editor.delete_replaced_chunks(0)
    return True
