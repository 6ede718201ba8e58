"""Deletes a queue's damaged messages. This requires the purge permission."""

from django.db.models import QuerySet, Sum

from brokers.core.units.plurals import format_message_count
from brokers.messages.models import ArchiveSegment
from brokers.messages.store.damage import delete_damaged_segments, get_damaged_segments
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview
from dashboard.messages.actions.queue_audit import act_on_queue


def preview_deleting_damaged(actor: Actor, broker: Broker, vhost: str, queue: str) -> Preview:
    """Raises RefusedError."""
    require_permission(actor.rights, Permission.PURGE, broker, vhost, queue)
    count = _get_segments(broker, vhost, queue).aggregate(total=Sum("count", default=0))["total"]
    return Preview(
        DestructiveAction.DELETE_ARCHIVED,
        (broker,),
        {"vhost": vhost, "damaged": queue},
        "Delete damaged messages",
        (Loss(broker.name, vhost, queue, count, detail="Damaged", kind="archive"),),
        typed=queue,
        notes=("Intact messages are kept.",),
        undo="Only a backup from before the damage can bring these messages back.",
        always=True,
        vhost=vhost,
    )


def delete_damaged(actor: Actor, broker: Broker, vhost: str, queue: str, consent: Consent) -> str:
    """Return the result as a sentence. Raises RefusedError and ConfirmationRequiredError."""
    with act_on_queue(actor, "letters.delete_damaged", Permission.PURGE, broker, vhost, queue) as done:
        ids = list(_get_segments(broker, vhost, queue).values_list("pk", flat=True))
        allowance = require_confirmation(actor, preview_deleting_damaged(actor, broker, vhost, queue), consent)
        done.add_details(**allowance.to_audit_log_details())
        done.detail = f"Deleted {format_message_count(delete_damaged_segments(ids, actor.who))}."
    return done.detail


def _get_segments(broker: Broker, vhost: str, queue: str) -> QuerySet[ArchiveSegment]:
    return get_damaged_segments().filter(key__broker=broker, key__vhost=vhost, key__queue=queue)
