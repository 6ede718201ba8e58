"""What a look will do, in sentences: before the button, and in a cell of the list of dead-letter queues. Pure."""

from __future__ import annotations

from dataclasses import astuple, dataclass
from typing import Final

from brokers.messages.look_plan import HELD_AT_MOST_S, Guard, Method, Note, QueueFacts, Refusal, WayToLook, WhyTaken


@dataclass(frozen=True, slots=True)
class Words:
    """`title` says in one sentence what will happen, `detail` why and how, `label` the same in a few words."""

    title: str
    detail: str
    label: str


_QUEUE: Final = "\0"
_REFUSALS: Final = {
    Refusal.EXCLUSIVE_QUEUE: (
        "{queue} belongs to one connection.",
        "RabbitMQ lets no other connection read an exclusive queue.",
    ),
    Refusal.EXCLUSIVE_CONSUMER: (
        "{queue} has an exclusive consumer.",
        "It would miss the letters that Warren holds, and get them in another order. Stop it, then look again.",
    ),
    Refusal.SINGLE_ACTIVE_CONSUMER: (
        "{queue} has a single active consumer.",
        "Nobody else gets letters until it stops. Stop the queue's consumers, then look again.",
    ),
    Refusal.NOT_RUNNING: (
        "{queue} is not running.",
        "RabbitMQ reports its state as {state}. Start the nodes that have it, then look again.",
    ),
    Refusal.QUEUE_TYPE: (
        "Warren can't read {queue}.",
        "It reads classic queues, quorum queues and streams; the type of this one is {queue_type}.",
    ),
}
_NOTES: Final = {
    Note.UNTESTED_VERSION: "Warren was not tested with {broker} and assumes the worst of the versions beside it.",
    Note.CONSUMERS: "The queue has consumers: they don't get the letters that are held, and may get others first.",
    Note.EXPIRES: "Letters expire in this queue after {expires}, also while they are held.",
    Note.DELAYED: "The queue has a delayed retry: letters come back to it after a while, behind others.",
    Note.AT_LIMIT_TAKEN: "A letter that turns out to be at its delivery limit goes to the inbox instead.",
    Note.FEWER: "At most {letters} are read in that way.",
}
_WHY: Final = {
    WhyTaken.OVER_LIMIT: "Letters can arrive there with a delivery count over the limit, and can't go back once read.",
    WhyTaken.NO_RETURNS_LEFT: "Letters there were returned so often that the next return would destroy them.",
    WhyTaken.FIRST_RETURN: "Before RabbitMQ 4.0 a limit below zero destroys a letter the first time it is returned.",
}
_GUARDS: Final = {
    Guard.ONE_AT_A_TIME: "Letters are read one at a time, so that a crash can't destroy several.",
    Guard.RAISED_LIMIT: "A policy raises the delivery limit until all letters are back.",
    Guard.SAFETY_QUEUE: "Meanwhile a policy sends letters that RabbitMQ would drop to a safety queue.",
}


def words(plan: WayToLook, facts: QueueFacts, queue: str, *, letters: bool = True) -> Words:
    """Return what the plan does, for the person who is about to look at `queue`.

    `letters`: call its messages *letters*, since it is a dead-letter queue.
    """
    if letters:
        return _words(plan, facts, queue)
    # The queue's name may have the word in it.
    texts = astuple(_words(plan, facts, _QUEUE))
    return Words(*(_of_messages(text).replace(_QUEUE, queue) for text in texts))


def _of_messages(text: str) -> str:
    return text.replace("letter", "message").replace("Letter", "Message")


def _words(plan: WayToLook, facts: QueueFacts, queue: str) -> Words:
    values = {
        "queue": queue,
        "queue_type": facts.queue_type,
        "state": facts.state,
        "broker": _broker(facts),
        "expires": _duration(facts.expires_ms or 0),
        "letters": f"{plan.letters:,}",
    }
    if plan.refusal is not None:
        title, detail = (text.format(**values) for text in _REFUSALS[plan.refusal])
        return Words(title, detail, "Can't be read")
    if plan.method is Method.OFFSET:
        return Words("Looking changes nothing.", f"{queue} is a stream: reading takes nothing out of it.", "Safe")
    title, details, label = (_take if plan.method is Method.TAKE else _return)(plan, facts, queue)
    if plan.guard in _GUARDS:
        details.append(_GUARDS[plan.guard])
    details += [_NOTES[note].format(**values) for note in plan.notes]
    return Words(title, " ".join(details), label)


def _return(plan: WayToLook, facts: QueueFacts, queue: str) -> tuple[str, list[str], str]:
    title = "Viewing sets the “redelivered” flag. Nothing else changes."
    label = "Safe"
    if plan.changes.delivery_count and plan.returns_left is not None:
        title = f"Viewing sets the “redelivered” flag and uses {_one_of(plan.returns_left, plan.returns_known)}."
        label = f"{plan.returns_left:,} look{'' if plan.returns_left == 1 else 's'} left"
    elif plan.changes.delivery_count:
        title = "Viewing sets the “redelivered” flag and raises the delivery count by one."
    if not plan.changes.order:
        title = "Viewing sets the “redelivered” flag, and the letters come back with a delay."
    if Note.UNTESTED_VERSION in plan.notes:
        label = f"Not proven on {_release(facts)}"
    letters, order = _letters(plan, facts), " in order" if plan.changes.order else ""
    detail = f"Warren reads {letters} from {queue}, holds them for at most {HELD_AT_MOST_S} s and returns them{order}."
    return title, [detail], label


def _take(plan: WayToLook, facts: QueueFacts, queue: str) -> tuple[str, list[str], str]:
    limited = (
        f"{queue} is a {facts.queue_type} queue on {_broker(facts)} with a delivery limit of {facts.delivery_limit}."
    )
    taking = (
        f"Taking reads {_letters(plan, facts)} in the order of the queue, stores each in the inbox, and only then "
        "acknowledges it. They leave the queue; nothing is lost, and each can be replayed from the inbox."
    )
    certain = plan.why_taken is not WhyTaken.OVER_LIMIT or facts.highest_count is not None
    title = f"Returning these letters {'would' if certain else 'could'} destroy them, so Warren takes them instead."
    why = _WHY[plan.why_taken] if plan.why_taken else ""
    return title, [limited, why, taking], "Would destroy" if certain else "Could destroy"


def _letters(plan: WayToLook, facts: QueueFacts) -> str:
    if facts.ready is None or plan.letters < facts.ready:
        of = "" if facts.ready is None else f" of {facts.ready:,}"
        return f"{plan.letters:,}{of} letters" if plan.letters != 1 or of else "1 letter"
    return f"all {plan.letters:,} letters" if plan.letters != 1 else "the only letter"


def _one_of(left: int, is_exact: bool) -> str:
    if left == 1 and is_exact:
        return "the last return they have"
    return f"one of the {left:,} returns they have" if is_exact else f"one of at most {left:,} returns they have"


def _broker(facts: QueueFacts) -> str:
    return f"RabbitMQ {facts.version}" if facts.version else "a broker of unknown version"


def _release(facts: QueueFacts) -> str:
    return ".".join(facts.version.split(".")[:2]) or "this version"


def _duration(ms: int) -> str:
    for unit, size in (("d", 86_400_000), ("h", 3_600_000), ("min", 60_000), ("s", 1000)):
        if ms >= size and ms % size == 0:
            return f"{ms // size:,} {unit}"
    return f"{ms:,} ms"
