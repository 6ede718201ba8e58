"""Protects the messages of a read that was interrupted, which costs each of them a delivery.

RabbitMQ can take minutes to requeue them if a node or the network has failed. The delivery limit applies at that time.
"""

from typing import Final

from brokers.core import clock
from brokers.core.units.plurals import format_message_count
from brokers.messages.models import ArchivedMessage, QueueHold, UnlimitedQueue
from brokers.messages.reading.delivery_limit.permanent_policy import plan_limit_policy
from brokers.messages.reading.delivery_limit.policy_verification import save_policy, verify_policy
from brokers.messages.reading.queues.counts import fetch_queue_counts
from brokers.messages.reading.queues.facts import (
    can_set_operator_policies,
    fetch_queue_record,
    fetch_reported_queue_info,
)
from brokers.messages.signals import limit_policy_kept
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.statistics_lag import STATS_LAG_S
from brokers.rabbitmq.policies.copies import build_limit_policy_name
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT, RAISED_LIMIT
from brokers.registry.connections import get_amqp_address, get_api_as_management_user, get_http_clients
from brokers.registry.models import Broker

# Longer than RabbitMQ's default timeouts for heartbeats, nodes and disconnected consumers.
REQUEUED_WITHIN_MS: Final = 300_000
# Warren doesn't retry after this many reads in a row that cost deliveries and made no progress.
MAX_FAILED_READS: Final = 2
RESCUED: Final = (
    "RabbitMQ removed this message from the queue while Warren was reading, and would have dropped or dead-lettered it."
)


def keep_raised_limit(broker: Broker, row: QueueHold) -> bool:
    """Replace an interrupted read's raised limit with an operator policy, if possible. Raises BrokerError.

    Warren can't see the delivery counts of the messages that were in flight, so any of them may now be over the limit.
    """
    try:
        policies = get_api_as_management_user(broker).list_policies(row.vhost)
        if not any(one.name == row.policy and one.keys.get(DELIVERY_LIMIT) == RAISED_LIMIT for one in policies):
            return False
        plan = plan_limit_policy(fetch_reported_queue_info(broker, row.vhost, row.queue, 1))
    except NotFoundError:
        return False
    if plan.policy is None or plan.copy or not can_set_operator_policies(broker):
        return False
    save_policy(broker, plan.policy, operator=True)
    state = {"is_kept": True, "removable_ms": 0}
    UnlimitedQueue.objects.update_or_create(state, broker=broker, vhost=row.vhost, queue=row.queue)
    limit_policy_kept.send(UnlimitedQueue, broker=broker, policy=plan.policy)
    verify_policy(broker, row.queue, plan.policy, lifts_limit=False, operator=True)
    return True


def count_rescued_messages(broker: Broker, vhost: str, queue: str, since_ms: int) -> int | None:
    """Count the messages that left a queue through its safety queue. None if that queue hasn't been counted yet."""
    place = {"broker": broker, "vhost": vhost, "queue": queue}
    row = QueueHold.objects.filter(**place).exclude(safety_queue="").first()
    if row and not row.stranded:
        return None
    archived = ArchivedMessage.objects.filter(**place, archived_ms__gte=since_ms, note=RESCUED).count()
    return archived + (row.stranded if row else 0)


def describe_stranded_messages(row: QueueHold) -> str:
    return (
        f"{format_message_count(row.stranded)} from {row.queue} exceeded the delivery limit during a read, and "
        f"{'is' if row.stranded == 1 else 'are'} now in the queue {row.safety_queue}."
    )


def describe_leftovers(broker: Broker, vhost: str, queue: str, *, is_empty: bool) -> str:
    """Describe what interrupted reads have left on the broker, or return an empty string."""
    place = {"broker": broker, "vhost": vhost, "queue": queue}
    notes = []
    if row := QueueHold.objects.filter(**place).exclude(safety_queue="").first():
        pending = (
            f"Any messages over the delivery limit are in the queue {row.safety_queue} until Warren archives them."
        )
        notes.append(describe_stranded_messages(row) if row.stranded else pending)
    if not is_empty and UnlimitedQueue.objects.filter(**place, is_kept=True).exists():
        name = build_limit_policy_name(queue)
        notes.append(f"Messages may now be over their delivery limit, so the policy {name} stays while they wait.")
    elif not is_empty and QueueHold.objects.filter(**place, interruptions__gt=0).exists():
        notes.append("If the queue has a delivery limit, remove it before another client requeues these messages.")
    return " ".join(notes)


def may_still_hold_messages(broker: Broker, vhost: str, queue: str) -> bool:
    """Return whether a lost consumer may have unacked messages. Any consumer could be that one. Raises BrokerError."""
    end = clock.monotonic() + STATS_LAG_S
    try:
        record = fetch_queue_record(broker, vhost, queue)
    except NotFoundError:
        return False
    with connect(get_amqp_address(broker, vhost), "Warren: count messages") as connection:
        while True:
            _, consumers = fetch_queue_counts(connection, queue)
            if _is_any_node_down(broker) or clock.monotonic() > end:
                return True
            if not consumers and not record.messages_unacknowledged:
                return False
            clock.sleep(1)
            record = fetch_queue_record(broker, vhost, queue)


def _is_any_node_down(broker: Broker) -> bool:
    client = get_http_clients(broker).patient
    try:
        return not all(node.running for node in Management(client.endpoint, client=client).list_nodes())
    except ForbiddenError:
        # Without the monitoring tag, the queue's own counts have to decide.
        return False
