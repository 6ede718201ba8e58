"""Deletes archived messages, and moves safety copies."""

from dataclasses import dataclass, replace

from django.db.models import Count, Max, Q, QuerySet, Sum

from brokers.core.large_tables import match_unindexed
from brokers.core.units.plurals import format_message_count
from brokers.messages.jobs.archive import archiving
from brokers.messages.ledger.spec import DeleteSpec, MessageSelection, ScanSelectionReference
from brokers.messages.models import ArchivedMessage, ArchiveSegment, Place, Reason
from brokers.messages.sending.undo.availability import DELETE_WITHOUT_UNDO, UndoOffer, check_undo
from brokers.messages.sending.undo.eviction import UndoSpace
from brokers.messages.store import safety_copies, storage
from brokers.messages.store.segments import get_segments
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.messages.actions.queue_audit import act_on_queue
from dashboard.messages.actions.synchronous_jobs import run_job_for_request


@dataclass(frozen=True, slots=True)
class ArchiveSelection:
    """Some of a queue's archived messages, or all of them if `ids` is None. `notes` describe them to the user.

    `is_copies` selects among the queue's safety copies instead.
    """

    vhost: str
    queue: str
    ids: tuple[int, ...] | None = None
    notes: tuple[str, ...] = ()
    is_copies: bool = False
    # Lets the job's page name the failure groups.
    from_scan: ScanSelectionReference | None = None

    def find_messages(self, broker: Broker) -> QuerySet[ArchivedMessage]:
        """Return the matching messages, oldest first."""
        rows = archiving.get_archived_messages(broker, self.vhost, self.queue)
        if self.is_copies:
            rows = safety_copies.get_queue_copies(broker, self.vhost, self.queue)
        return rows if self.ids is None else archiving.filter_by_ids(rows, self.ids)

    def describe_deletion(self, count: int) -> str:
        return f"Deleted {format_message_count(count)} from the archive."


@dataclass(frozen=True, slots=True)
class Deletion:
    """`job_id` names the job that has the undo copies, if any were kept."""

    count: int
    job_id: int | None = None


def _check_deletion_undo(broker: Broker, selection: ArchiveSelection) -> UndoOffer:
    """A request waits for this deletion, so it can't pause when the space runs out."""
    if selection.is_copies:
        return UndoOffer.SKIPPED
    offer = check_undo()
    if not offer.keeps_copies:
        return offer
    size = _estimate_undo_size(selection.find_messages(broker))
    return offer if size <= UndoSpace().measure_obtainable(size) else UndoOffer.FULL


def _estimate_undo_size(rows: QuerySet[ArchivedMessage]) -> float:
    """The copies compress like their segments in the archive, but each needs its full size until it is written."""
    sizes = rows.aggregate(total=Sum(storage.CONTENT_SIZE, default=0), largest=Max(storage.CONTENT_SIZE, default=0))
    segments = ArchiveSegment.objects.filter(pk__in=rows.values("segment")).aggregate(
        stored=Sum("stored_bytes", default=1), content=Sum("content_bytes", default=1)
    )
    return float((sizes["total"] - sizes["largest"]) * segments["stored"] / segments["content"] + sizes["largest"])


def preview_archived_message_deletion(actor: Actor, broker: Broker, selection: ArchiveSelection) -> Preview:
    """Count the archived messages that would be deleted. Raises RefusedError if the user lacks the purge permission."""
    require_permission(actor.rights, Permission.PURGE, broker, selection.vhost, selection.queue)
    return _build_preview(
        broker, selection, selection.find_messages(broker).count(), _check_deletion_undo(broker, selection)
    )


def delete_archived_messages(
    actor: Actor, broker: Broker, selection: ArchiveSelection, consent: Consent, *, keep_undo: bool = True
) -> Deletion:
    """Raises RefusedError, ActionRefusedError and ConfirmationRequiredError."""
    vhost, queue = selection.vhost, selection.queue
    rows = selection.find_messages(broker)
    with act_on_queue(actor, "letters.discard", Permission.PURGE, broker, vhost, queue) as done:
        ids = tuple(rows.values_list("pk", flat=True))
        undo = _check_deletion_undo(broker, selection)
        if keep_undo and undo is UndoOffer.FULL:
            shortage = UndoSpace().describe_shortage(_estimate_undo_size(rows))
            raise ActionRefusedError(
                f"Nothing was deleted, because there is no space for the undo copies. {shortage} {DELETE_WITHOUT_UNDO}"
            )
        allowance = require_confirmation(actor, _build_preview(broker, selection, len(ids), undo), consent)
        done.add_details(**allowance.to_audit_log_details())
        confirmed = replace(selection, ids=ids).find_messages(broker)
        if selection.is_copies:
            deletion = Deletion(safety_copies.delete_safety_copies(confirmed))
        elif ids and keep_undo and undo.keeps_copies:
            deletion = _delete_with_undo(actor, broker, selection, ids, done)
        else:
            deletion = Deletion(archiving.discard_messages(confirmed, actor.who))
        done.detail = selection.describe_deletion(deletion.count)
    return deletion


def _delete_with_undo(
    actor: Actor, broker: Broker, selection: ArchiveSelection, ids: tuple[int, ...], done: AuditedAction
) -> Deletion:
    spec = DeleteSpec(
        selection.vhost,
        selection.queue,
        select=MessageSelection(from_scan=selection.from_scan),
        first=len(ids),
        from_archive=True,
        has_archive_ids=True,
        keeps_undo=True,
    )
    job = run_job_for_request(actor, broker, spec, ids, done)
    return Deletion(job.counts["deleted"], job.pk)


def move_safety_copies(actor: Actor, broker: Broker, selection: ArchiveSelection) -> int:
    """Move safety copies to the open archive, and return how many. Requires the replay permission."""
    vhost = selection.vhost
    queue = selection.queue
    with act_on_queue(actor, "letters.move_copies", Permission.REPLAY, broker, vhost, queue) as done:
        moved = safety_copies.move_to_open_archive(selection.find_messages(broker))
        done.detail = describe_moved_copies(moved)
    return moved


def open_safety_copies(actor: Actor, broker: Broker, vhost: str, queue: str) -> QuerySet[ArchivedMessage]:
    """Return a queue's safety copies for display, and record that in the audit log. Requires the peek permission."""
    with act_on_queue(actor, "letters.view_copies", Permission.PEEK, broker, vhost, queue):
        return safety_copies.get_queue_copies(broker, vhost, queue)


def describe_moved_copies(count: int) -> str:
    return f"Allowed replaying {format_message_count(count)}. Nothing was sent."


def count_archived_messages_per_queue(broker: Broker) -> tuple[Loss, ...]:
    """Count the archived messages of a broker by queue, including its safety copies and undo copies."""
    queues = (
        storage.get_messages_with_content().filter(match_unindexed("broker", broker.pk)).values_list("vhost", "queue")
    )
    counts = queues.annotate(total=Count("pk"), copies=Count("pk", filter=Q(place=Place.COPY)))
    losses = {row[:2]: _build_preview_item_for_archive(broker, *row) for row in counts}
    undo = get_segments(Reason.UNDO).filter(key__broker=broker)
    for vhost, queue, count in undo.values_list("key__vhost", "key__queue").annotate(Sum("count")):
        loss = losses.get((vhost, queue), Loss(broker.name, vhost, queue, 0, kind="archive"))
        detail = f"{loss.detail} Kept for undo: {count:,}.".strip()
        losses[vhost, queue] = replace(loss, messages=(loss.messages or 0) + count, detail=detail)
    return tuple(losses[key] for key in sorted(losses))


def _build_preview(broker: Broker, selection: ArchiveSelection, count: int, undo: UndoOffer) -> Preview:
    copies = count if selection.is_copies else 0
    return Preview(
        DestructiveAction.DELETE_ARCHIVED,
        (broker,),
        [selection.vhost, selection.queue, selection.ids, selection.is_copies, undo.keeps_copies],
        "Delete archived messages",
        (_build_preview_item_for_archive(broker, selection.vhost, selection.queue, count, copies),),
        typed=selection.queue,
        notes=selection.notes,
        undo=undo.value,
        # Safety copies may be the only copies of messages that were never processed.
        is_explicit=not selection.is_copies,
    )


def _build_preview_item_for_archive(broker: Broker, vhost: str, queue: str, count: int, copies: int) -> Loss:
    detail = "These messages exist only in Warren's archive."
    if copies:
        detail = f"Warren can't confirm that {copies:,} of these messages were processed."
    return Loss(broker.name, vhost, queue, count, detail=detail, kind="archive")
