"""Warns if a replay's target queues would overflow, or would lose a message that fails again."""

import math
from collections import Counter

from brokers.messages.content.source.paths import MessagePaths
from brokers.messages.ledger.spec import Spec
from brokers.messages.reading.queues.counts import fetch_queue_counts
from brokers.messages.reading.queues.free_space import (
    describe_overflow,
    get_limits_that_drop_messages,
    get_limits_that_reject_messages,
)
from brokers.messages.sending.preparing.dry_run_report import DryRun
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.errors import ForbiddenError, NotFoundError
from brokers.registry.connections import get_amqp_address, get_api_as_management_user
from brokers.registry.models import Broker
from brokers.topology.reading import Topology

# The maximum number of queues whose length limit is checked.
ASKED_AT_MOST = 20


def extrapolate_counts(report: DryRun, spec: Spec) -> Counter[str]:
    """Count the messages for each target queue, assuming that the unexamined ones take the same routes."""
    scale = report.total / report.examined if report.examined else 1
    for most in (spec.first, len(spec.select.digests)):
        if most and report.chosen:
            scale = min(scale, most / report.chosen)
    counts: Counter[str] = Counter()
    for way in report.go:
        counts.update(dict.fromkeys(way.queues, round(way.count * max(1, scale))))
    return counts


def describe_rejection_risk(name: str, topology: Topology) -> str:
    """Return a warning if a queue would lose a rejected message whose routing key is the queue's name."""
    return describe_dead_end(MessagePaths(topology), name, name.encode(), name)


def describe_dead_end(paths: MessagePaths, queue: str, routing_key: bytes, masked_key: str) -> str:
    dead_end = paths.find_dead_end(queue, routing_key)
    if dead_end is None:
        return ""
    name, (exchange, last_key) = dead_end
    key = masked_key if last_key == routing_key else last_key.decode(errors="replace")
    where = f"exchange {exchange.decode()}" if exchange else "the default exchange"
    remedy = "Bind a queue to the exchange with this key first." if exchange else f"Declare a queue named {key} first."
    return f"{name} dead-letters to {where}, which has no binding for the routing key {key or '(empty)'}. {remedy}"


def find_dropping_limits(topology: Topology, name: str) -> dict[str, int]:
    """Return the length limits at which a queue drops messages. Its statistics would miss a new policy."""
    queue = topology.queues.get(name)
    if queue is None or queue.type == "stream":
        return {}
    queue = topology.permanent_policies.apply_to_queue(queue)
    # `forecast_unsendable_messages` covers the copies that a rejecting queue would dead-letter.
    return {} if get_limits_that_reject_messages(queue) else get_limits_that_drop_messages(queue)


def describe_overflows(
    broker: Broker, vhost: str, topology: Topology, counts: Counter[str], size: float
) -> tuple[str, ...]:
    """Return a warning for each queue that would drop messages to make room for replayed ones.

    `counts` has each queue's number of replayed messages, and `size` is their average size in bytes. Raises
    BrokerError.
    """
    management = get_api_as_management_user(broker)
    limited = [(name, count) for name, count in counts.most_common() if find_dropping_limits(topology, name)]
    details = []
    for name, count in limited[:ASKED_AT_MOST]:
        try:
            record = management.fetch_queue(vhost, name)
        except ForbiddenError, NotFoundError:
            continue
        limits = find_dropping_limits(topology, name)
        # The statistics are seconds old, and a new queue has none yet.
        with connect(get_amqp_address(broker, vhost), "Warren: dry run") as connection:
            ready, _ = fetch_queue_counts(connection, name)
        counted = record.messages or 0
        length = counted if ready is None else ready + (record.messages_unacknowledged or 0)
        mean_size = (record.message_bytes or 0) / counted if counted else size
        current = {"max-length": length, "max-length-bytes": round(length * mean_size)}
        detail = describe_overflow(
            name, limits, current, {"max-length": count, "max-length-bytes": math.ceil(count * size)}
        )
        details += [detail] if detail else []
    return tuple(details)
