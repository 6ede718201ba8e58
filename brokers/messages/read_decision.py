"""Decides how a queue can be read."""

from __future__ import annotations

from dataclasses import replace

from brokers import clock
from brokers.messages import facts, queue_lock
from brokers.messages.errors import MessagesError
from brokers.messages.memory_budget import ORDER_SHARE, count_messages_that_fit
from brokers.messages.peek_descriptions import describe_peek
from brokers.messages.peek_planning import (
    ONE_BY_ONE_AT_MOST,
    ArchiveReason,
    CrashProtection,
    Note,
    PeekMethod,
    PeekPlan,
    QueueProperties,
)
from brokers.messages.peek_planning import build_peek_plan as plan_of
from brokers.messages.queue_counts import (
    fetch_live_counts,
    fetch_queue_counts,
)
from brokers.messages.requeue_rules import get_requeue_rules
from brokers.rabbitmq.amqp.connection import Connection
from brokers.registry.models import Broker

# Up to this many messages are read one at a time, to avoid setting a policy on the broker.
_FEW = 100
# The management API counts messages with a delay of up to 10 s.
_COUNTED_AFTER_MS = 15_000


class PeekRefusedError(MessagesError):
    """The queue can't be peeked at, or its messages can only be read by archiving them."""

    def __init__(self, plan: PeekPlan, facts: QueueProperties, queue: str) -> None:
        wording = describe_peek(plan, facts, queue)
        super().__init__(wording.title, wording.detail)
        self.plan = plan


def plan_peek(
    broker: Broker, vhost: str, queue: str, max_count: int, *, allow_policy: bool = False
) -> tuple[QueueProperties, PeekPlan]:
    """Return a queue's details and a plan for peeking at it, without reading any messages.

    If `allow_policy` is true, the plan may use a temporary policy to raise the queue's delivery limit. Raises
    BrokerError.
    """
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

    Return the queue details and the plan to follow. If the broker refuses the policy, this is a new plan that doesn't
    need one.
    """
    if hold.create_temporary_policy(plan.guard, info.policy):
        return info, plan
    info = replace(info, facts=replace(info.facts, may_write_policies=False))
    return info, plan_of(info.facts)


def decide_read(
    broker: Broker, vhost: str, queue: str, max_count: int, *, allow_policy: bool
) -> tuple[facts.QueueInfo, PeekPlan]:
    """Fetch a queue's details and return them with a plan for reading it. Raises BrokerError."""
    info = facts.fetch_queue_info(broker, vhost, queue, max_count)
    before = queue_lock.load_queue_hold(broker, vhost, queue)
    settled = clock.now_ms() - (before.peeked_ms or 0) > _COUNTED_AFTER_MS
    gone = settled and (info.facts.ready or 0) < (before.there or 0)
    if not get_requeue_rules(info.facts.version).carries_count and not gone:
        # Reuse the last peek's delivery count, unless messages have left the queue since.
        info = replace(info, facts=replace(info.facts, highest_count=before.head_count))
    info, plan = choose_peek_plan(broker, info, before.returned, allow_policy=allow_policy)
    if plan.archive_reason is ArchiveReason.OVER_LIMIT and facts.is_new_queue_without_sources(broker, vhost, queue):
        info = replace(info, facts=replace(info.facts, sources=()))
        return choose_peek_plan(broker, info, before.returned, allow_policy=allow_policy)
    return info, plan


def choose_peek_plan(
    broker: Broker, info: facts.QueueInfo, returned: int, *, allow_policy: bool
) -> tuple[facts.QueueInfo, PeekPlan]:
    """Plan a peek. The plan may use a temporary policy if `allow_policy` is set or if that is much faster."""
    plan = plan_of(info.facts)
    if plan.guard is CrashProtection.ONE_AT_A_TIME and not info.facts.may_write_policies:
        many = plan.method is PeekMethod.ARCHIVE or max(plan.messages, returned) > _FEW
        if (many or allow_policy) and facts.can_set_policies(broker):
            info = replace(info, facts=replace(info.facts, may_write_policies=True, may_raise_limit=allow_policy))
            plan = plan_of(info.facts)
    return info, plan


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
