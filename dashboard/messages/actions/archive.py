"""Deletes archived messages, and moves safety copies. Deleting requires a preview, because no other copy exists."""

from __future__ import annotations

from dataclasses import dataclass, replace

from django.db.models import Count, Q, QuerySet, Sum

from brokers.large_tables import match_unindexed
from brokers.messages import archive_storage, archiving, safety_copies
from brokers.messages.models import ArchivedMessage, ArchiveSegment, Place
from brokers.registry.models import Broker
from brokers.units.plurals import format_message_count
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview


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

    def find_messages(self, broker: Broker) -> QuerySet[ArchivedMessage]:
        """Return the matching messages, oldest first."""
        rows = archiving.get_archived_messages(broker, self.vhost, self.queue)
        if self.is_copies:
            rows = safety_copies.get_queue_copies(broker, self.vhost, self.queue)
        return rows if self.ids is None else archiving.filter_by_ids(rows, self.ids)

    def describe_deletion(self, count: int) -> str:
        return f"Deleted {format_message_count(count)} from the {'safety copies' if self.is_copies else 'archive'}."


def preview_archived_message_deletion(actor: Actor, broker: Broker, selection: ArchiveSelection) -> Preview:
    """Count the archived messages that would be deleted. Raises RefusedError if the user lacks the purge permission."""
    require_permission(actor.rights, Permission.PURGE, broker, selection.vhost)
    return _build_preview(broker, selection, selection.find_messages(broker).count())


def delete_archived_messages(actor: Actor, broker: Broker, selection: ArchiveSelection, consent: Consent) -> int:
    """Delete archived messages and return how many. Raises RefusedError and ConfirmationRequiredError."""
    vhost, queue = selection.vhost, selection.queue
    rows = selection.find_messages(broker)
    with act(
        actor, "letters.discard", needs=None, permission=Permission.PURGE, broker=broker, vhost=vhost, subject=queue
    ) as done:
        count = rows.count()
        done.add_details(
            **require_confirmation(actor, _build_preview(broker, selection, count), consent).to_audit_log_details()
        )
        if selection.is_copies:
            deleted = safety_copies.delete_safety_copies(rows[:count])
        else:
            deleted = archiving.discard_messages(rows[:count], actor.who)
        done.detail = selection.describe_deletion(deleted)
    return deleted


def move_safety_copies(actor: Actor, broker: Broker, selection: ArchiveSelection) -> int:
    """Move safety copies to the open archive, and return how many. Requires the replay permission."""
    with act(
        actor,
        "letters.move_copies",
        needs=None,
        permission=Permission.REPLAY,
        broker=broker,
        vhost=selection.vhost,
        subject=selection.queue,
    ) as done:
        moved = safety_copies.move_to_open_archive(selection.find_messages(broker))
        done.detail = describe_moved_copies(moved)
    return moved


def open_safety_copies(actor: Actor, broker: Broker, vhost: str, queue: str) -> QuerySet[ArchivedMessage]:
    """Return a queue's safety copies for display, and record that in the audit log. Requires the peek permission."""
    with act(
        actor, "letters.view_copies", needs=None, permission=Permission.PEEK, broker=broker, vhost=vhost, subject=queue
    ):
        return safety_copies.get_queue_copies(broker, vhost, queue)


def describe_moved_copies(count: int) -> str:
    return f"Moved {format_message_count(count)} from the safety copies to the archive."


def count_archived_messages_per_queue(broker: Broker) -> tuple[Loss, ...]:
    """Count the archived messages of a broker by queue, including its safety copies and undo copies."""
    queues = (
        archive_storage.get_messages_with_content()
        .filter(match_unindexed("broker", broker.pk))
        .values_list("vhost", "queue")
    )
    counts = queues.annotate(total=Count("pk"), copies=Count("pk", filter=Q(place=Place.COPY)))
    losses = {row[:2]: _build_preview_item_for_archive(broker, *row) for row in counts}
    undo = ArchiveSegment.objects.filter(key__broker=broker).exclude(job_id=None)
    for vhost, queue, count in undo.values_list("key__vhost", "key__queue").annotate(Sum("count")):
        loss = losses.get((vhost, queue), Loss(broker.name, vhost, queue, 0, kind="archive"))
        detail = f"{loss.detail} Undo copies: {count:,}.".strip()
        losses[vhost, queue] = replace(loss, messages=(loss.messages or 0) + count, detail=detail)
    return tuple(losses[key] for key in sorted(losses))


def _build_preview(broker: Broker, selection: ArchiveSelection, count: int) -> Preview:
    copies = count if selection.is_copies else 0
    return Preview(
        DestructiveAction.DELETE_ARCHIVED,
        (broker,),
        [selection.vhost, selection.queue, selection.ids, selection.is_copies],
        "Delete safety copies" if selection.is_copies else "Delete archived messages",
        (_build_preview_item_for_archive(broker, selection.vhost, selection.queue, count, copies),),
        typed=selection.queue,
        notes=selection.notes,
        undo="You cannot undo this.",
    )


def _build_preview_item_for_archive(broker: Broker, vhost: str, queue: str, count: int, copies: int) -> Loss:
    detail = "These messages exist only in Warren's archive."
    if copies:
        detail = f"Safety copies: {copies:,}. Warren can't confirm that these messages were processed."
    return Loss(broker.name, vhost, queue, count, detail=detail, kind="archive")
