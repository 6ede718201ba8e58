"""Tests a retry setup by creating a temporary copy of it, with short delays, and sending a test message.

Using a copy ensures that no real consumer receives the test message.
"""

import re
import secrets
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass, replace
from typing import Final

import msgspec

from brokers.core import clock
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.errors import NotFoundError
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Step
from brokers.rabbitmq.policies.policy import find_matching_policy
from brokers.registry.connections import get_amqp_address, get_management_user_client
from brokers.registry.models import Broker
from brokers.topology.retry import RetryPlan, plan_retry
from brokers.topology.retry_policies import RetryRefusedError

_WAIT_MS: Final = 300
# A message that arrives nowhere within this time counts as lost.
_PATIENCE_S: Final = 20
_NO_PROPERTIES: Final = b"\0\0"
_REMOVED_BY: Final = {
    "queue.declare": "queue.delete",
    "exchange.declare": "exchange.delete",
    "policy.set": "policy.delete",
}


@dataclass(frozen=True, slots=True)
class DeliveredTestMessage:
    """One delivery of the message that is used to test a retry setup.

    - `after_ms`: how long the message took to arrive after it was published or last rejected.
    - `dead`: whether it arrived in the dead-letter queue.
    """

    after_ms: int
    dead: bool


@dataclass(frozen=True, slots=True)
class RetryTestResult:
    """The test message's deliveries, and whether they match the expected sequence."""

    arrivals: tuple[DeliveredTestMessage, ...]
    passed: bool


def plan_temporary_retry_setup(retry: RetryPlan, vhost: str) -> RetryPlan:
    """Plan a temporary copy of a queue and its retry setup, for testing. Raises RetryRefusedError."""
    # Keep the original name as a prefix, so that prefix-based permissions and policies apply to the copy too.
    name = f"{retry.queue}.test-{secrets.token_hex(4)}"
    queue = msgspec.structs.replace(retry.before.queues[retry.queue], name=name)
    # The copy gets the planned settings, whichever policies match its name.
    planned = Policy(
        vhost=vhost,
        name=f"retry {name}",
        pattern=f"^{re.escape(name)}$",
        priority=max((one.priority for one in retry.before.policies.values()), default=0) + 1,
        definition=retry.steps[-1].values["definition"],
    )
    topology = replace(retry.before, queues={name: queue}, policies={**retry.before.policies, planned.name: planned})
    waits_ms = [min(_WAIT_MS, *retry.waits_ms)] * len(retry.waits_ms)
    copy = plan_retry(topology, vhost, name, waits_ms, f"{name}.dlq", delayed=retry.uses_builtin_delay)
    arguments = {**queue.declared_arguments, "x-queue-type": queue.type or "classic"}
    # Set the policy first. A new queue gets an existing policy immediately, but a later one only after a delay.
    *declared, policy = copy.steps
    dlq_policy = find_matching_policy(
        topology.policies.values(), vhost, copy.dead_letter_queue, queue.type, version=topology.version
    )
    keys = (*policy.values["definition"], *(dlq_policy.keys if dlq_policy else ()))
    if any(key.startswith("federation-") for key in keys):
        raise RetryRefusedError(
            "A policy would federate the test queues, so they could receive real messages from upstream."
        )
    own = Step("queue.declare", {"vhost": vhost, "name": name, "arguments": arguments})
    return replace(copy, steps=(policy, own, *declared))


def run_retry_test(broker: Broker, vhost: str, copy: RetryPlan) -> RetryTestResult:
    """Test a retry setup by repeatedly rejecting a message until it reaches the dead-letter queue.

    The test runs on a temporary copy of the setup, which is created from the plan `copy` and deleted afterward. Raises
    BrokerError.
    """
    calls = OperationCalls(get_management_user_client(broker))
    with ExitStack() as cleanup:
        for step in copy.steps:
            calls.send(calls.prepare_change(step))
            if step.operation in _REMOVED_BY:
                cleanup.callback(_delete_temporary_object, calls, step)
        with closing(connect(get_amqp_address(broker, vhost), "Warren: retry test")) as connection:
            arrivals = tuple(_publish_and_reject_test_message(connection, copy))
    promised = [False] * (len(copy.waits_ms) + 1) + [True]
    return RetryTestResult(arrivals, [arrival.dead for arrival in arrivals] == promised)


def _delete_temporary_object(calls: OperationCalls, step: Step) -> None:
    removal = Step(_REMOVED_BY[step.operation], {key: step.values[key] for key in ("vhost", "name")})
    # A queue with x-expires may have deleted itself.
    with suppress(NotFoundError):
        calls.send(calls.prepare_change(removal))


def _publish_and_reject_test_message(connection: Connection, copy: RetryPlan) -> Iterator[DeliveredTestMessage]:
    work, dlq = connection.channel(), connection.channel()
    work.consume(copy.queue.encode())
    dlq.consume(copy.dead_letter_queue.encode())
    work.publish(b"", copy.queue.encode(), _NO_PROPERTIES, b"Warren's test of a retry")
    for _ in range(len(copy.waits_ms) + 2):
        since = clock.monotonic()
        while not (work.deliveries or dlq.deliveries):
            if work.error is not None:
                raise work.error
            if clock.monotonic() - since > _PATIENCE_S:
                return
            connection.process_events(0.1)
        yield DeliveredTestMessage(round((clock.monotonic() - since) * 1000), dead=bool(dlq.deliveries))
        if dlq.deliveries:
            return
        work.reject(work.deliveries.pop().tag, requeue=copy.uses_builtin_delay)
