"""Describes what a peek will do."""

from dataclasses import dataclass
from typing import Final

from brokers.core.clock import DAY_MS, HOUR_MS
from brokers.messages.reading.queues.planning import (
    HELD_AT_MOST_S,
    ArchiveReason,
    CrashProtection,
    Note,
    PeekMethod,
    PeekPlan,
    QueueProperties,
    Refusal,
    needs_policy_consent,
    requires_raised_limit,
)


@dataclass(frozen=True, slots=True)
class PeekDescription:
    title: str
    detail: str


_REFUSALS: Final = {
    Refusal.EXCLUSIVE_QUEUE: (
        "{queue} is an exclusive queue.",
        "Only the connection that declared the queue can read it.",
    ),
    Refusal.EXCLUSIVE_CONSUMER: (
        "{queue} has an exclusive consumer.",
        "The consumer would miss the messages that Warren reads, and get them out of order. Stop it, then peek again.",
    ),
    Refusal.SINGLE_ACTIVE_CONSUMER: (
        "{queue} has a single active consumer.",
        "No other consumer can receive messages while one is active. Stop the queue's consumers, then peek again.",
    ),
    Refusal.AUTO_DELETE: (
        "{queue} is an auto-delete queue with no consumers.",
        "RabbitMQ would delete the queue and its messages as soon as Warren stopped reading.",
    ),
    Refusal.NOT_RUNNING: (
        "{queue} is not running.",
        "RabbitMQ reports its state as {state}. Start the nodes that host the queue, then peek again.",
    ),
    Refusal.QUEUE_TYPE: (
        "Warren can't read {queue}.",
        "Its type is {queue_type}. Warren can read classic queues, quorum queues and streams.",
    ),
}
_NOTES: Final = {
    Note.UNTESTED_VERSION: (
        "Warren has not been tested with {broker}, so it assumes the worst behavior of the closest tested versions."
    ),
    Note.CONSUMERS: (
        "The queue has consumers. Consumers can't receive a message while Warren is reading it, so they may "
        "receive newer messages first."
    ),
    Note.EXPIRES: "Messages in this queue expire after {expires}, even while Warren is reading them.",
    Note.DELAYED: "The queue uses delayed retry, so returned messages wait for the delay and lose their position.",
    Note.AT_LIMIT_ARCHIVED: (
        "If a message has reached its delivery limit, Warren archives the message instead of requeuing it."
    ),
    Note.FEWER: "This method reads at most {count} messages.",
}
_WHY: Final = {
    ArchiveReason.OVER_LIMIT: (
        "Messages can arrive with a delivery count above the limit. Once read, such messages can't be requeued."
    ),
    ArchiveReason.NO_RETURNS_LEFT: "Its messages have been requeued so often that one more requeue would destroy them.",
    ArchiveReason.FIRST_RETURN: (
        "Before RabbitMQ 4.0, a negative limit destroys a message the first time it is requeued."
    ),
}
_GUARDS: Final = {
    CrashProtection.ONE_AT_A_TIME: "Messages are read one at a time, so a crash can't destroy more than one.",
    CrashProtection.RAISED_LIMIT: (
        "A temporary policy raises the delivery limit until all messages are back in the queue."
    ),
    CrashProtection.SAFETY_QUEUE: "A temporary policy routes any message that RabbitMQ would drop to a safety queue.",
}


def is_peek_harmless(plan: PeekPlan, *, allow_policy: bool = False) -> bool:
    """Return whether a peek is free of side effects that the user should be warned about.

    A warning is needed if the peek sets a policy, reorders or archives messages, or brings messages closer to their
    delivery limit. With `allow_policy`, the user has already accepted a temporary policy that raises the limit.
    """
    if plan.method is not PeekMethod.RETURN:
        return plan.method is PeekMethod.OFFSET
    uses_redelivery = plan.changes.delivery_count and plan.returns_left is not None
    is_guard_accepted = allow_policy and plan.guard is CrashProtection.RAISED_LIMIT
    warns_of_guard = plan.guard in _GUARDS and not is_guard_accepted
    has_risk = warns_of_guard or Note.UNTESTED_VERSION in plan.notes or Note.AT_LIMIT_ARCHIVED in plan.notes
    return plan.changes.order and not uses_redelivery and not has_risk


def describe_peek(plan: PeekPlan, facts: QueueProperties, queue: str) -> PeekDescription:
    values = {
        "queue": queue,
        "queue_type": facts.queue_type,
        "state": facts.state,
        "broker": _format_broker_version(facts),
        "expires": _format_duration(facts.expires_ms or 0),
        "count": f"{plan.messages:,}",
    }
    if plan.refusal is not None:
        title, detail = (text.format(**values) for text in _REFUSALS[plan.refusal])
        return PeekDescription(title, detail)
    if plan.method is PeekMethod.OFFSET:
        return PeekDescription("Peeking changes nothing.", f"{queue} is a stream, so reading does not remove messages.")
    if plan.may_archive_all or (needs_policy_consent(facts) and Note.UNTESTED_VERSION in plan.notes):
        return PeekDescription(
            f"Peeking moves messages that would exceed the delivery limit of {facts.delivery_limit} to the archive.",
            f"Warren has not been tested with {values['broker']}, so it assumes that a peek counts as a delivery. "
            f"Reading {queue} requires a temporary policy that raises the limit. Dead letters can arrive over the "
            "limit, so every message that is read may leave the queue. You can replay them from the archive.",
        )
    if needs_policy_consent(facts):
        return PeekDescription(
            f"Reading {queue} requires a temporary policy.",
            f"Its messages may be over the delivery limit of {facts.delivery_limit}. The policy raises that limit "
            "until all messages are back in the queue.",
        )
    title, details = (_describe_archiving if plan.method is PeekMethod.ARCHIVE else _describe_requeue)(
        plan, facts, queue
    )
    if plan.guard in _GUARDS:
        details.append(_GUARDS[plan.guard])
    details += [_NOTES[note].format(**values) for note in plan.notes]
    if facts.has_policy_failed:
        details.append("RabbitMQ did not apply Warren’s temporary policy. Check the policies that match the queue.")
    elif requires_raised_limit(facts) and not facts.may_write_policies:
        details.append("A policy would make peeking safe, but Warren can’t set one without the policymaker tag.")
    return PeekDescription(title, " ".join(details))


def describe_redelivery_cost(plan: PeekPlan, facts: QueueProperties) -> str:
    """Describe how an action affects the messages that it reads but doesn't remove. Return "" if it costs nothing."""
    if plan.returns_left is None:
        return ""
    if plan.method is PeekMethod.ARCHIVE or plan.may_archive_all:
        have = "may have" if facts.highest_count is None or facts.may_be_stale(facts.highest_count) else "have"
        return (
            f"The other messages in this queue {have} no redeliveries left. If Warren reads such a message during "
            "this action, the message moves to the archive."
        )
    left = f"{'' if plan.returns_known else 'at most '}{plan.returns_left:,} of {facts.delivery_limit:,} left"
    return (
        f"Each action uses up one redelivery of every message that Warren reads and leaves in the queue ({left}). "
        "A message with none left moves to the archive."
    )


def _describe_requeue(plan: PeekPlan, facts: QueueProperties, queue: str) -> tuple[str, list[str]]:
    title = "Peeking sets the “redelivered” flag and leaves the messages in the queue."
    if plan.changes.delivery_count and plan.returns_left is not None:
        remaining = _describe_remaining_redeliveries(plan.returns_left, plan.returns_known)
        title = f"Peeking sets the “redelivered” flag and counts toward the delivery limit. {remaining}"
    elif plan.changes.delivery_count:
        title = "Peeking sets the “redelivered” flag and raises the delivery count by one."
    if Note.DELAYED in plan.notes:
        title = "Peeking sets the “redelivered” flag, and the messages return to the queue after a delay."
    elif not plan.changes.order:
        title += " It may also change their order, because Warren can't read as far as an earlier read did."
    returned = "the message" if plan.messages == 1 else "the messages"
    order = " in the same order" if plan.changes.order and plan.messages != 1 else ""
    detail = (
        f"Warren reads {_format_message_count(plan, facts)} from {queue}, then returns {returned} to the queue{order}. "
        f"Consumers can't receive {returned} for up to {HELD_AT_MOST_S} seconds."
    )
    return title, [detail]


def _describe_archiving(plan: PeekPlan, facts: QueueProperties, queue: str) -> tuple[str, list[str]]:
    limited = (
        f"{queue} is a {facts.queue_type} queue on {_format_broker_version(facts)} with a delivery limit of "
        f"{facts.delivery_limit}."
    )
    archiving = (
        f"Archiving reads {_format_message_count(plan, facts)} in queue order, and stores each message before "
        "acknowledging it. "
        "The messages leave the queue, but none is lost: you can replay them from the archive."
    )
    is_count_known = facts.highest_count is not None and not facts.may_be_stale(facts.highest_count)
    certain = plan.archive_reason is not ArchiveReason.OVER_LIMIT or is_count_known
    title = f"Requeuing these messages {'would' if certain else 'could'} destroy them. Archive them to read them."
    why = _WHY[plan.archive_reason] if plan.archive_reason else ""
    return title, [limited, why, archiving]


def _format_message_count(plan: PeekPlan, facts: QueueProperties) -> str:
    if facts.ready is None or plan.messages < facts.ready:
        of = "" if facts.ready is None else f" of {facts.ready:,}"
        return f"{plan.messages:,}{of} messages" if plan.messages != 1 or of else "1 message"
    return f"all {plan.messages:,} messages" if plan.messages != 1 else "the only message"


def _describe_remaining_redeliveries(left: int, is_exact: bool) -> str:
    times = "one more time" if left == 1 else f"{left:,} more times"
    return f"Each message can be redelivered {'' if is_exact else 'at most '}{times}."


def _format_broker_version(facts: QueueProperties) -> str:
    return f"RabbitMQ {facts.version}" if facts.version else "an unknown broker version"


def _format_duration(ms: int) -> str:
    for unit, size in (("d", DAY_MS), ("h", HOUR_MS), ("min", 60_000), ("s", 1000)):
        if ms >= size and ms % size == 0:
            return f"{ms // size:,} {unit}"
    return f"{ms:,} ms"
