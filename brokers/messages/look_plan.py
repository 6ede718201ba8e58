"""How a queue's letters can be looked at without harm, decided before one is read. Pure.

AMQP can't list messages: whoever looks takes them and gives them back. A quorum queue counts some ways of giving back,
and drops or dead-letters a message over its delivery limit. What holds for each version was measured on 3.10.8, 4.0.5
and 4.3.6; for others the worse of their neighbours is assumed. `brokers.messages.look_words` has the sentences.

Letters are read by consumers, not by basic.get: a quorum queue mixes up the order of more than 32 letters that came
that way.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from enum import StrEnum
from typing import Any, Final

from brokers.rabbitmq.capabilities import release_of
from brokers.rabbitmq.policy import in_effect

# No letter is held for longer; seconds. RabbitMQ takes letters back after 30 minutes.
HELD_AT_MOST_S: Final = 60
# Letters that are read one at a time: each takes a channel of its own, and about 10 ms.
ONE_BY_ONE_AT_MOST: Final = 500
# The delivery limit of a quorum queue from 4.0 on, where none is set.
DEFAULT_LIMIT: Final = 20
_MEASURED: Final = frozenset({(3, 10), (4, 0), (4, 3)})
STOPPED_STATES: Final = frozenset({"down", "crashed", "stopped", "terminated", "minority", "recovering"})


class Method(StrEnum):
    """What is done with the letters."""

    RETURN = "return"  # hold them, then give them back in order
    OFFSET = "offset"  # read a stream: nothing changes
    TAKE = "take"  # store them in the inbox, then acknowledge them
    REFUSE = "refuse"


class GiveBack(StrEnum):
    """How letters go back so that their order is kept. Where several channels hold some, one after the other."""

    NACK = "nack"  # one basic.nack with `multiple` for a channel, then close it
    CLOSE = "close"  # close the channel: this version would put them elsewhere after a nack


class Guard(StrEnum):
    """What keeps letters from being destroyed where the process that holds them is killed."""

    NONE = "none"
    # The first letter is read alone, and with its count a plan is made again: none behind it was returned more often.
    HEAD_FIRST = "head_first"
    # Each letter comes on a channel of its own, and its count is looked at before the next is asked for.
    ONE_AT_A_TIME = "one_at_a_time"
    # A policy raises the delivery limit while letters are held: every letter can go back. See `safety_net`.
    RAISED_LIMIT = "raised_limit"
    # A policy dead-letters into a safety queue what would be destroyed. See `safety_net`.
    SAFETY_QUEUE = "safety_queue"


class Refusal(StrEnum):
    """Why a queue can't be looked at."""

    EXCLUSIVE_QUEUE = "exclusive_queue"
    EXCLUSIVE_CONSUMER = "exclusive_consumer"
    SINGLE_ACTIVE_CONSUMER = "single_active_consumer"
    NOT_RUNNING = "not_running"
    QUEUE_TYPE = "queue_type"


class WhyTaken(StrEnum):
    """Why letters are taken rather than returned."""

    OVER_LIMIT = "over_limit"  # some may have arrived over the limit
    NO_RETURNS_LEFT = "no_returns_left"
    FIRST_RETURN = "first_return"  # a limit below zero, before 4.0


class Note(StrEnum):
    """What a person should know besides."""

    UNTESTED_VERSION = "untested_version"
    CONSUMERS = "consumers"
    EXPIRES = "expires"
    DELAYED = "delayed"  # returned letters come back only after a while
    AT_LIMIT_TAKEN = "at_limit_taken"  # a letter that turns out to be at its limit is taken
    FEWER = "fewer"  # fewer letters than asked for


@dataclass(frozen=True, slots=True)
class FeedingQueue:
    """A queue whose letters arrive in the one to look at. `delivery_limit` as in `QueueFacts`."""

    queue_type: str
    delivery_limit: int | None = None


@dataclass(frozen=True, slots=True)
class QueueFacts:
    """All that the plan depends on.

    `version`: RabbitMQ's, "" where unknown.
    `delivery_limit`: as `delivery_limit()` returns it, None for no limit.
    `limit_fixed`: an argument or an operator policy sets it, so that no policy can raise it.
    `sources`: None where they are unknown, empty where no letters arrive from other queues.
    `highest_count`: the highest x-delivery-count that a letter there has, None where unknown. Up to 4.0 it is the first
    letter's; on 4.3 any letter can have it.
    `expires_ms`: the queue's time to live of messages.
    `delayed_retry`: the queue's delayed-retry-type.
    `dead_letter_argument`: the queue has the argument x-dead-letter-exchange, which hides a policy's.
    `may_raise_limit`: a policy may raise the limit for the time of the look.
    """

    version: str
    queue_type: str
    wanted: int
    ready: int | None = None
    delivery_limit: int | None = None
    limit_fixed: bool = False
    sources: tuple[FeedingQueue, ...] | None = None
    highest_count: int | None = None
    consumers: int = 0
    exclusive_queue: bool = False
    exclusive_consumer: bool = False
    single_active_consumer: bool = False
    state: str = ""
    expires_ms: int | None = None
    delayed_retry: str = ""
    dead_letter_argument: bool = False
    may_write_policies: bool = False
    may_raise_limit: bool = False

    @property
    def strands_on_cancel(self) -> bool:
        """Whether messages held by a cancelled consumer stay unacknowledged when that consumer's node dies."""
        return self.queue_type == "quorum" and not self.single_active_consumer

    @property
    def is_stopped(self) -> bool:
        """Whether the queue is down or still starting."""
        return self.state in STOPPED_STATES


@dataclass(frozen=True, slots=True)
class Changes:
    """What a look leaves behind. `delivery_count`: by how much it rises; `order`: whether it stays."""

    redelivered: bool = False
    delivery_count: int = 0
    order: bool = True
    leave_queue: bool = False


@dataclass(frozen=True, slots=True)
class WayToLook:
    """How to look. `letters`: how many will be read at most. `returns_left`: how often letters can still go back, None
    for any number of times; `returns_known` is False where it may be fewer."""

    method: Method
    letters: int = 0
    give_back: GiveBack = GiveBack.NACK
    guard: Guard = Guard.NONE
    changes: Changes = Changes()
    returns_left: int | None = None
    returns_known: bool = True
    why_taken: WhyTaken | None = None
    refusal: Refusal | None = None
    notes: tuple[Note, ...] = ()


def plan(facts: QueueFacts) -> WayToLook:
    """Return how to look at the queue's letters, and what that changes."""
    refusal = _refusal(facts)
    if refusal is not None:
        return WayToLook(Method.REFUSE, refusal=refusal)
    letters = facts.wanted if facts.ready is None else min(facts.wanted, facts.ready)
    if facts.queue_type == "stream":
        return WayToLook(Method.OFFSET, facts.wanted)
    notes = _notes(facts)
    if not _counts(facts.version, facts.queue_type, facts.delivery_limit):
        return WayToLook(Method.RETURN, letters, changes=Changes(redelivered=True), notes=notes)
    return _quorum(facts, letters, notes)


def delivery_limit(version: str, arguments: Mapping[str, Any], policy: Mapping[str, Any]) -> int | None:
    """Return the delivery limit that a quorum queue has in effect, None for no limit.

    `policy`: what its policies define together. The result can be negative before 4.0: there the first return destroys.
    """
    limit = in_effect("delivery-limit", arguments, policy, "quorum", version)
    release = release_of(version)
    if not isinstance(limit, int) or isinstance(limit, bool):
        return None if release and release < (4, 0) else DEFAULT_LIMIT
    return None if limit < 0 and release >= (4, 0) else limit


def may_return(
    version: str, queue_type: str, limit: int | None, delivery_count: int | None, by: GiveBack = GiveBack.NACK
) -> bool:
    """Tell whether a letter survives being returned. `delivery_count`: its x-delivery-count, None where it has none.

    A process that is killed returns what it holds as `GiveBack.CLOSE` does.
    """
    if limit is None or not _counts(version, queue_type, limit):
        return True
    free = by is GiveBack.NACK and release_of(version) == (4, 3)
    return (delivery_count or 0) + (0 if free else 1) <= limit


def _counts(version: str, queue_type: str, limit: int | None) -> bool:
    """Tell whether a queue counts returns. LavinMQ, whose versions are lower than RabbitMQ's, limits them anywhere."""
    return queue_type == "quorum" or (queue_type == "classic" and limit is not None and release_of(version) < (3, 8))


def _refusal(facts: QueueFacts) -> Refusal | None:
    if facts.queue_type not in ("classic", "quorum", "stream"):
        return Refusal.QUEUE_TYPE
    if facts.is_stopped:
        return Refusal.NOT_RUNNING
    if facts.exclusive_queue:
        return Refusal.EXCLUSIVE_QUEUE
    if facts.queue_type == "stream":
        return None
    if facts.exclusive_consumer:
        return Refusal.EXCLUSIVE_CONSUMER
    if facts.single_active_consumer and facts.consumers:
        return Refusal.SINGLE_ACTIVE_CONSUMER
    return None


def _notes(facts: QueueFacts) -> tuple[Note, ...]:
    applies = {Note.CONSUMERS: facts.consumers, Note.EXPIRES: facts.expires_ms is not None}
    return tuple(note for note in applies if applies[note])


def _quorum(facts: QueueFacts, letters: int, notes: tuple[Note, ...]) -> WayToLook:
    release = release_of(facts.version)
    limit = facts.delivery_limit
    if release not in _MEASURED:
        notes = (Note.UNTESTED_VERSION, *notes)
    nack_counts = release != (4, 3)
    # Before 4.3 a nack puts letters at the tail of a queue without a limit, and on 3.x it mixes up many letters.
    # On 4.0 both ways count as a return, and closing needs no basic.cancel first: see `QueueFacts.strands_on_cancel`.
    close = release <= (4, 0) or (release < (4, 3) and limit is None)
    give_back = GiveBack.CLOSE if close else GiveBack.NACK
    changes = Changes(redelivered=True, delivery_count=1 if nack_counts else 0)
    if facts.delayed_retry in ("all", "returned") and not close:
        notes = (*notes, Note.DELAYED)
        changes = Changes(redelivered=True, delivery_count=changes.delivery_count, order=False)
    if limit is None:
        return WayToLook(Method.RETURN, letters, give_back, changes=changes, notes=notes)
    returns_left = max(0, limit - (facts.highest_count or 0)) if nack_counts else None
    why = _why_taken(facts, limit)
    guard = _guard(facts, limit, taking=why is not None)
    if why is not None and guard is not Guard.RAISED_LIMIT:
        taken = Changes(leave_queue=True)
        return WayToLook(Method.TAKE, letters, guard=guard, changes=taken, returns_left=0, why_taken=why, notes=notes)
    if guard is Guard.ONE_AT_A_TIME and letters > ONE_BY_ONE_AT_MOST:
        letters, notes = ONE_BY_ONE_AT_MOST, (*notes, Note.FEWER)
    if guard not in (Guard.NONE, Guard.RAISED_LIMIT):
        notes = (*notes, Note.AT_LIMIT_TAKEN)
    is_exact = facts.highest_count is not None or not nack_counts
    return WayToLook(Method.RETURN, letters, give_back, guard, changes, returns_left, is_exact, notes=notes)


def _why_taken(facts: QueueFacts, limit: int) -> WhyTaken | None:
    release = release_of(facts.version)
    if limit < 0:
        return WhyTaken.FIRST_RETURN
    if facts.highest_count is not None:
        if may_return(facts.version, facts.queue_type, limit, facts.highest_count):
            return None
        return WhyTaken.OVER_LIMIT if facts.highest_count > limit else WhyTaken.NO_RETURNS_LEFT
    return WhyTaken.OVER_LIMIT if _keeps_counts(release) and _arrive_over(facts.sources, limit) else None


def _arrive_over(sources: tuple[FeedingQueue, ...] | None, limit: int) -> bool:
    """Tell whether letters that died by a delivery limit may arrive with a count over this one."""
    if sources is None:
        return True
    return any(
        source.queue_type == "quorum" and source.delivery_limit is not None and source.delivery_limit + 1 > limit
        for source in sources
    )


def _keeps_counts(release: tuple[int, ...]) -> bool:
    """Tell whether letters may keep their delivery count when they are dead-lettered: so it is on 4.3."""
    return not release or release > (4, 0)


def _guard(facts: QueueFacts, limit: int, *, taking: bool) -> Guard:
    release = release_of(facts.version)
    count = facts.highest_count
    if count is not None and may_return(facts.version, facts.queue_type, limit, count, GiveBack.CLOSE):
        return Guard.NONE
    if not _keeps_counts(release) and not taking:
        return Guard.HEAD_FIRST
    if facts.may_write_policies and facts.may_raise_limit and not facts.limit_fixed and release == (4, 3):
        return Guard.RAISED_LIMIT
    if facts.may_write_policies and not facts.dead_letter_argument:
        return Guard.SAFETY_QUEUE
    return Guard.ONE_AT_A_TIME
