"""Changes the limits of the archive and the undo copies, and deletes expired messages. Both are audited."""

import logging
from collections.abc import Mapping
from dataclasses import replace
from datetime import timedelta
from typing import Any, Final

from django.db.models import Count, F, Max, QuerySet

from brokers.core import clock
from brokers.core.units.plurals import format_count_with_noun, format_message_count
from brokers.jobs.models import ACTIVE, Job
from brokers.jobs.periodic.parts import record_failure
from brokers.messages.errors import ArchiveUnreadableError
from brokers.messages.follow.collecting.retention import verify_ttl
from brokers.messages.ledger.replay_job import build_queue_lock_key
from brokers.messages.ledger.spec import REPLAY, parse_replay_spec
from brokers.messages.models import EXPIRY, ArchivedMessage, Place
from brokers.messages.store.contents import erase_messages
from brokers.messages.store.damage import get_damaged_segments
from brokers.messages.store.expiry import (
    RESTORE_GRACE_DAYS,
    get_messages_older_than,
    get_messages_past_ttl,
    list_unreadable_keys,
)
from brokers.messages.store.space import load_settings, update_settings
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from dashboard.accounts.audit import Actor, act, get_startup_actor
from dashboard.accounts.guards import require_role
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Role
from dashboard.common.confirmations.contract import Consent, require_confirmation
from dashboard.common.confirmations.preview import DestructiveAction, Loss, Preview

logger = logging.getLogger(__name__)

MIN_LIMIT_BYTES: Final = 1 << 20
MAX_LIMIT_BYTES: Final = 1 << 50
MAX_RETENTION_DAYS: Final = 36_500


def preview_storage_change(actor: Actor, changes: Mapping[str, Any]) -> Preview:
    """Count the messages that a shorter retention deletes. `changes` has fields of `ArchiveSettings`."""
    require_role(actor.rights, Role.ADMINISTRATOR)
    days = changes.get("retention_days")
    current_days = load_settings().retention_days
    preview = Preview(DestructiveAction.DELETE_ARCHIVED, (), dict(changes), "Shorten retention")
    if days is None or (current_days is not None and days >= current_days):
        return preview
    counts = get_messages_older_than(days).values_list("broker__name", "vhost", "queue").annotate(Count("pk"))
    period = format_count_with_noun(days, "day")
    when = f"at most {RESTORE_GRACE_DAYS} days after the restore" if _find_recent_restore_ms() else "within an hour"
    return replace(
        preview,
        losses=tuple(
            Loss(broker, vhost, queue, count, detail=f"archived more than {period} ago", kind="archive")
            for broker, vhost, queue, count in counts
        ),
        typed="delete",
        notes=(f"Warren deletes these messages {when}, and others {period} after they were archived.",),
        undo="You cannot undo this.",
    )


def change_storage_settings(actor: Actor, changes: Mapping[str, Any], consent: Consent) -> None:
    """Save the settings. Raises RefusedError or ConfirmationRequiredError."""
    with act(actor, "letters.configure_storage", needs=Role.ADMINISTRATOR, subject="Message storage") as done:
        allowance = require_confirmation(actor, preview_storage_change(actor, changes), consent)
        done.add_details(**allowance.to_audit_log_details())
        before = load_settings()
        update_settings(**changes)
        done.record_change({name: getattr(before, name) for name in changes}, changes)


def delete_expired_messages() -> None:
    _expire_messages(get_messages_past_ttl(), "the queue's TTL", is_ttl=True)
    if days := load_settings().retention_days:
        _expire_messages(get_messages_older_than(days), f"the retention of {format_count_with_noun(days, 'day')}")


def _find_recent_restore_ms() -> int | None:
    since = clock.now() - timedelta(days=RESTORE_GRACE_DAYS)
    last = AuditEntry.objects.filter(action="backup.restore", at__gt=since).aggregate(last=Max("at"))["last"]
    return None if last is None else int(last.timestamp() * 1000)


def _expire_messages(messages: QuerySet[ArchivedMessage], period: str, *, is_ttl: bool = False) -> None:
    messages = messages.exclude(segment__key__in=list_unreadable_keys()).exclude(segment__in=get_damaged_segments())
    if restored_ms := _find_recent_restore_ms():
        messages = messages.filter(archived_ms__gt=restored_ms)
    # With DISTINCT, SQLite would read all rows in the order of an index.
    for broker_id, vhost, queue in set(messages.values_list("broker", "vhost", "queue").iterator()):
        # A replay or Put back may be about to send these messages.
        source = build_queue_lock_key(broker_id, vhost, queue)
        jobs = Job.objects.filter(kind=REPLAY, state__in=ACTIVE, source=source)
        if any(parse_replay_spec(job.params).from_archive for job in jobs):
            continue
        broker = Broker.objects.get(pk=broker_id)
        try:
            if not is_ttl or verify_ttl(broker, vhost, queue):
                _expire_in_queue(messages, broker, vhost, queue, period)
        except (ArchiveUnreadableError, BrokerError) as error:
            logger.warning("Could not delete expired messages: %s", error.detail)
            record_failure(error.detail)


def _expire_in_queue(messages: QuerySet[ArchivedMessage], broker: Broker, vhost: str, queue: str, period: str) -> None:
    actor = replace(get_startup_actor(), who=EXPIRY)
    rows = messages.filter(broker=broker, vhost=vhost, queue=queue)
    intent = {"messages": rows.count()}
    if not intent["messages"]:
        return
    with act(actor, "letters.expire", needs=None, broker=broker, vhost=vhost, subject=queue, intent=intent) as done:
        deleted = erase_messages(rows, Place.DISCARDED, EXPIRY)
        update_settings(expired_count=F("expired_count") + deleted)
        done.detail = f"Deleted {format_message_count(deleted)} from the archive after {period}."
