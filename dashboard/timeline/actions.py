"""Adds and removes timeline notes. Both require the operator role on the broker or vhost that the note is about."""

from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject
from brokers.timeline.annotations.models import Annotation
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import Role
from dashboard.timeline.annotations.document import NoteDocument

# A limit on the total number of notes, so that a runaway script can't fill the disk.
MOST = 100_000


def add_note(actor: Actor, entered: NoteDocument) -> Annotation:
    """Save a timeline note that has already been validated.

    Raises RefusedError if the user isn't an operator, and Http404 if the user can't see the note's broker or vhost.
    """
    broker = get_broker_or_404(actor.rights, entered.broker_id) if entered.broker_id is not None else None
    if broker is not None and entered.vhost is not None:
        require_vhost_access(actor.rights, broker, entered.vhost)
    with act(
        actor,
        "annotation.add",
        needs=Role.OPERATOR,
        broker=broker,
        vhost=entered.vhost or "",
        subject=entered.clean_text,
        intent={"kind": entered.kind, "at_ms": entered.at_ms, "end_ms": entered.end_ms},
    ) as done:
        if broker is not None and entered.vhost is not None and not _has_vhost(broker, entered.vhost):
            raise ActionRefusedError(f"This vhost doesn't exist on {broker.name}.")
        if Annotation.objects.count() >= MOST:
            raise ActionRefusedError(f"There are {MOST:,} notes already: remove some first.")
        note = Annotation.objects.create(
            at_ms=entered.at_ms or 0,
            end_ms=entered.end_ms,
            text=entered.clean_text,
            kind=entered.kind,
            broker=broker,
            vhost=entered.vhost,
            queues=entered.queues,
            author_id=actor.rights.user_id,
            who=actor.who[:150],
        )
        done.detail = "Added the note to the timeline."
    return note


def remove_note(actor: Actor, note: Annotation) -> None:
    """Remove a note. Raises RefusedError."""
    with act(
        actor,
        "annotation.remove",
        needs=Role.OPERATOR,
        broker=note.broker,
        vhost=note.vhost or "",
        subject=note.text,
        intent={"kind": note.kind, "at_ms": note.at_ms, "end_ms": note.end_ms, "who": note.who},
    ) as done:
        Annotation.objects.filter(pk=note.pk).delete()
        done.detail = "Removed the note from the timeline."


def _has_vhost(broker: Broker, vhost: str) -> bool:
    return BrokerObject.objects.filter(broker=broker, kind=Kind.VHOST.value, name=vhost).exists()
