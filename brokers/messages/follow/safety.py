"""Finds why a queue can't be scanned unattended: the read decision, and settings that repeated reads would disturb."""

from enum import StrEnum
from typing import Final, NamedTuple

from brokers.messages.follow import budget
from brokers.messages.models import LimitProblem, UnlimitedQueue
from brokers.messages.reading.delivery_limit.permanent_policy import plan_limit_policy
from brokers.messages.reading.queues.descriptions import describe_peek
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.messages.reading.queues.planning import build_peek_plan
from brokers.messages.reading.queues.requeue_rules import get_requeue_rules
from brokers.messages.reading.read_decision import ReadDecision


class ReasonCode(StrEnum):
    """The kinds of obstacle that Warren treats differently."""

    NONE = ""
    OTHER = "other"
    # It often ends by itself.
    TEMPORARY = "temporary"
    CONSUMERS = "consumers"
    REPLAYING = "replaying"
    MISSING = "missing"
    TOO_LARGE = "too_large"
    INTERRUPTED = "interrupted"
    NEEDS_POLICY = "needs_policy"
    # This reason not to scan a queue also rules out collecting it.
    UNCOLLECTABLE = "uncollectable"


class Obstacle(NamedTuple):
    """Why a queue is not scanned automatically, and what would change that."""

    reason: str
    remedy: str
    reason_code: str = ReasonCode.OTHER


NO_OBSTACLE: Final = Obstacle("", "", ReasonCode.NONE)
_ARCHIVE_REMEDY: Final = "Move its messages to the archive."
_RETRIES: Final = "Warren will try again."
CONSUMERS: Final = Obstacle(
    "The queue has consumers, and a peek would withhold messages from them.",
    "Warren can follow it when it has none.",
    ReasonCode.CONSUMERS,
)
TOO_LARGE: Final = Obstacle(
    "Reading the whole queue would exceed the budget for broker memory.", _ARCHIVE_REMEDY, ReasonCode.TOO_LARGE
)
TOO_SLOW: Final = Obstacle(
    f"Reading the whole queue takes more than {budget.MAX_HOLD_S} seconds.", _ARCHIVE_REMEDY, ReasonCode.TOO_LARGE
)
UNKNOWN_MEMORY: Final = Obstacle(
    "Warren can’t see the broker’s free memory, so it reads only short queues.",
    "Give Warren’s user the monitoring tag.",
)
LOW_MEMORY: Final = Obstacle("The broker is low on memory.", _RETRIES)
FAILED: Final = Obstacle("The last attempt failed.", f"{_RETRIES} Peek at the queue to see the error.")
INTERRUPTED: Final = Obstacle(
    "Two reads in a row lost their connection while receiving messages.",
    "Peek at the queue to see the error. Warren tries again after a read succeeds.",
    ReasonCode.INTERRUPTED,
)
FORBIDDEN: Final = Obstacle(
    "RabbitMQ denied access to the queue.", "Grant Warren’s management user the read and configure permissions on it."
)
REPLAYING: Final = Obstacle(
    "A replay is using the queue.", "Warren checks it again when the replay ends or is canceled.", ReasonCode.REPLAYING
)
DELIVERY_COUNT_RISK: Final = (
    "Before RabbitMQ 4.3, each peek raises the delivery counts in a quorum queue. If a policy change or an upgrade "
    "later gives the queue a delivery limit, the next requeue can drop all its messages."
)
RAISES_COUNTS: Final = Obstacle(DELIVERY_COUNT_RISK, "Use a classic queue, or allow raising delivery counts.")


def raises_delivery_counts(info: QueueInfo) -> bool:
    """Return whether even an uninterrupted scan counts as a delivery."""
    return info.facts.queue_type == "quorum" and not get_requeue_rules(info.facts.version).is_nack_free


def find_obstacle_in_settings(info: QueueInfo, *, may_raise_counts: bool) -> Obstacle | None:
    """Return the first of a queue's settings that makes an unattended read unsafe."""
    facts, record = info.facts, info.record
    policy, is_quorum = record.effective_policy or {}, facts.queue_type == "quorum"
    needs_opt_in = raises_delivery_counts(info) and not may_raise_counts
    uncollectable = (
        (
            facts.queue_type not in {"classic", "quorum"},
            "Only classic and quorum queues can be followed.",
            "Dead-letter to a classic or quorum queue.",
        ),
        (facts.exclusive_queue, "The queue is exclusive to another connection.", "Declare it as non-exclusive."),
        (record.auto_delete, "RabbitMQ would auto-delete the queue after a peek.", "Declare it without auto-delete."),
        (
            "x-expires" in record.declared_arguments or "expires" in policy,
            "Following would keep the queue from expiring.",
            "Remove its expires setting.",
        ),
        (
            "federation-upstream" in policy or "federation-upstream-set" in policy,
            "A peek could pull messages from the queue’s federation upstream.",
            "Exclude the queue from the federation policy.",
        ),
    )
    unscannable = (
        (
            facts.single_active_consumer,
            "Warren would become the queue’s single active consumer.",
            "Declare it without x-single-active-consumer.",
        ),
        (
            is_quorum and not get_requeue_rules(facts.version).is_measured,
            "Requeuing to a quorum queue is untested on this RabbitMQ version, or the nodes’ versions differ.",
            "Run one supported version on all nodes, or use a classic queue.",
        ),
        (
            is_quorum and facts.delayed_retry not in {"", "disabled"},
            "Delayed retry would delay and reorder the requeued messages.",
            "Remove the queue’s delayed-retry-type setting.",
        ),
    )
    for checks, code in ((uncollectable, ReasonCode.UNCOLLECTABLE), (unscannable, ReasonCode.OTHER)):
        for applies, reason, remedy in checks:
            if applies:
                return Obstacle(reason, remedy, code)
    return _find_obstacle_in_decision(info, needs_opt_in=needs_opt_in)


def find_obstacle_in_policy_copy(broker_id: int, vhost: str, queue: str) -> Obstacle | None:
    if UnlimitedQueue.objects.filter(
        broker=broker_id, vhost=vhost, queue=queue, problem=LimitProblem.NOT_APPLIED
    ).exists():
        return Obstacle("RabbitMQ did not apply an update of Warren’s policy.", "Review the update under Problems.")
    return None


def find_obstacle_in_counts(queue_type: str, ready: int, consumers: int) -> Obstacle | None:
    most = budget.MAX_QUORUM_MESSAGES if queue_type == "quorum" else budget.MAX_MESSAGES
    if consumers:
        return CONSUMERS
    if ready > most:
        return Obstacle(f"The queue has more than {most:,} messages.", _ARCHIVE_REMEDY, ReasonCode.TOO_LARGE)
    return None


def _find_obstacle_in_decision(info: QueueInfo, *, needs_opt_in: bool) -> Obstacle | None:
    """Explain why the read decision isn't free of side effects. An automatic scan starts without a policy."""
    decision = ReadDecision(info, build_peek_plan(info.facts))
    if decision.is_free:
        return RAISES_COUNTS if needs_opt_in else None
    if decision.plan.refusal:
        return Obstacle(describe_peek(decision.plan, info.facts, info.record.name).title, _RETRIES)
    policy_plan = plan_limit_policy(info)
    remedy = policy_plan.remedy
    if needs_opt_in:
        remedy = f"Allow raising delivery counts. {remedy}"
    code = ReasonCode.NEEDS_POLICY if policy_plan.policy else ReasonCode.OTHER
    return Obstacle(f"Peeks could use up the queue’s delivery limit of {info.facts.delivery_limit}.", remedy, code)
