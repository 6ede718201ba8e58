"""Decides whether a queue can be read unattended, even if Warren is killed during the read."""

from __future__ import annotations

from typing import Final, NamedTuple

from brokers.auto_scans import budget
from brokers.messages.facts import QueueInfo
from brokers.messages.peek_planning import CrashProtection, build_peek_plan
from brokers.messages.requeue_rules import get_requeue_rules
from brokers.rabbitmq.capabilities import parse_major_minor_version


class Obstacle(NamedTuple):
    """Why a queue is not scanned automatically, and what would change that."""

    reason: str
    remedy: str


ARCHIVE_REMEDY: Final = "Move its messages to the archive."
POLICY_REMEDY: Final = "Remove the limit with a policy for this queue alone."
_RETRIES: Final = "Warren will try again."
CONSUMERS: Final = Obstacle(
    "The queue has consumers, and a scan would withhold messages from them.", "Scans resume when it has none."
)
TOO_LARGE: Final = Obstacle("Reading the whole queue would exceed the budget for broker memory.", ARCHIVE_REMEDY)
TOO_SLOW: Final = Obstacle(f"Reading the whole queue takes more than {budget.MAX_HOLD_S} seconds.", ARCHIVE_REMEDY)
UNKNOWN_MEMORY: Final = Obstacle(
    "Warren can’t see the broker’s free memory, so it reads only short queues.",
    "Give Warren’s user the monitoring tag.",
)
LOW_MEMORY: Final = Obstacle("The broker is low on memory.", _RETRIES)
FAILED: Final = Obstacle("The last attempt failed.", f"{_RETRIES} Scan the queue manually to see the error.")
FORBIDDEN: Final = Obstacle(
    "RabbitMQ denied access to the queue.", "Grant Warren’s management user the read and configure permissions on it."
)
REPLAYING: Final = Obstacle("A replay is using the queue.", "Scans resume when the replay ends or is canceled.")
DELIVERY_COUNT_RISK: Final = (
    "Before RabbitMQ 4.3, each scan raises the delivery counts in a quorum queue. If a policy change or an upgrade "
    "later gives the queue a delivery limit, the next requeue can drop all its messages."
)
RAISES_COUNTS: Final = Obstacle(
    DELIVERY_COUNT_RISK, "Use a classic queue, or accept this risk in a rule that allows raising delivery counts."
)


def raises_delivery_counts(info: QueueInfo) -> bool:
    """Return whether even an uninterrupted scan counts as a delivery."""
    return info.facts.queue_type == "quorum" and not get_requeue_rules(info.facts.version).is_nack_free


def find_obstacle_in_settings(info: QueueInfo, *, may_raise_counts: bool) -> Obstacle | None:
    """Return the first of a queue's settings that makes an unattended read unsafe."""
    facts, record = info.facts, info.record
    policy, is_quorum = record.effective_policy or {}, facts.queue_type == "quorum"
    needs_opt_in = raises_delivery_counts(info) and not may_raise_counts
    checks = (
        (
            facts.queue_type not in {"classic", "quorum"},
            "Only classic and quorum queues are scanned automatically.",
            "Dead-letter to a classic or quorum queue.",
        ),
        (facts.is_stopped, "The queue is not running.", _RETRIES),
        (facts.exclusive_queue, "The queue is exclusive to another connection.", "Declare it as non-exclusive."),
        (record.auto_delete, "RabbitMQ would auto-delete the queue after a scan.", "Declare it without auto-delete."),
        (
            "x-expires" in record.declared_arguments or "expires" in policy,
            "Scans would keep the queue from expiring.",
            "Remove its expires setting.",
        ),
        (
            "federation-upstream" in policy or "federation-upstream-set" in policy,
            "A scan could pull messages from the queue’s federation upstream.",
            "Exclude the queue from the federation policy.",
        ),
        (
            facts.single_active_consumer,
            "A scan would become the queue’s single active consumer.",
            "Declare it without x-single-active-consumer.",
        ),
        (
            is_quorum and not get_requeue_rules(facts.version).is_measured,
            "Requeuing to a quorum queue is untested on this RabbitMQ version, or the nodes’ versions differ.",
            "Run one supported version on all nodes, or use a classic queue.",
        ),
        (
            build_peek_plan(facts).guard is not CrashProtection.NONE,
            f"Scans could use up the queue’s delivery limit of {facts.delivery_limit}.",
            _explain_how_to_remove_limit(info)
            + (" A rule must also allow raising delivery counts." if needs_opt_in else ""),
        ),
        (
            is_quorum and facts.delayed_retry not in {"", "disabled"},
            "Delayed retry would delay and reorder the requeued messages.",
            "Remove the queue’s delayed-retry-type setting.",
        ),
        (needs_opt_in, *RAISES_COUNTS),
    )
    return next((Obstacle(reason, remedy) for applies, reason, remedy in checks if applies), None)


def find_obstacle_in_counts(queue_type: str, ready: int, consumers: int) -> Obstacle | None:
    most = budget.MAX_QUORUM_MESSAGES if queue_type == "quorum" else budget.MAX_MESSAGES
    if consumers:
        return CONSUMERS
    return Obstacle(f"The queue has more than {most:,} messages.", ARCHIVE_REMEDY) if ready > most else None


def _explain_how_to_remove_limit(info: QueueInfo) -> str:
    has_default = parse_major_minor_version(info.facts.version) >= (4, 0)
    argument = info.record.declared_arguments.get("x-delivery-limit")
    if argument is not None and not (has_default and argument == -1):
        return f"Declare it {'with x-delivery-limit set to -1' if has_default else 'without x-delivery-limit'}."
    policy = "its policy and operator policy" if info.record.operator_policy else "its policy"
    return f"Set delivery-limit to -1 in {policy}." if has_default else f"Remove delivery-limit from {policy}."
