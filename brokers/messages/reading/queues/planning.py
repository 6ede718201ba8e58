"""Decides how to peek at a queue safely, before any message is read.

AMQP can't list messages, so a peek consumes and requeues them. In a quorum queue, requeuing can push a message over its
delivery limit, and the broker then drops or dead-letters it. A peek uses a consumer instead of basic.get, because
fetching more than 32 messages with basic.get reorders a quorum queue.

`requeue_rules` has the differences between RabbitMQ versions.
"""

from collections.abc import Mapping
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any, Final

from brokers.messages.reading.queues.requeue_rules import DeadLetteredCount, get_requeue_rules
from brokers.rabbitmq.policies.derived import DELIVERY_LIMIT, UNREACHABLE_LIMIT, is_delivery_limit_disabled
from brokers.rabbitmq.policies.policy import get_effective_value, merge_policy_definitions
from brokers.rabbitmq.versions import parse_major_minor_version

# The longest that a message is held. RabbitMQ's own acknowledgment timeout is 30 minutes.
HELD_AT_MOST_S: Final = 60
# The limit for one-at-a-time reads. Each takes about 10 ms.
ONE_BY_ONE_AT_MOST: Final = 500
# The default delivery limit of quorum queues since RabbitMQ 4.0.
DEFAULT_LIMIT: Final = 20
STOPPED_STATES: Final = frozenset({"down", "crashed", "stopped", "terminated", "minority", "recovering"})


class PeekMethod(StrEnum):
    """How a queue's messages are read."""

    RETURN = "return"  # hold them unacknowledged, then requeue them in order
    OFFSET = "offset"  # read a stream, which has no side effects
    ARCHIVE = "take"  # archive them, then acknowledge them
    REFUSE = "refuse"


class RequeueMethod(StrEnum):
    """How messages are requeued after a peek. The method is chosen to preserve their order."""

    NACK = "nack"  # one basic.nack with `multiple` per channel, then close it
    CLOSE = "close"  # close the channel, which keeps the order on every version


class CrashProtection(StrEnum):
    """How a peek prevents message loss if Warren crashes while the messages are unacknowledged."""

    NONE = "none"
    # Read the first message alone and replan with its delivery count. No later message has a higher count, unless
    # another client has requeued only some of them.
    HEAD_FIRST = "head_first"
    # Check each message's delivery count before requesting the next.
    ONE_AT_A_TIME = "one_at_a_time"
    # A temporary policy raises the delivery limit, so every message can be requeued. See `safety_net`.
    RAISED_LIMIT = "raised_limit"
    # A temporary policy dead-letters messages that would be dropped into a safety queue. See `safety_net`.
    SAFETY_QUEUE = "safety_queue"


class Refusal(StrEnum):
    """The reason a queue can't be peeked at."""

    EXCLUSIVE_QUEUE = "exclusive_queue"
    EXCLUSIVE_CONSUMER = "exclusive_consumer"
    SINGLE_ACTIVE_CONSUMER = "single_active_consumer"
    AUTO_DELETE = "auto_delete"
    NOT_RUNNING = "not_running"
    QUEUE_TYPE = "queue_type"


class ArchiveReason(StrEnum):
    """The reason messages must be archived instead of requeued."""

    OVER_LIMIT = "over_limit"  # some may have arrived over the limit
    NO_RETURNS_LEFT = "no_returns_left"
    FIRST_RETURN = "first_return"  # a negative limit, before RabbitMQ 4.0


class Note(StrEnum):
    """A caveat to show the user before a peek."""

    UNTESTED_VERSION = "untested_version"
    CONSUMERS = "consumers"
    EXPIRES = "expires"
    DELAYED = "delayed"  # requeued messages become ready only after a delay
    AT_LIMIT_ARCHIVED = "at_limit_taken"  # a message found at its delivery limit is archived
    FEWER = "fewer"  # fewer messages are read than requested


@dataclass(frozen=True, slots=True)
class DeadLetterSourceQueue:
    """A queue that dead-letters into the queue being peeked at."""

    queue_type: str
    delivery_limit: int | None = None


@dataclass(frozen=True, slots=True)
class QueueProperties:
    """The properties of a queue that determine how its messages can be read safely."""

    # The RabbitMQ version, or empty if unknown.
    version: str
    queue_type: str
    wanted: int
    ready: int | None = None
    # The effective limit, or None if the queue has none.
    delivery_limit: int | None = None
    # A queue argument or operator policy sets that limit, so that a regular policy can't raise it, or an application
    # may depend on the exact value.
    limit_fixed: bool = False
    # The queues that dead-letter into this one, or None if they are unknown.
    sources: tuple[DeadLetterSourceQueue, ...] | None = None
    # The highest x-delivery-count, or None if unknown. Before RabbitMQ 4.3, the first message stands for all.
    highest_count: int | None = None
    consumers: int = 0
    exclusive_queue: bool = False
    exclusive_consumer: bool = False
    single_active_consumer: bool = False
    state: str = ""
    # The queue's message TTL.
    expires_ms: int | None = None
    delayed_retry: str = ""
    # The queue was declared with x-dead-letter-exchange, which a policy can't override.
    dead_letter_argument: bool = False
    may_write_policies: bool = False
    # Warren is allowed to raise the limit temporarily.
    may_raise_limit: bool = False
    auto_delete: bool = False
    # The queue's policy sets a dead-letter exchange.
    dead_letter_policy: bool = False
    # The queue is near a length limit at which it dead-letters messages.
    may_overflow: bool = False
    has_dead_letter_name: bool = False
    # RabbitMQ refused or ignored the temporary policy for this read.
    has_policy_failed: bool = False

    @property
    def may_redirect_dead_letters(self) -> bool:
        """Whether a safety queue can replace the dead-letter route without diverting an application's messages.

        A catch-all policy also gives dead-letter queues a route, which is unused without consumers, a TTL or overflow.
        Any other queue may be a delay queue, whose messages have their own TTL.
        """
        may_expire = self.expires_ms is not None or (self.sources == () and not self.has_dead_letter_name)
        is_route_used = bool(self.consumers) or may_expire or self.may_overflow
        return not self.dead_letter_argument and not (self.dead_letter_policy and is_route_used)

    @property
    def is_unsafe_to_cancel_consumer(self) -> bool:
        """Whether it is unsafe to cancel a consumer that still has unacked messages.

        Most quorum queues don't requeue a canceled consumer's messages if the node it is connected to dies.
        """
        return self.queue_type == "quorum" and not self.single_active_consumer

    def may_be_stale(self, delivery_count: int | None) -> bool:
        """Return whether a delivery count above the limit may be left over from the message's source queue.

        Such a message survives a requeue. It looks the same as one whose queue's limit was lowered, which doesn't, so
        requeue it only with a safety queue.
        """
        is_over = self.delivery_limit is not None and 0 < self.delivery_limit < (delivery_count or 0)
        return is_over and get_requeue_rules(self.version).dead_lettered_count is DeadLetteredCount.STALE

    @property
    def is_stopped(self) -> bool:
        """Whether the queue is down or still starting."""
        return self.state in STOPPED_STATES


@dataclass(frozen=True, slots=True)
class PeekSideEffects:
    redelivered: bool = False
    # By how much each message's delivery count rises.
    delivery_count: int = 0
    # Whether the messages stay in their original order.
    order: bool = True


@dataclass(frozen=True, slots=True)
class PeekPlan:
    """How to peek at a queue, and how many messages to read."""

    method: PeekMethod
    messages: int = 0
    give_back: RequeueMethod = RequeueMethod.NACK
    guard: CrashProtection = CrashProtection.NONE
    changes: PeekSideEffects = PeekSideEffects()
    # How many more times the messages can be requeued within the delivery limit, or None if there is no limit.
    returns_left: int | None = None
    # If this is false, the real number may be lower.
    returns_known: bool = True
    archive_reason: ArchiveReason | None = None
    refusal: Refusal | None = None
    notes: tuple[Note, ...] = ()

    @property
    def may_archive_all(self) -> bool:
        """Whether requeuing may count under the raised limit, so that messages over the restored one are archived."""
        return self.guard is CrashProtection.RAISED_LIMIT and self.changes.delivery_count > 0


def build_peek_plan(facts: QueueProperties) -> PeekPlan:
    """Decide how to peek at a queue, and predict the side effects."""
    refusal = _find_refusal_reason(facts)
    if refusal is not None:
        return PeekPlan(PeekMethod.REFUSE, refusal=refusal)
    messages = facts.wanted if facts.ready is None else min(facts.wanted, facts.ready)
    if facts.queue_type == "stream":
        return PeekPlan(PeekMethod.OFFSET, facts.wanted)
    notes = _collect_warnings(facts)
    if not _tracks_delivery_count(facts.version, facts.queue_type, facts.delivery_limit):
        return PeekPlan(PeekMethod.RETURN, messages, changes=PeekSideEffects(redelivered=True), notes=notes)
    return _plan_quorum_peek(facts, messages, notes)


def requires_raised_limit(facts: QueueProperties) -> bool:
    """Return whether the messages can be requeued only while a policy raises the delivery limit."""
    with_policy = build_peek_plan(replace(facts, may_write_policies=True, may_raise_limit=True))
    without = build_peek_plan(replace(facts, may_raise_limit=False))
    return with_policy.guard is CrashProtection.RAISED_LIMIT and without.method is PeekMethod.ARCHIVE


def needs_policy_consent(facts: QueueProperties) -> bool:
    """Return whether a peek is refused only because the caller didn't allow a temporary policy."""
    return facts.may_write_policies and not facts.may_raise_limit and requires_raised_limit(facts)


def can_policy_raise_limit(version: str, arguments: Mapping[str, Any], operator_policy: Mapping[str, Any]) -> bool:
    """Return whether a policy can raise a quorum queue's delivery limit, despite its arguments and operator policy."""
    merged = merge_policy_definitions({DELIVERY_LIMIT: UNREACHABLE_LIMIT}, operator_policy)
    return compute_delivery_limit(version, arguments, merged) is None


def compute_delivery_limit(version: str, arguments: Mapping[str, Any], policy: Mapping[str, Any]) -> int | None:
    """Return a quorum queue's effective delivery limit, or None if it has none.

    `policy` holds the merged settings of the queue's policy and operator policy. Before RabbitMQ 4.0, a negative limit
    doesn't mean "unlimited", so it is returned as is. With such a limit, a message is lost the first time it is
    requeued.
    """
    limit = get_effective_value("delivery-limit", arguments, policy, "quorum", version)
    release = parse_major_minor_version(version)
    if not isinstance(limit, int) or isinstance(limit, bool):
        return None if release and release < (4, 0) else DEFAULT_LIMIT
    if limit >= UNREACHABLE_LIMIT:
        return None
    return None if limit < 0 and release >= (4, 0) else limit


def can_requeue_safely(
    version: str, queue_type: str, limit: int | None, delivery_count: int | None, by: RequeueMethod = RequeueMethod.NACK
) -> bool:
    """Return whether a message can be requeued without exceeding the queue's delivery limit.

    `by` is the requeue method. To check whether the message would survive a crash, pass `RequeueMethod.CLOSE`.
    """
    if limit is None or not _tracks_delivery_count(version, queue_type, limit):
        return True
    free = by is RequeueMethod.NACK and get_requeue_rules(version).is_nack_free
    return (delivery_count or 0) + (0 if free else 1) <= limit


def _tracks_delivery_count(version: str, queue_type: str, limit: int | None) -> bool:
    """Return whether a queue counts how often each message is requeued.

    Quorum queues always do. Classic queues do only on LavinMQ, and only if they have a delivery limit. LavinMQ is
    recognized by a version number below 3.8.
    """
    return queue_type == "quorum" or (
        queue_type == "classic" and limit is not None and parse_major_minor_version(version) < (3, 8)
    )


def _find_refusal_reason(facts: QueueProperties) -> Refusal | None:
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
    return Refusal.AUTO_DELETE if facts.auto_delete and not facts.consumers else None


def _collect_warnings(facts: QueueProperties) -> tuple[Note, ...]:
    applies = {Note.CONSUMERS: facts.consumers, Note.EXPIRES: facts.expires_ms is not None}
    return tuple(note for note in applies if applies[note])


def _plan_quorum_peek(facts: QueueProperties, messages: int, notes: tuple[Note, ...]) -> PeekPlan:
    rules = get_requeue_rules(facts.version)
    limit = facts.delivery_limit
    if not rules.is_measured:
        notes = (Note.UNTESTED_VERSION, *notes)
    nack_counts = not rules.is_nack_free
    # A nack that counts has no advantage: it can reorder messages, and needs a basic.cancel first (see
    # `QueueProperties.is_unsafe_to_cancel_consumer`). On newer, unmeasured versions, it is probably still free.
    close = parse_major_minor_version(facts.version) < (4, 3)
    give_back = RequeueMethod.CLOSE if close else RequeueMethod.NACK
    changes = PeekSideEffects(redelivered=True, delivery_count=1 if nack_counts else 0)
    if facts.delayed_retry in ("all", "returned") and not close:
        notes = (*notes, Note.DELAYED)
        changes = PeekSideEffects(redelivered=True, delivery_count=changes.delivery_count, order=False)
    if limit is None:
        return PeekPlan(PeekMethod.RETURN, messages, give_back, changes=changes, notes=notes)
    returns_left = max(0, limit - (facts.highest_count or 0)) if nack_counts else None
    why = _find_reason_to_archive(facts, limit)
    guard = _choose_crash_protection(facts, limit, archiving=why is not None)
    if guard is CrashProtection.SAFETY_QUEUE and facts.may_be_stale(facts.highest_count):
        return PeekPlan(PeekMethod.RETURN, messages, give_back, guard, changes, limit, returns_known=False, notes=notes)
    if why is not None and guard is not CrashProtection.RAISED_LIMIT:
        return PeekPlan(PeekMethod.ARCHIVE, messages, guard=guard, returns_left=0, archive_reason=why, notes=notes)
    if guard is CrashProtection.ONE_AT_A_TIME and messages > ONE_BY_ONE_AT_MOST:
        messages, notes = ONE_BY_ONE_AT_MOST, (*notes, Note.FEWER)
    if guard is not CrashProtection.NONE and (nack_counts or guard is not CrashProtection.RAISED_LIMIT):
        notes = (*notes, Note.AT_LIMIT_ARCHIVED)
    is_exact = facts.highest_count is not None or not nack_counts
    return PeekPlan(PeekMethod.RETURN, messages, give_back, guard, changes, returns_left, is_exact, notes=notes)


def _find_reason_to_archive(facts: QueueProperties, limit: int) -> ArchiveReason | None:
    if limit < 0:
        return ArchiveReason.FIRST_RETURN
    if facts.highest_count is not None:
        if can_requeue_safely(facts.version, facts.queue_type, limit, facts.highest_count):
            return None
        return ArchiveReason.OVER_LIMIT if facts.highest_count > limit else ArchiveReason.NO_RETURNS_LEFT
    if get_requeue_rules(facts.version).carries_count and _can_arrivals_exceed_delivery_limit(facts.sources, limit):
        return ArchiveReason.OVER_LIMIT
    return None


def _can_arrivals_exceed_delivery_limit(sources: tuple[DeadLetterSourceQueue, ...] | None, limit: int) -> bool:
    """Return whether a message dead-lettered from `sources` could arrive with a delivery count above `limit`."""
    if is_delivery_limit_disabled(limit):
        return False  # The peek still checks each message, and archives one that did fail this often.
    if sources is None:
        return True
    return any(
        source.queue_type == "quorum" and source.delivery_limit is not None and source.delivery_limit + 1 > limit
        for source in sources
    )


def _choose_crash_protection(facts: QueueProperties, limit: int, *, archiving: bool) -> CrashProtection:
    rules = get_requeue_rules(facts.version)
    count = facts.highest_count
    if count is not None and can_requeue_safely(facts.version, facts.queue_type, limit, count, RequeueMethod.CLOSE):
        return CrashProtection.NONE
    if not rules.carries_count and not archiving:
        return CrashProtection.HEAD_FIRST
    is_newer = rules.carries_count and bool(parse_major_minor_version(facts.version))
    can_raise = facts.may_write_policies and facts.may_raise_limit and not facts.limit_fixed
    if can_raise and (rules.is_nack_free or (is_newer and archiving)):
        return CrashProtection.RAISED_LIMIT
    if facts.may_write_policies and facts.may_redirect_dead_letters:
        return CrashProtection.SAFETY_QUEUE
    return CrashProtection.ONE_AT_A_TIME
