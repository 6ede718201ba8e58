"""Manages the temporary policies and queues that prevent message loss while Warren reads a queue.

Policy names start with "warren-look-" and queue names with "warren.safety.". Each name is saved in a `QueueHold` row
before the object is created, so cleanup code can't assume that the object exists.

RabbitMQ applies only one policy per queue, so a temporary policy includes the settings of the policy that it overrides.
It takes effect immediately, even for existing messages, and must stay in place until every message that was read has
been acknowledged or requeued.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from brokers.core import clock
from brokers.messages.facts import get_api_as_management_user
from brokers.messages.models import QueueHold
from brokers.messages.peek_planning import CrashProtection
from brokers.messages.protective_policies import delete_policy, save_policy, verify_policy
from brokers.messages.reader import Reader
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import ChannelClosedError, build_reply_timeout_error
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.errors import ErrorKind, NotFoundError, ResponseError
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.derived import DEAD_LETTER_KEYS, DELIVERY_LIMIT, derive_definition
from brokers.registry.connections import get_amqp_address
from brokers.registry.models import Broker

# Otherwise the queue would get the vhost's default type.
_CLASSIC = ((b"x-queue-type", Field("S", b"classic")),)
_PRECONDITION_FAILED = 406
# If a non-empty safety queue delivers nothing for this long, its cleanup is postponed.
_SILENCE_S = 20.0

# High enough for any peek. With no limit at all, RabbitMQ 4.0 would requeue messages at the tail.
_RAISED = 1_000_000
# High enough that a policy created meanwhile doesn't override the guard. LavinMQ allows at most 127.
_PRIORITY = 100


def create_temporary_policy_and_queue(
    broker: Broker, row: QueueHold, guard: CrashProtection, in_force: Policy | None
) -> None:
    """Create the temporary policy and dead-letter queue whose names are stored in `row`.

    The new policy inherits the settings of `in_force`, the policy that currently applies to the queue being read.
    Raises BrokerError, also if RabbitMQ doesn't apply the new policy.
    """
    if row.safety_queue:
        with connect(get_amqp_address(broker, row.vhost), "Warren: safety queue") as connection:
            connection.channel().declare_queue(row.safety_queue.encode(), _CLASSIC)
    body = build_temporary_policy(guard, row.queue, in_force, row.safety_queue)
    policy = msgspec.convert({"vhost": row.vhost, "name": row.policy, **body}, Policy)
    save_policy(broker, policy)
    verify_policy(broker, row.queue, policy, lifts_limit=guard is CrashProtection.RAISED_LIMIT)


def delete_temporary_policy_and_queue(
    broker: Broker, row: QueueHold, store: Callable[[Sequence[Delivery]], None]
) -> None:
    """Delete the temporary policy and dead-letter queue whose names are stored in `row`, if they exist.

    Any messages in the dead-letter queue are first passed to the `store` callback, which must save them before it
    returns. Raises BrokerError.
    """
    management = get_api_as_management_user(broker)
    try:
        for policy in management.list_policies(row.vhost):
            if policy.name == row.policy:
                delete_policy(broker, policy)
        if not row.safety_queue:
            return
        queue = management.fetch_queue(row.vhost, row.safety_queue)
        if queue.type == "quorum" and queue.messages_unacknowledged:
            raise _build_queue_in_use_error(row)
        with connect(get_amqp_address(broker, row.vhost), "Warren: safety queue") as connection:
            _drain_and_delete_queue(connection, row, store, conditional=queue.type != "quorum")
    except NotFoundError:
        return  # the queue or its vhost is already gone


def _drain_and_delete_queue(
    connection: Connection, row: QueueHold, store: Callable[[Sequence[Delivery]], None], *, conditional: bool
) -> None:
    """Pass each message from a temporary dead-letter queue to `store`, then delete the queue.

    If `conditional` is true, the delete uses the if-empty and if-unused flags, which quorum queues don't support.
    Raises NotFoundError if the queue doesn't exist.
    """
    name = row.safety_queue.encode()
    while True:
        channel = connection.get_request_channel()
        ready, consumers = channel.fetch_queue_counts(name)
        if consumers:
            raise _build_queue_in_use_error(row)
        if ready:
            _drain_queue(connection, name, ready, store)
            continue
        try:
            channel.delete_queue(name, only_empty=conditional, only_unused=conditional)
        except ChannelClosedError as error:
            if error.status != _PRECONDITION_FAILED:
                raise
            continue  # a message or consumer arrived in the meantime
        return


def _drain_queue(connection: Connection, name: bytes, ready: int, store: Callable[[Sequence[Delivery]], None]) -> None:
    reader, heard_at = Reader(connection, name, ready), clock.monotonic()
    while not reader.exhausted:
        came = reader.read()
        if came is not None:
            consumer, messages = came
            store(messages)
            reader.acknowledge(consumer, [message.tag for message in messages])
            heard_at = clock.monotonic()
        elif clock.monotonic() - heard_at > _SILENCE_S:
            raise build_reply_timeout_error(connection.where, _SILENCE_S)
        else:
            connection.process_events(0.05)
    reader.requeue_held_messages()


def _build_queue_in_use_error(row: QueueHold) -> ResponseError:
    return ResponseError(
        ErrorKind.REFUSED_REQUEST,
        f"Another client is consuming from the queue {row.safety_queue}.",
        "Stop that client, so that Warren can archive the queue's messages and delete the queue.",
    )


def build_temporary_policy(
    guard: CrashProtection, queue: str, in_force: Policy | None, safety_queue: str = ""
) -> dict[str, Any]:
    """Return the request body for a temporary policy that prevents message loss while a queue is read.

    The policy copies the settings of the queue's current policy, `in_force`. Depending on `guard`, it then either
    raises the delivery limit or redirects all dead-lettered messages to `safety_queue`. Raises ValueError for any other
    `guard`.
    """
    current = in_force.keys if in_force else {}
    if guard is CrashProtection.RAISED_LIMIT:
        definition = derive_definition(current, {DELIVERY_LIMIT: _RAISED})
    elif guard is CrashProtection.SAFETY_QUEUE and safety_queue:
        # The plan has no safety queue if the dead-letter route is in use.
        route = {"dead-letter-exchange": "", "dead-letter-routing-key": safety_queue}
        definition = derive_definition(current, route, replaceable=DEAD_LETTER_KEYS)
    else:
        raise ValueError(f"The guard {guard.value} is not a policy, or has no safety queue.")
    return {
        "pattern": f"^{re.escape(queue)}$",
        "apply-to": "queues",
        # A retry that is set up meanwhile gets the priority in between.
        "priority": max(_PRIORITY, in_force.priority + 2) if in_force else _PRIORITY,
        "definition": definition,
    }
