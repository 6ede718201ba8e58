"""A test message through a retry. It goes through a copy with short waits, so that no real consumer gets it."""

from __future__ import annotations

import secrets
import time
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.policy import matching
from brokers.registry.connections import acting_client, amqp_address
from brokers.registry.models import Broker
from brokers.topology.retry import Retry, RetryRefusedError, plan_retry

_WAIT_MS: Final = 300
# A message that arrives nowhere for so long counts as lost.
_PATIENCE_S: Final = 20
_NO_PROPERTIES: Final = b"\0\0"
_REMOVED_BY: Final = {
    "queue.declare": "queue.delete",
    "exchange.declare": "exchange.delete",
    "policy.set": "policy.delete",
}


@dataclass(frozen=True, slots=True)
class Arrival:
    """The test message arrived, so long after it was published or rejected. `dead`: in the dead-letter queue."""

    after_ms: int
    dead: bool


@dataclass(frozen=True, slots=True)
class Trial:
    """Where the test message arrived, and whether the retry promises just that."""

    arrivals: tuple[Arrival, ...]
    passed: bool


def copy_of(retry: Retry, vhost: str) -> Retry:
    """Return the same retry for a new queue with the same arguments. Raises RetryRefusedError. Pure."""
    # Permissions and policies that go by the beginning of a name hold for the copy too.
    name = f"{retry.queue}.test-{secrets.token_hex(4)}"
    queue = msgspec.structs.replace(retry.before.queues[retry.queue], name=name)
    topology = replace(retry.before, queues={name: queue})
    waits_ms = [min(_WAIT_MS, *retry.waits_ms)] * len(retry.waits_ms)
    copy = plan_retry(topology, vhost, name, waits_ms, f"{name}.dlq", delayed=retry.delayed)
    arguments = {**queue.declared, "x-queue-type": queue.type or "classic"}
    # A queue has a policy from its start, and learns of a later one only after a moment.
    *declared, policy = copy.steps
    of_letters = matching(topology.policies.values(), vhost, copy.letters, queue.type, version=topology.version)
    keys = (*policy.values["definition"], *(of_letters.keys if of_letters else ()))
    if any(key.startswith("federation-") for key in keys):
        raise RetryRefusedError(
            "A policy would federate the test queues, so they could receive real messages from upstream."
        )
    own = Step("queue.declare", {"vhost": vhost, "name": name, "arguments": arguments})
    return replace(copy, steps=(policy, own, *declared))


def run_trial(broker: Broker, vhost: str, copy: Retry) -> Trial:
    """Declare the copy, reject a message in it until it rests, and delete the copy. Raises BrokerError."""
    calls = OperationCalls(acting_client(broker))
    with ExitStack() as cleanup:
        for step in copy.steps:
            calls.send(calls.prepare(step))
            if step.operation in _REMOVED_BY:
                cleanup.callback(_remove, calls, step)
        with closing(connect(amqp_address(broker, vhost), "Warren: retry test")) as connection:
            arrivals = tuple(_arrivals(connection, copy))
    promised = [False] * (len(copy.waits_ms) + 1) + [True]
    return Trial(arrivals, [arrival.dead for arrival in arrivals] == promised)


def _remove(calls: OperationCalls, step: Step) -> None:
    removal = Step(_REMOVED_BY[step.operation], {key: step.values[key] for key in ("vhost", "name")})
    # A queue with x-expires may have deleted itself.
    with suppress(NotFoundError):
        calls.send(calls.prepare(removal))


def _arrivals(connection: Connection, copy: Retry) -> Iterator[Arrival]:
    work, letters = connection.channel(), connection.channel()
    work.consume(copy.queue.encode())
    letters.consume(copy.letters.encode())
    work.publish(b"", copy.queue.encode(), _NO_PROPERTIES, b"Warren's test of a retry")
    for _ in range(len(copy.waits_ms) + 2):
        since = time.monotonic()
        while not (work.deliveries or letters.deliveries):
            if work.error is not None:
                raise work.error
            if time.monotonic() - since > _PATIENCE_S:
                return
            connection.pump(0.1)
        yield Arrival(round((time.monotonic() - since) * 1000), dead=bool(letters.deliveries))
        if letters.deliveries:
            return
        work.reject(work.deliveries.pop().tag, requeue=copy.delayed)
