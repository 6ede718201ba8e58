"""What keeps letters from being destroyed while they are read: a policy, and perhaps a queue, set on the broker.

Their names begin with `warren-look-` and `warren.safety.`. A row of `QueueHold` names them before they are set. So who
removes them asks the broker first which of them are there.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Sequence

import msgspec

from brokers.messages.look_guard import guard_policy
from brokers.messages.look_plan import Guard
from brokers.messages.models import QueueHold
from brokers.messages.reader import Reader
from brokers.rabbitmq import refusals
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.errors import ChannelClosedError, too_slow
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.errors import AnswerError, ErrorKind, NotFoundError
from brokers.rabbitmq.management import Management, segment
from brokers.rabbitmq.structs import Policy
from brokers.registry.connections import acting_client, amqp_address
from brokers.registry.models import Broker

# Without it the queue gets the vhost's default type.
_CLASSIC = ((b"x-queue-type", Field("S", b"classic")),)
_PRECONDITION_FAILED = 406
# A safety queue that has letters and sends none for so long is left for later.
_SILENCE_S = 20.0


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
    client = acting_client(broker)
    management = Management(client.endpoint, client=client)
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
        f"Another program reads the queue {row.safety_queue}.",
        "Stop it: Warren moves the letters of this queue to its inbox, and deletes it.",
    )


def _policy(broker: Broker, method: str, row: QueueHold, body: dict[str, object] | None) -> None:
    """Write or delete the policy. Raises BrokerError."""
    client = acting_client(broker)
    url = f"{client.endpoint.management_url}/api/policies/{segment(row.vhost)}/{segment(row.policy)}"
    answer = client.request(method, url, body=None if body is None else msgspec.json.encode(body))
    if answer.status >= 300 and not (method == "DELETE" and answer.status == 404):
        raise refusals.refusal(answer, client.endpoint, missing_tag="policymaker")
