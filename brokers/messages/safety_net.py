"""What keeps letters from being destroyed while they are read: a policy, and perhaps a queue, set on the broker.

Their names begin with `warren-look-` and `warren.safety.`. A row of `QueueHold` names them before they are set. So
whoever removes them first asks the broker which of them exist.

Only one policy applies to a queue, so a guard has to repeat what the one in force says. It acts as soon as RabbitMQ has
answered the request that sets it, also on letters that are in the queue already. Remove it once nothing is held.
"""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from typing import Any

import msgspec

from brokers.messages.facts import acting_management
from brokers.messages.look_plan import Guard
from brokers.messages.models import QueueHold
from brokers.messages.reader import Reader
from brokers.rabbitmq import refusals
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import ChannelClosedError, too_slow
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.errors import AnswerError, ErrorKind, NotFoundError
from brokers.rabbitmq.management import segment
from brokers.rabbitmq.structs import Policy
from brokers.registry.connections import acting_client, amqp_address
from brokers.registry.models import Broker

# Without it the queue gets the vhost's default type.
_CLASSIC = ((b"x-queue-type", Field("S", b"classic")),)
_PRECONDITION_FAILED = 406
# A safety queue that has letters and sends none for so long is left for later.
_SILENCE_S = 20.0

# No letter is returned as often in one look. Without any limit, 4.0 would put returned letters at the queue's tail.
_RAISED = 1_000_000
# So that a policy that somebody makes meanwhile does not put the guard out of force. LavinMQ takes 127 at most.
_PRIORITY = 100


def set_up(broker: Broker, row: QueueHold, guard: Guard, in_force: Policy | None) -> None:
    """Set what a row names. `in_force` is the policy that the row's queue has now. Raises BrokerError."""
    if row.safety_queue:
        with connect(amqp_address(broker, row.vhost), "Warren: safety queue") as connection:
            connection.channel().declare(row.safety_queue.encode(), _CLASSIC)
    _policy(broker, "PUT", row, guard_policy(guard, row.queue, in_force, row.safety_queue))


def remove(broker: Broker, row: QueueHold, store: Callable[[Sequence[Delivery]], None]) -> None:
    """Remove what a row names, as far as it is there. Raises BrokerError.

    `store` gets the letters of the safety queue, and returns once they are safe.
    """
    management = acting_management(broker)
    try:
        if any(policy.name == row.policy for policy in management.policies(row.vhost)):
            _policy(broker, "DELETE", row, None)
        if not row.safety_queue:
            return
        queue = management.queue(row.vhost, row.safety_queue)
        if queue.type == "quorum" and queue.messages_unacknowledged:
            raise _in_use(row)
        with connect(amqp_address(broker, row.vhost), "Warren: safety queue") as connection:
            _delete(connection, row, store, conditional=queue.type != "quorum")
    except NotFoundError:
        return  # the queue, or the whole vhost


def _delete(
    connection: Connection, row: QueueHold, store: Callable[[Sequence[Delivery]], None], *, conditional: bool
) -> None:
    """Store the letters of a safety queue, and delete it. Raises NotFoundError where it is gone.

    `conditional`: the broker deletes it only if it is empty and unused. It can't do so with a quorum queue, which
    earlier versions of Warren have made where that is the vhost's default.
    """
    name = row.safety_queue.encode()
    while True:
        channel = connection.channel()
        ready, consumers = channel.count(name)
        if consumers:
            raise _in_use(row)
        if ready:
            _store(connection, name, ready, store)
            continue
        try:
            channel.delete(name, only_empty=conditional, only_unused=conditional)
        except ChannelClosedError as error:
            if error.status != _PRECONDITION_FAILED:
                raise
            continue  # a letter or a consumer has come in between
        return


def _store(connection: Connection, name: bytes, ready: int, store: Callable[[Sequence[Delivery]], None]) -> None:
    reader, heard_at = Reader(connection, name, ready), time.monotonic()
    while not reader.exhausted:
        came = reader.read()
        if came is not None:
            consumer, letters = came
            store(letters)
            reader.done(consumer, [letter.tag for letter in letters])
            heard_at = time.monotonic()
        elif time.monotonic() - heard_at > _SILENCE_S:
            raise too_slow(connection.where, _SILENCE_S)
        else:
            connection.pump(0.05)
    reader.give_back()


def _in_use(row: QueueHold) -> AnswerError:
    return AnswerError(
        ErrorKind.REFUSED_REQUEST,
        f"Another client is consuming from the queue {row.safety_queue}.",
        "Stop that client, so that Warren can archive the queue's messages and delete the queue.",
    )


def _policy(broker: Broker, method: str, row: QueueHold, body: dict[str, object] | None) -> None:
    """Write or delete the policy. Raises BrokerError."""
    client = acting_client(broker)
    url = f"{client.endpoint.management_url}/api/policies/{segment(row.vhost)}/{segment(row.policy)}"
    answer = client.request(method, url, body=None if body is None else msgspec.json.encode(body))
    if answer.status >= 300 and not (method == "DELETE" and answer.status == 404):
        raise refusals.refusal(answer, client.endpoint, missing_tag="policymaker")


def guard_policy(guard: Guard, queue: str, in_force: Policy | None, safety_queue: str = "") -> dict[str, Any]:
    """Return the body of `PUT /api/policies/VHOST/NAME` for a guard that is a policy.

    `in_force` is the policy that applies to the queue now. Letters that the delivery limit would destroy go to
    `safety_queue`, and so does whatever else dies in the queue meanwhile. Raises ValueError for any other guard.
    """
    definition = dict(in_force.keys) if in_force else {}
    if guard is Guard.RAISED_LIMIT:
        definition["delivery-limit"] = _RAISED
    elif guard is Guard.SAFETY_QUEUE and safety_queue:
        definition |= {"dead-letter-exchange": "", "dead-letter-routing-key": safety_queue}
    else:
        raise ValueError(f"The guard {guard.value} is not a policy, or has no safety queue.")
    return {
        "pattern": f"^{re.escape(queue)}$",
        "apply-to": "queues",
        "priority": max(_PRIORITY, in_force.priority + 1) if in_force else _PRIORITY,
        "definition": definition,
    }
