"""Decides how a queue can be read. Pages, scripts, jobs, automatic scans and replay outcomes all use `decide_read`.

Callers don't choose a method. They pass on a request's `allow_policy`, which `is_raised_limit_allowed` interprets.
A read that nobody requested checks `ReadDecision.is_harmless` or `is_free` first.
"""

import logging
from dataclasses import replace
from typing import NamedTuple

from brokers.core import clock
from brokers.messages.errors import MessagesError
from brokers.messages.reading import queue_lock
from brokers.messages.reading.consuming.memory_budget import ORDER_SHARE, count_messages_that_fit
from brokers.messages.reading.protocols.traffic import has_had_amqp10
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.counts import fetch_live_counts, fetch_queue_counts
from brokers.messages.reading.queues.descriptions import describe_peek
from brokers.messages.reading.queues.planning import (
    ONE_BY_ONE_AT_MOST,
    ArchiveReason,
    CrashProtection,
    Note,
    PeekMethod,
    PeekPlan,
    QueueProperties,
    needs_policy_consent,
)
from brokers.messages.reading.queues.planning import build_peek_plan as plan_of
from brokers.messages.reading.queues.requeue_rules import get_requeue_rules
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# The management API counts messages with a delay of up to 10 s.
_COUNTED_AFTER_MS = 15_000


class ReadDecision(NamedTuple):
    info: facts.QueueInfo
    plan: PeekPlan

    @property
    def is_harmless(self) -> bool:
        """Whether a read keeps all messages in order and uses up no redelivery. It may set a temporary policy."""
        plan = self.plan
        return (
            plan.method is PeekMethod.RETURN
            and plan.guard in {CrashProtection.NONE, CrashProtection.RAISED_LIMIT}
            and plan.changes.order
            and plan.returns_left is None
        )

    @property
    def is_free(self) -> bool:
        """Whether a read is harmless without a policy, even if Warren is killed while reading."""
        return self.is_harmless and self.plan.guard is CrashProtection.NONE


class PeekRefusedError(MessagesError):
    """The queue can't be peeked at. If `needs_policy` is true, it could be if the caller allowed a policy."""

    def __init__(self, plan: PeekPlan, facts: QueueProperties, queue: str) -> None:
        wording = describe_peek(plan, facts, queue)
        super().__init__(wording.title, wording.detail)
        self.plan = plan
        self.needs_policy = needs_policy_consent(facts)


def is_raised_limit_allowed(version: str, *, allow_policy: bool | None) -> bool:
    """Return whether a temporary policy may raise a queue's delivery limit. None means that the request didn't say.

    The default excludes an untested RabbitMQ, where a read under that policy can archive every message.
    """
    if allow_policy is None:
        return get_requeue_rules(version).is_measured
    return allow_policy


def plan_peek(
    broker: Broker, vhost: str, queue: str, max_count: int, *, allow_policy: bool | None = None
) -> tuple[QueueProperties, PeekPlan]:
    """Return the decision for a preview, which also predicts a change of order. Raises BrokerError."""
    info, plan = decide_read(broker, vhost, queue, max_count, allow_policy=allow_policy)
    if Note.CONSUMERS in plan.notes:
        info = fetch_live_counts(broker, vhost, queue, info)
        plan = plan_of(info.facts)
    requeued = min(queue_lock.load_queue_hold(broker, vhost, queue).returned, info.record.messages or 0)
    is_too_slow = plan.guard is CrashProtection.ONE_AT_A_TIME and requeued > ONE_BY_ONE_AT_MOST
    if is_too_slow or count_messages_that_fit(broker, info, requeued, ORDER_SHARE) < requeued:
        plan = replace(plan, changes=replace(plan.changes, order=False))
    return info.facts, plan


def apply_temporary_policy(
    hold: queue_lock.QueueLock, info: facts.QueueInfo, plan: PeekPlan
) -> tuple[facts.QueueInfo, PeekPlan]:
    """Create a temporary policy to protect the queue's messages during a peek, if `plan` requires one.

    Return the queue details and the plan to follow. If the broker refuses or ignores the policy, this is a new plan
    that doesn't need one.
    """
    is_unchecked = plan.guard in {CrashProtection.HEAD_FIRST, CrashProtection.ONE_AT_A_TIME}
    needs_safety_queue = is_unchecked and not hold.holds_messages and info.facts.may_redirect_dead_letters
    if needs_safety_queue and (hold.interruptions or has_had_amqp10(hold.broker, asks_broker=False)):
        # These methods check a message's delivery count, but an unreadable message never arrives.
        hold.create_temporary_policy(CrashProtection.SAFETY_QUEUE, info)
    if hold.create_temporary_policy(plan.guard, info):
        return info, plan
    info = replace(info, facts=replace(info.facts, may_write_policies=False, has_policy_failed=True))
    return info, plan_of(info.facts)


def protect_requeue(hold: queue_lock.QueueLock, info: facts.QueueInfo, plan: PeekPlan) -> None:
    """Call this before requeuing. It stores the messages at risk, and protects them again if the limit has returned."""
    if hold.copies is None:
        return
    hold.copies.store_before_requeue()
    try:
        now = facts.fetch_reported_queue_info(hold.broker, info.record.vhost, info.record.name, 1)
        hold.copies.apply_policies(now.policies)
        limit = now.facts.delivery_limit
        if plan.guard in {CrashProtection.RAISED_LIMIT, CrashProtection.SAFETY_QUEUE}:
            is_safe = now.has_temporary_policy and now.policies == info.policies
        else:
            is_safe = info.facts.delivery_limit is not None and (limit or 0) >= info.facts.delivery_limit
        if is_safe or limit is None:
            return
        # If this read has raised the delivery counts, the messages are safer in the archive.
        is_free = plan.guard is CrashProtection.NONE and not plan.changes.delivery_count
        if (is_free or plan.guard is CrashProtection.RAISED_LIMIT) and not now.facts.limit_fixed:
            hold.create_temporary_policy(CrashProtection.RAISED_LIMIT, now)
        elif replace(now.facts, consumers=info.facts.consumers).may_redirect_dead_letters:
            hold.create_temporary_policy(CrashProtection.SAFETY_QUEUE, now)
        elif now.facts.limit_fixed or not hold.create_temporary_policy(CrashProtection.RAISED_LIMIT, now):
            logger.warning("The delivery limit of %s returned during a read, and can drop messages.", now.record.name)
    except (BrokerError, queue_lock.QueueBusyError) as error:
        # Giving up would requeue the messages too.
        logger.warning("Could not check the delivery limit of %s again: %s", info.record.name, error.detail)


def decide_read(
    broker: Broker, vhost: str, queue: str, max_count: int, *, allow_policy: bool | None = None
) -> ReadDecision:
    """Fetch a queue's details and decide how to read it, without reading a message. Raises BrokerError."""
    info = facts.fetch_queue_info(broker, vhost, queue, max_count)
    before = queue_lock.load_queue_hold(broker, vhost, queue)
    settled = clock.now_ms() - (before.peeked_ms or 0) > _COUNTED_AFTER_MS
    gone = settled and (info.facts.ready or 0) < (before.there or 0)
    if not get_requeue_rules(info.facts.version).carries_count and not gone:
        # Reuse the last peek's delivery count, unless messages have left the queue since.
        info = replace(info, facts=replace(info.facts, highest_count=before.head_count))
    decision = decide_from_info(broker, info, allow_policy=allow_policy)
    may_be_over = decision.plan.archive_reason is ArchiveReason.OVER_LIMIT
    if may_be_over and facts.is_new_queue_without_sources(broker, vhost, queue):
        info = replace(info, facts=replace(decision.info.facts, sources=()))
        return decide_from_info(broker, info, allow_policy=allow_policy)
    return decision


def decide_from_info(broker: Broker, info: facts.QueueInfo, *, allow_policy: bool | None = None) -> ReadDecision:
    """Decide from details that the caller has fetched or updated. Raises BrokerError.

    If `allow_policy` is false, messages are read one at a time. Those that can't be requeued at all still get a safety
    queue.
    """
    plan = plan_of(info.facts)
    if plan.guard is CrashProtection.ONE_AT_A_TIME and not info.facts.may_write_policies:
        wants_policy = allow_policy is not False or plan.method is PeekMethod.ARCHIVE
        if wants_policy and facts.can_set_policies(broker):
            may_raise_limit = is_raised_limit_allowed(info.facts.version, allow_policy=allow_policy)
            info = replace(info, facts=replace(info.facts, may_write_policies=True, may_raise_limit=may_raise_limit))
            plan = plan_of(info.facts)
    return ReadDecision(info, plan)


def refresh_queue_counts(connection: Connection, queue: str, info: facts.QueueInfo) -> facts.QueueInfo:
    """Return `info` with current message and consumer counts, fetched over AMQP.

    The counts from the management API can be several seconds old. Raises PeekRefusedError if a consumer has since
    subscribed and prevents peeking.
    """
    ready, consumers = fetch_queue_counts(connection, queue)
    now = replace(info.facts, ready=ready, consumers=info.facts.consumers if ready is None else consumers)
    plan = plan_of(now)
    if plan.method is PeekMethod.REFUSE:
        raise PeekRefusedError(plan, now, queue)
    return replace(info, facts=now)
