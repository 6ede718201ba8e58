"""Deleting archived messages. They exist nowhere else, so every way to do it starts with a preview."""

from __future__ import annotations

from dataclasses import asdict, dataclass

from django.db.models import Count, QuerySet

from brokers.messages import inbox, inbox_storage
from brokers.messages.groups.titles import title_of
from brokers.messages.models import InboxLetter
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.guards import require_power
from dashboard.accounts.rights import Power
from dashboard.confirmations.contract import Consent, authorize
from dashboard.confirmations.preview import Destructive, Loss, Preview, describe_messages


@dataclass(frozen=True, slots=True)
class ArchiveSelection:
    """The archived messages of a queue that match every field that is set. `last_id` leaves out newer ones."""

    vhost: str
    queue: str
    text: str = ""
    group: str = ""
    ids: tuple[int, ...] | None = None
    last_id: int | None = None

    def rows(self, broker: Broker) -> QuerySet[InboxLetter]:
        """Return the matching messages, oldest first."""
        rows = inbox.search(inbox.letters_of(broker, self.vhost, self.queue), self.text, group=self.group)
        if self.ids is not None:
            rows = rows.filter(pk__in=self.ids)
        return rows if self.last_id is None else rows.filter(pk__lte=self.last_id)


def preview_delete(actor: Actor, broker: Broker, selection: ArchiveSelection) -> Preview:
    """Count what `delete` would delete. Raises RefusedError without the permission to purge."""
    require_power(actor.rights, Power.PURGE, broker, selection.vhost)
    return _preview(broker, selection, selection.rows(broker).count())


def delete(actor: Actor, broker: Broker, selection: ArchiveSelection, consent: Consent) -> int:
    """Delete archived messages and return how many. Raises RefusedError and ConfirmationRequiredError."""
    vhost, queue = selection.vhost, selection.queue
    rows = selection.rows(broker)
    with act(
        actor, "letters.discard", needs=None, power=Power.PURGE, broker=broker, vhost=vhost, subject=queue
    ) as done:
        count = rows.count()
        done.note(**authorize(actor, _preview(broker, selection, count), consent).for_audit())
        deleted = inbox.discard(rows[:count])
        done.sentence = f"Deleted {describe_messages(deleted)} from the archive."
    return deleted


def count_archived(broker: Broker) -> tuple[Loss, ...]:
    """Count the archived messages of a broker by queue."""
    counts = inbox_storage.waiting().filter(broker=broker).values_list("vhost", "queue").annotate(Count("pk"))
    return tuple(_loss(broker, vhost, queue, count) for vhost, queue, count in counts.order_by("vhost", "queue"))


def _preview(broker: Broker, selection: ArchiveSelection, count: int) -> Preview:
    notes = []
    if selection.text:
        notes.append(f"Only messages that contain “{selection.text}”.")
    if selection.group:
        notes.append(f"Only messages in the failure group “{title_of(selection.group) or selection.group}”.")
    return Preview(
        Destructive.DELETE_ARCHIVED,
        (broker,),
        asdict(selection),
        "Delete archived messages",
        (_loss(broker, selection.vhost, selection.queue, count),),
        typed=selection.queue,
        notes=tuple(notes),
        undo="You cannot undo this.",
    )


def _loss(broker: Broker, vhost: str, queue: str, count: int) -> Loss:
    return Loss(
        broker.name, vhost, queue, count, detail="These messages exist only in Warren's archive.", kind="archive"
    )
