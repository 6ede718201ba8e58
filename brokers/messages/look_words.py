"""Describes what a peek will do, for the Messages tab and the list of dead-letter queues. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from brokers.messages.look_plan import HELD_AT_MOST_S, Guard, Method, Note, QueueFacts, Refusal, WayToLook, WhyTaken


@dataclass(frozen=True, slots=True)
class Words:
    """`title` says in one sentence what will happen, `detail` why and how, `label` the same in a few words."""

    title: str
    detail: str
    label: str


SAFE: Final = "Safe to peek"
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
        "The queue has consumers. They can't receive the messages that Warren is reading, and may receive "
        "newer ones first."
    ),
    Note.EXPIRES: "Messages in this queue expire after {expires}, even while Warren is reading them.",
    Note.DELAYED: "The queue uses delayed retry, so requeued messages come back after a delay, behind other messages.",
    Note.AT_LIMIT_TAKEN: "Any message found to be at its delivery limit is archived instead of requeued.",
    Note.FEWER: "This method reads at most {count} messages.",
}
_WHY: Final = {
    WhyTaken.OVER_LIMIT: (
        "Messages can arrive with a delivery count above the limit. Once read, such messages can't be requeued."
    ),
    WhyTaken.NO_RETURNS_LEFT: "Its messages have been requeued so often that one more requeue would destroy them.",
    WhyTaken.FIRST_RETURN: "Before RabbitMQ 4.0, a negative limit destroys a message the first time it is requeued.",
}
_GUARDS: Final = {
    Guard.ONE_AT_A_TIME: "Messages are read one at a time, so a crash can't destroy more than one.",
    Guard.RAISED_LIMIT: "A temporary policy raises the delivery limit until all messages are requeued.",
    Guard.SAFETY_QUEUE: "A temporary policy routes any message that RabbitMQ would drop to a safety queue.",
}


def is_harmless(plan: WayToLook) -> bool:
    """Return whether a peek needs no warning: it can't use up, reorder or archive messages, and sets no policy."""
    if plan.method is not Method.RETURN:
        return plan.method is Method.OFFSET
    uses_redelivery = plan.changes.delivery_count and plan.returns_left is not None
    has_risk = plan.guard in _GUARDS or Note.UNTESTED_VERSION in plan.notes or Note.AT_LIMIT_TAKEN in plan.notes
    return plan.changes.order and not uses_redelivery and not has_risk


def words(plan: WayToLook, facts: QueueFacts, queue: str) -> Words:
    """Describe what peeking at `queue` will do."""
    values = {
        "queue": queue,
        "queue_type": facts.queue_type,
        "state": facts.state,
        "broker": _broker(facts),
        "expires": _duration(facts.expires_ms or 0),
        "count": f"{plan.letters:,}",
    }
    if plan.refusal is not None:
        title, detail = (text.format(**values) for text in _REFUSALS[plan.refusal])
        return Words(title, detail, "Can't peek")
    if plan.method is Method.OFFSET:
        return Words("Peeking changes nothing.", f"{queue} is a stream, so reading does not remove messages.", SAFE)
    title, details, label = (_take if plan.method is Method.TAKE else _return)(plan, facts, queue)
    if plan.guard in _GUARDS:
        details.append(_GUARDS[plan.guard])
    details += [_NOTES[note].format(**values) for note in plan.notes]
    return Words(title, " ".join(details), label)


def _return(plan: WayToLook, facts: QueueFacts, queue: str) -> tuple[str, list[str], str]:
    title = "Peeking sets the “redelivered” flag and leaves the messages in the queue."
    label = SAFE
    if plan.changes.delivery_count and plan.returns_left is not None:
        title = f"Peeking sets the “redelivered” flag and uses {_one_of(plan.returns_left, plan.returns_known)}."
        label = f"{plan.returns_left:,} peek{'' if plan.returns_left == 1 else 's'} left"
    elif plan.changes.delivery_count:
        title = "Peeking sets the “redelivered” flag and raises the delivery count by one."
    if not plan.changes.order:
        title = "Peeking sets the “redelivered” flag, and the messages are requeued with a delay."
    if Note.UNTESTED_VERSION in plan.notes:
        label = f"Untested on {_release(facts)}"
    letters, order = _letters(plan, facts), " in order" if plan.changes.order else ""
    detail = (
        f"Warren reads {letters} from {queue} and requeues them{order}. "
        f"The messages stay unacked for up to {HELD_AT_MOST_S} seconds."
    )
    return title, [detail], label


def _take(plan: WayToLook, facts: QueueFacts, queue: str) -> tuple[str, list[str], str]:
    limited = (
        f"{queue} is a {facts.queue_type} queue on {_broker(facts)} with a delivery limit of {facts.delivery_limit}."
    )
    taking = (
        f"Archiving reads {_letters(plan, facts)} in queue order, and stores each message before acknowledging it. "
        "The messages leave the queue, but none is lost: you can replay them from the archive."
    )
    certain = plan.why_taken is not WhyTaken.OVER_LIMIT or facts.highest_count is not None
    title = f"Requeuing these messages {'would' if certain else 'could'} destroy them. Archive them to read them."
    why = _WHY[plan.why_taken] if plan.why_taken else ""
    return title, [limited, why, taking], "Peek would destroy" if certain else "Peek could destroy"


def _letters(plan: WayToLook, facts: QueueFacts) -> str:
    if facts.ready is None or plan.letters < facts.ready:
        of = "" if facts.ready is None else f" of {facts.ready:,}"
        return f"{plan.letters:,}{of} messages" if plan.letters != 1 or of else "1 message"
    return f"all {plan.letters:,} messages" if plan.letters != 1 else "the only message"


def _one_of(left: int, is_exact: bool) -> str:
    if left == 1 and is_exact:
        return "the last redelivery that each message has left"
    return (
        f"one of the {left:,} redeliveries that each message has left"
        if is_exact
        else f"one of at most {left:,} redeliveries that each message has left"
    )


def _broker(facts: QueueFacts) -> str:
    return f"RabbitMQ {facts.version}" if facts.version else "an unknown broker version"


def _release(facts: QueueFacts) -> str:
    return ".".join(facts.version.split(".")[:2]) or "this version"


def _duration(ms: int) -> str:
    for unit, size in (("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000)):
        if ms >= size and ms % size == 0:
            return f"{ms // size:,} {unit}"
    return f"{ms:,} ms"
