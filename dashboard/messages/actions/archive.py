"""Deletes archived messages. A preview is always required, because the archive holds the only copy."""

from __future__ import annotations

from dataclasses import dataclass

from django.db.models import Count, QuerySet

from brokers.messages import archive_storage, archiving
from brokers.messages.models import ArchivedMessage
from brokers.registry.models import Broker
from brokers.units.plurals import format_message_count
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview


@dataclass(frozen=True, slots=True)
class ArchiveSelection:
    """Some of a queue's archived messages, or all of them if `ids` is None. `notes` describe them to the user."""

    vhost: str
    queue: str
    ids: tuple[int, ...] | None = None
    notes: tuple[str, ...] = ()

    def find_messages(self, broker: Broker) -> QuerySet[ArchivedMessage]:
        """Return the matching messages, oldest first."""
        rows = archiving.get_archived_messages(broker, self.vhost, self.queue)
        return rows if self.ids is None else archiving.filter_by_ids(rows, self.ids)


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
        deleted = archiving.discard_messages(rows[:count], actor.who)
        done.detail = f"Deleted {format_message_count(deleted)} from the archive."
    return deleted


def count_archived_messages_per_queue(broker: Broker) -> tuple[Loss, ...]:
    """Count the archived messages of a broker by queue."""
    counts = (
        archive_storage.get_stored_messages().filter(broker=broker).values_list("vhost", "queue").annotate(Count("pk"))
    )
    return tuple(
        _build_preview_item_for_archive(broker, vhost, queue, count)
        for vhost, queue, count in counts.order_by("vhost", "queue")
    )


def _build_preview(broker: Broker, selection: ArchiveSelection, count: int) -> Preview:
    return Preview(
        DestructiveAction.DELETE_ARCHIVED,
        (broker,),
        [selection.vhost, selection.queue, selection.ids],
        "Delete archived messages",
        (_build_preview_item_for_archive(broker, selection.vhost, selection.queue, count),),
        typed=selection.queue,
        notes=selection.notes,
        undo="You cannot undo this.",
    )


def _build_preview_item_for_archive(broker: Broker, vhost: str, queue: str, count: int) -> Loss:
    return Loss(
        broker.name, vhost, queue, count, detail="These messages exist only in Warren's archive.", kind="archive"
    )
