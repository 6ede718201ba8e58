"""Applies a queue's shorter TTL to its collected messages, after an administrator has confirmed the preview."""

from django.db.models import Max

from brokers.core import clock
from brokers.core.text.formats import format_duration
from brokers.core.units.plurals import format_message_count
from brokers.messages.follow.collecting.retention import get_messages_outliving
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.store.expiry import set_ttl
from dashboard.accounts.audit import Actor, act
from dashboard.accounts.rights import Role
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview


def preview_shorter_retention(row: CollectedQueue, ttl_ms: int) -> Preview:
    messages = get_messages_outliving(row, ttl_ms)
    period = format_duration(ttl_ms / 1000)
    overdue = messages.filter(archived_ms__lte=clock.now_ms() - ttl_ms).count()
    detail = f"{overdue:,} already older than {period}" if overdue else f"Only once they are older than {period}"
    return Preview(
        DestructiveAction.DELETE_ARCHIVED,
        (row.broker,),
        {"vhost": row.vhost, "queue": row.queue, "ttl_ms": ttl_ms},
        "Shorten retention",
        losses=(Loss(row.broker.name, row.vhost, row.queue, messages.count(), detail=detail, kind="archive"),),
        typed=row.queue,
        notes=(f"Each message expires {period} after it was archived. Warren deletes expired messages every hour.",),
        undo="You cannot undo this.",
    )


def shorten_retention(actor: Actor, row: CollectedQueue, ttl_ms: int, consent: Consent) -> None:
    """Raises RefusedError or ConfirmationRequiredError."""
    action = "collecting.shorten_retention"
    with act(actor, action, needs=Role.ADMINISTRATOR, broker=row.broker, vhost=row.vhost, subject=row.queue) as done:
        messages = get_messages_outliving(row, ttl_ms)
        last_id = messages.aggregate(last=Max("pk", default=0))["last"]
        allowance = require_confirmation(actor, preview_shorter_retention(row, ttl_ms), consent)
        done.add_details(**allowance.to_audit_log_details())
        count = set_ttl(messages.filter(pk__lte=last_id), ttl_ms)
        CollectedQueue.objects.filter(pk=row.pk).update(ttl_ms=ttl_ms, shorter_ttl_ms=None)
        done.record_change({"retention_ms": row.ttl_ms}, {"retention_ms": ttl_ms})
        done.detail = f"Shortened the retention of {format_message_count(count)}."
