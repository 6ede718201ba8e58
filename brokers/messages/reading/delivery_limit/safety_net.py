"""Manages the temporary policies and queues that prevent message loss while Warren reads a queue.

Policy names start with "warren-look-" and queue names with "warren.safety.". Each name is saved in a `QueueHold` row
before the object is created, so cleanup code can't assume that the object exists.

RabbitMQ applies only one policy per queue, so a temporary policy includes the settings of the policy that it overrides.
It takes effect immediately, even for existing messages, and must stay in place until every message that was read has
been acknowledged or requeued.
"""

import logging
import re
from collections.abc import Callable, Sequence
from contextlib import suppress
from typing import Any

import msgspec

from brokers.core import clock
from brokers.messages.models import QueueHold
from brokers.messages.reading.delivery_limit.policy_verification import (
    PolicyIgnoredError,
    delete_policy,
    replace_policy,
    save_policy,
    verify_policy,
)
from brokers.messages.reading.delivery_limit.safety_queue import delete_safety_queue
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.messages.reading.queues.planning import CrashProtection
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.derived import (
    DEAD_LETTER_KEYS,
    DELIVERY_LIMIT,
    RAISED_LIMIT,
    derive_definition,
    is_delivery_limit_disabled,
)
from brokers.rabbitmq.policies.policy import find_matching_policy, get_effective_value
from brokers.rabbitmq.policies.vhost import VhostPolicies
from brokers.registry.connections import get_amqp_address, get_api_as_management_user
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# Otherwise the queue would get the vhost's default type.
_CLASSIC = ((b"x-queue-type", Field("S", b"classic")),)

# High enough that a policy created meanwhile doesn't override the guard. LavinMQ allows at most 127.
_PRIORITY = 100
_FOLLOW_EVERY_S = 2.0
# What may arrive before a change is copied. With this much extra length, the policy drops only the messages that the
# operator's own limit would already have dropped. The queue is cut to that limit when the read ends.
_HEADROOM = {"max-length": 100_000, "max-length-bytes": 256 << 20}
# Ends the name of the policy that keeps the vhost's TTL and length limits away from the safety queue.
_SAFETY_SUFFIX = "-safety"


class TemporaryPolicy:
    """The policy of a running read."""

    def __init__(self, broker: Broker, row: QueueHold, guard: CrashProtection, info: QueueInfo) -> None:
        self._broker = broker
        self._row = row
        self._guard = guard
        self._info = info
        self._policy = self._build(info.policy)
        self._predicted = info.policies.find_policy(info.record)
        self._checked_at = clock.monotonic()

    def create(self) -> None:
        """Create the objects that the lock's row names. Raises BrokerError, also if RabbitMQ ignores the policy."""
        raises_limit = self._guard is CrashProtection.RAISED_LIMIT
        if not raises_limit:
            self._create_safety_queue()
        save_policy(self._broker, self._policy)
        verify_policy(self._broker, self._row.queue, self._policy, lifts_limit=raises_limit)

    def follow_changes(self) -> None:
        """Copy the operator's changes during a long read. Call this often. Raises PolicyIgnoredError."""
        if clock.monotonic() - self._checked_at < _FOLLOW_EVERY_S:
            return
        try:
            management = get_api_as_management_user(self._broker)
            policies = VhostPolicies.fetch(management, self._row.vhost, self._info.policies.version)
            source = policies.find_policy(self._info.record)
            if source != self._predicted:
                policy = self._build(source)
                replace_policy(self._broker, self._row.queue, self._policy, policy)
                self._policy = policy
                self._predicted = source
        except PolicyIgnoredError:
            raise
        except BrokerError as error:
            logger.warning("Could not update the policy %s yet: %s", self._row.policy, error.detail)
        finally:
            self._checked_at = clock.monotonic()

    def _build(self, source: Policy | None) -> Policy:
        row = self._row
        body = build_temporary_policy(self._guard, row.queue, source, row.safety_queue)
        definition = body["definition"]
        arguments = self._info.record.declared_arguments
        if get_effective_value("overflow", arguments, definition, "quorum") != "reject-publish":
            definition |= {key: definition[key] + extra for key, extra in _HEADROOM.items() if key in definition}
        return msgspec.convert({"vhost": row.vhost, "name": row.policy, **body}, Policy)

    def _create_safety_queue(self) -> None:
        row = self._row
        if inherited := find_matching_policy(self._info.policies.policies, row.vhost, row.safety_queue):
            unlimited = Policy(
                vhost=row.vhost,
                name=f"{row.policy}{_SAFETY_SUFFIX}",
                pattern=f"^{re.escape(row.safety_queue)}$",
                apply_to="queues",
                priority=max(_PRIORITY, inherited.priority + 1),
                # A policy needs a key, and this is the default.
                definition={"overflow": "drop-head"},
            )
            save_policy(self._broker, unlimited)
        with connect(get_amqp_address(self._broker, row.vhost), "Warren: safety queue") as connection:
            connection.channel().declare_queue(row.safety_queue.encode(), _CLASSIC)


def delete_temporary_policy_and_queue(
    broker: Broker, row: QueueHold, store: Callable[[Sequence[Delivery]], None]
) -> None:
    """Delete the temporary policy and dead-letter queue whose names are stored in `row`, if they exist.

    Any messages in the dead-letter queue are first passed to the `store` callback, which must save them before it
    returns. Raises BrokerError, and leaves the number of remaining messages in `row.stranded`.
    """
    try:
        policies = {policy.name: policy for policy in get_api_as_management_user(broker).list_policies(row.vhost)}
    except NotFoundError:
        return  # the vhost is gone
    if policy := policies.get(row.policy):
        delete_policy(broker, policy)
    if row.safety_queue:
        with suppress(NotFoundError):
            delete_safety_queue(broker, row, store)
    if policy := policies.get(f"{row.policy}{_SAFETY_SUFFIX}"):
        delete_policy(broker, policy)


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
        is_unlimited = is_delivery_limit_disabled(current.get(DELIVERY_LIMIT))
        definition = derive_definition(current, {} if is_unlimited else {DELIVERY_LIMIT: RAISED_LIMIT})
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
