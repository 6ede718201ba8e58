"""Makes the retention of collected messages follow the TTL that the operator has set for their queue."""

from django.db.models import F, Q, QuerySet

from brokers.messages.followed.collected import is_collected
from brokers.messages.followed.models import CollectedQueue
from brokers.messages.models import ArchivedMessage
from brokers.messages.reading.delivery_limit.permanent_policy import find_source
from brokers.messages.reading.queues.facts import QueueInfo, fetch_reported_queue_info
from brokers.messages.store.expiry import extend_ttl, get_waiting_messages
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.policies.copies import build_limit_policy_name
from brokers.rabbitmq.policies.policy import get_effective_value, merge_policy_definitions
from brokers.registry.models import Broker


def compute_operator_ttl(info: QueueInfo) -> int | None:
    """Return the TTL in milliseconds that the queue would have without Warren's policy copy, which can be outdated."""
    queue = info.record
    policy = info.policy
    if policy and policy.name == build_limit_policy_name(queue.name):
        policy = find_source(info.policies, policy)
    operator = info.policies.find_operator_policy(queue)
    keys = merge_policy_definitions(policy.keys if policy else {}, operator.keys if operator else {})
    ttl_ms = get_effective_value("message-ttl", queue.declared_arguments, keys, info.facts.queue_type)
    return ttl_ms if isinstance(ttl_ms, int) else None


def sync_retention(row: CollectedQueue, ttl_ms: int | None) -> None:
    """Apply a changed TTL. If it would delete messages sooner, save it for an administrator to confirm instead."""
    rows = CollectedQueue.objects.filter(pk=row.pk)
    if ttl_ms is not None and (row.ttl_ms is None or ttl_ms < row.ttl_ms):
        if get_messages_outliving(row, ttl_ms).exists():
            rows.update(shorter_ttl_ms=ttl_ms)
            return
    elif ttl_ms != row.ttl_ms:
        extend_ttl(get_waiting_messages(row.broker_id, row.vhost, row.queue), ttl_ms)
    elif row.shorter_ttl_ms is None:
        return
    rows.update(ttl_ms=ttl_ms, shorter_ttl_ms=None)


def get_messages_outliving(row: CollectedQueue, ttl_ms: int) -> QuerySet[ArchivedMessage]:
    """Return the collected messages that this TTL would delete sooner, but none that were archived in another way."""
    has_no_ttl = Q(expires_ms=None, archived_by="", note="", left_ms=None)
    messages = get_waiting_messages(row.broker_id, row.vhost, row.queue)
    return messages.filter(has_no_ttl | Q(expires_ms__gt=F("archived_ms") + ttl_ms))


def verify_ttl(broker: Broker, vhost: str, queue: str) -> bool:
    """Extend the messages' retention to the queue's current TTL, and return whether they may expire now.

    The messages of a deleted queue keep their TTL. Raises BrokerError.
    """
    polled = broker.objects_seen.filter(kind=Kind.QUEUE, vhost=vhost, name=queue, gone_ms=None)
    if not polled.exists() and not is_collected(broker.pk, vhost, queue):
        return True
    if broker.paused:
        return False
    try:
        info = fetch_reported_queue_info(broker, vhost, queue, 1)
    except NotFoundError:
        return True
    extend_ttl(get_waiting_messages(broker.pk, vhost, queue), compute_operator_ttl(info))
    return True
