"""Looking at a queue's letters as its look plan says: hold them, and give them back in order.

    facts, plan = planned(broker, "/", "orders.dlq", 100)   # before the button: look_words says what it will do
    report = look(broker, "/", "orders.dlq", 100)

A look never takes letters where the plan is to take them: `brokers.messages.inbox.take` does. A single letter that
turns out to be at its delivery limit goes to the inbox in a look too, since returning it would destroy it.
"""

from __future__ import annotations

import logging
import time
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import cached_property

from brokers.leases import now_ms
from brokers.messages import facts, inbox_storage, queue_lock
from brokers.messages.errors import MessagesError
from brokers.messages.identity import COUNT_HEADERS, digest_of
from brokers.messages.look_plan import (
    HELD_AT_MOST_S,
    ONE_BY_ONE_AT_MOST,
    Changes,
    GiveBack,
    Guard,
    Method,
    Note,
    QueueFacts,
    WayToLook,
    may_return,
)
from brokers.messages.look_plan import plan as plan_of
from brokers.messages.look_words import words
from brokers.messages.reader import WINDOW, ConsumerChannel, Picker, Reader
from brokers.messages.streams import Start, read_stream
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.amqp.properties import edited
from brokers.rabbitmq.capabilities import release_of
from brokers.rabbitmq.errors import BrokerError, ForbiddenError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)

# Bodies of a look are kept in memory: no more than this; bytes.
BYTES_AT_MOST = 64 << 20
# The time to give letters back is part of the bound.
_COUNT_WITHIN_S = 3.0
_READ_AT_MOST_S = HELD_AT_MOST_S * 0.75
# So many letters are read one at a time rather than behind a policy, which changes the broker's definitions.
_FEW = 100
# So long the next letter that was returned is waited for; a quorum queue counts them a moment later.
_BACK_WITHIN_S = 2.0
# The management API counts messages with a delay of up to 10 s.
_COUNTED_AFTER_MS = 15_000
_COUNTED_BY_QUEUE = COUNT_HEADERS | {b"x-stream-offset"}


class LookRefusedError(MessagesError):
    """The plan refuses to look, or only letters that are taken could be read. `sentence` and `remedy` say why."""

    def __init__(self, plan: WayToLook, facts: QueueFacts, queue: str) -> None:
        wording = words(plan, facts, queue)
        super().__init__(wording.title, wording.detail)
        self.plan = plan


@dataclass(frozen=True)
class FoundLetter:
    """A letter as a look found it. `position` counts from 1 at the head of the queue; `offset` is a stream's.

    The headers by which queues count are left out of the letter's properties: `delivery_count` has the count, None
    where it bears none. `inbox_id`: it could not go back and is in the inbox under this number.
    """

    position: int
    letter: Letter
    redelivered: bool = False
    delivery_count: int | None = None
    offset: int | None = None
    inbox_id: int | None = None

    @cached_property
    def digest(self) -> str:
        """Which letter it is, as a replay's selection names it: the same each time that it is read."""
        return digest_of(self.letter).hex()


@dataclass(slots=True)
class LookReport:
    """What a look found and what it changed. `fewer` says why there are fewer letters than were asked for.

    `must_take`: the letters behind these can only be taken into the inbox.
    """

    facts: QueueFacts
    plan: WayToLook
    letters: list[FoundLetter] = field(default_factory=list)
    count: int = 0
    taken: int = 0
    held_s: float = 0.0
    fewer: str = ""
    must_take: bool = False
    order_kept: bool = True

    @property
    def changes(self) -> Changes:
        """What the look left behind on the letters that went back."""
        return replace(self.plan.changes, order=self.plan.changes.order and self.order_kept)


def plan_look(
    broker: Broker, vhost: str, queue: str, max_count: int, *, raise_limit: bool = False
) -> tuple[QueueFacts, WayToLook]:
    """Return how a queue can be looked at now, and the facts that decide it. Reads no letter. Raises BrokerError.

    `raise_limit`: a policy may raise the delivery limit for the time of the look, where that makes it harmless.
    """
    info, plan = prepare(broker, vhost, queue, max_count, raise_limit=raise_limit)
    if Note.CONSUMERS in plan.notes:
        info = with_live_counts(broker, vhost, queue, info)
        plan = plan_of(info.facts)
    return info.facts, plan


def look(
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    offset: Start = None,
    *,
    by_whom: str = "",
    raise_limit: bool = False,
    each: Callable[[FoundLetter], None] | None = None,
) -> LookReport:
    """Look at the first letters of a queue, and give them back as they were.

    `offset`: where to begin in a stream: an offset, a time, "first" (as None) or "last". With `each`, letters are
    handed over one by one and not kept: any number of them can be read. Do nothing slow there: they are held meanwhile.

    Raises LookRefusedError where letters would have to be taken, QueueBusyError, and BrokerError.
    """
    # Until the queue is held others change what the plan depends on, and so do Warren's own guards.
    with queue_lock.lock(broker, vhost, queue) as hold:
        info, plan = prepare(broker, vhost, queue, max_count, raise_limit=raise_limit)
        if plan.method is not Method.OFFSET:
            return _look_at_queue(broker, vhost, queue, info, plan, hold, by_whom, each, raise_limit=raise_limit)
    report = LookReport(info.facts, plan)
    add = each or report.letters.append
    most, at_most_s = (None, None) if each else (BYTES_AT_MOST, _READ_AT_MOST_S)
    with connect(facts.address_of(broker, vhost, info), "Warren: peek") as connection:
        # A stream's messages are not held, so that an export may take its time.
        for at, letter in read_stream(connection, queue.encode(), max_count, offset, most, at_most_s):
            report.count += 1
            add(_numbered(report.count, letter, offset=at))
    return report


def _look_at_queue(
    broker: Broker,
    vhost: str,
    queue: str,
    info: facts.QueueInfo,
    plan: WayToLook,
    hold: queue_lock.QueueLock,
    by_whom: str,
    each: Callable[[FoundLetter], None] | None,
    *,
    raise_limit: bool,
) -> LookReport:
    """Look at a classic or quorum queue that is held. Raises LookRefusedError and BrokerError."""
    if plan.method in {Method.REFUSE, Method.TAKE}:
        raise LookRefusedError(plan, info.facts, queue)
    with connect(facts.address_of(broker, vhost, info), "Warren: peek") as connection:
        info = recount(connection, queue, info)
        ready, consumers = info.facts.ready, info.facts.consumers
        # The letters themselves tell how often they were returned.
        info = replace(info, facts=replace(info.facts, highest_count=None))
        info, plan = protect(hold, *_with_policy(broker, info, hold.returned, raise_limit=raise_limit))
        if plan.method is not Method.RETURN:
            raise LookRefusedError(plan, info.facts, queue)
        report = LookReport(info.facts, plan)
        most = None if each else BYTES_AT_MOST
        _Look(broker, vhost, queue, info, connection, report, each or report.letters.append, by_whom, most, hold).run()
        if ready is not None and not consumers:
            wait_for_return(connection, queue, ready - report.taken)
    return report


def protect(hold: queue_lock.QueueLock, info: facts.QueueInfo, plan: WayToLook) -> tuple[facts.QueueInfo, WayToLook]:
    """Set the guard of a plan where it is a policy. Where that is refused, return the plan that does without."""
    if hold.protect(plan.guard, info.policy):
        return info, plan
    info = replace(info, facts=replace(info.facts, may_write_policies=False))
    return info, plan_of(info.facts)


def window_of(plan: WayToLook, info: facts.QueueInfo) -> int:
    """Return how many letters a channel may hold, so that a moment's letters fit into memory."""
    if plan.guard in {Guard.ONE_AT_A_TIME, Guard.HEAD_FIRST}:
        return 1
    return max(1, min(WINDOW, BYTES_AT_MOST // max(1, info.mean_size or 1)))


def prepare(
    broker: Broker, vhost: str, queue: str, max_count: int, *, raise_limit: bool
) -> tuple[facts.QueueInfo, WayToLook]:
    """Return what is known of a queue, and the plan to read it. Raises BrokerError."""
    info = facts.read_queue(broker, vhost, queue, max_count)
    before = queue_lock.left_by_looks(broker, vhost, queue)
    settled = now_ms() - (before.looked_ms or 0) > _COUNTED_AFTER_MS
    gone = settled and (info.facts.ready or 0) < (before.there or 0)
    if () < release_of(info.facts.version) <= (4, 0) and not gone:
        # The last look knows how often letters were returned. Where some have gone since, the first one has to be read.
        info = replace(info, facts=replace(info.facts, highest_count=before.head_count))
    return _with_policy(broker, info, before.returned, raise_limit=raise_limit)


def _with_policy(
    broker: Broker, info: facts.QueueInfo, returned: int, *, raise_limit: bool
) -> tuple[facts.QueueInfo, WayToLook]:
    """Plan to read letters behind a policy where that is wanted, or where reading them one at a time takes long."""
    plan = plan_of(info.facts)
    if plan.guard is Guard.ONE_AT_A_TIME and not info.facts.may_write_policies:
        many = plan.method is Method.TAKE or max(plan.letters, returned) > _FEW
        if (many or raise_limit) and facts.may_write_policies(broker):
            info = replace(info, facts=replace(info.facts, may_write_policies=True, may_raise_limit=raise_limit))
            plan = plan_of(info.facts)
    return info, plan


class _Look:
    """One look at a classic or quorum queue."""

    def __init__(
        self,
        broker: Broker,
        vhost: str,
        queue: str,
        info: facts.QueueInfo,
        connection: Connection,
        report: LookReport,
        add: Callable[[FoundLetter], None],
        by_whom: str,
        most: int | None,
        hold: queue_lock.QueueLock,
    ) -> None:
        self.broker, self.vhost, self.queue = broker, vhost, queue
        self.info = info
        self.connection = connection
        self.report = report
        self.add = add
        self.by_whom = by_whom
        self.max_bytes = most
        self.hold = hold
        # How many letters are shown; others are only read to keep their order.
        self.to_show = 0
        self.held_count = 0
        self.head_count: int | None = None
        self.guard = report.plan.guard
        self.bytes = 0

    def run(self) -> None:
        """Read, and give back. Raises BrokerError; then the broker returns the letters by itself."""
        ready = self.info.facts.ready
        self.to_show = self.report.plan.letters
        before = self.hold.returned if ready is None else min(self.hold.returned, ready)
        if self.guard is Guard.ONE_AT_A_TIME and before > ONE_BY_ONE_AT_MOST:
            reader = self._reader(self.to_show)
        else:
            reader = self._reader(max(self.to_show, before))
        began = time.monotonic()
        try:
            self._read(reader, began)
        finally:
            if self.connection.error is None:
                reader.give_back(by_closing=self.report.plan.give_back is GiveBack.CLOSE)
                self.connection.pump()
            self.report.held_s = time.monotonic() - began
        if self.info.facts.queue_type == "quorum":
            self.report.order_kept = self.held_count + self.report.taken >= before
            head_count, left = self.head_count, None if ready is None else ready - self.report.taken
            if head_count is not None and not self.report.taken:
                head_count += self.report.plan.changes.delivery_count
            self.hold.has_returned(max(self.held_count, before - self.report.taken), head_count, left)

    def _reader(self, max_count: int) -> Reader:
        plan, queue = self.report.plan, self.queue.encode()
        one_by_one = plan.guard is Guard.ONE_AT_A_TIME and plan.give_back is GiveBack.NACK
        if one_by_one and not self.info.facts.single_active_consumer:
            return Picker(self.connection, queue, max_count)
        return Reader(
            self.connection, queue, max_count, window_of(plan, self.info), parks=self.info.facts.strands_on_cancel
        )

    def _read(self, reader: Reader, began: float) -> None:
        while not reader.exhausted:
            came = reader.read()
            if came is None:
                self.connection.pump(0.02)
            else:
                for letter in came[1]:
                    self._take_in(reader, came[0], letter)
                self.hold.has_read(self.report.count)
            if time.monotonic() - began > _READ_AT_MOST_S:
                self._stop(reader, f"The peek reached its time limit of {HELD_AT_MOST_S} s.")
            elif self.max_bytes is not None and self.bytes > self.max_bytes:
                self._stop(reader, f"The peek reached its size limit at {self.bytes >> 20} MiB.")

    def _take_in(self, reader: Reader, consumer: ConsumerChannel, letter: Delivery) -> None:
        times = inbox_storage.count_of(letter)
        report = self.report
        is_shown = report.count < self.to_show
        if is_shown:
            report.count += 1
            self.bytes += letter.size
        if self.guard is Guard.HEAD_FIRST:
            self.head_count = times or 0
            self._replan(reader, times)
        inbox_id = None
        if self._can_go_back(times):
            reader.hold(consumer, (letter.tag,))
            self.held_count += 1
        else:
            note = self.hold.note(
                letter, "This message was at its delivery limit, so requeuing would have destroyed it."
            )
            rows = inbox_storage.store(self.broker, self.vhost, self.queue, [letter], self.by_whom, [note])
            reader.done(consumer, [letter.tag])
            inbox_id = rows[0].pk
            report.taken += 1
        if is_shown:
            self.add(_numbered(report.count, letter, times, inbox_id))

    def _replan(self, reader: Reader, times: int | None) -> None:
        """The first letter has come: with its count, see whether those behind it can be read too."""
        again = plan_of(replace(self.info.facts, highest_count=times or 0))
        self.guard = again.guard
        if again.method is Method.RETURN:
            self.report.plan = again
            reader.widen(window_of(again, self.info))
        else:
            self.report.must_take = self.report.count < self.to_show
            self._stop(reader, "The remaining messages may also be at their delivery limit. Archive them to read them.")

    def _can_go_back(self, times: int | None) -> bool:
        facts = self.info.facts
        if self.guard is Guard.RAISED_LIMIT:
            return True
        # Where a crash would destroy a letter at its limit, it is not held at all.
        by = GiveBack.CLOSE if self.guard is Guard.ONE_AT_A_TIME else self.report.plan.give_back
        return may_return(facts.version, facts.queue_type, facts.delivery_limit, times, by)

    def _stop(self, reader: Reader, why: str) -> None:
        if reader.left > 0 and self.report.count < self.to_show:
            self.report.fewer = why
        reader.stop()


def recount(connection: Connection, queue: str, info: facts.QueueInfo) -> facts.QueueInfo:
    """Return what is known of a queue with its letters and consumers counted now: the management API is late.

    Raises LookRefusedError where a consumer has come that leaves no letter to others.
    """
    ready, consumers = count(connection, queue)
    now = replace(info.facts, ready=ready, consumers=info.facts.consumers if ready is None else consumers)
    plan = plan_of(now)
    if plan.method is Method.REFUSE:
        raise LookRefusedError(plan, now, queue)
    return replace(info, facts=now)


def count(connection: Connection, queue: str) -> tuple[int | None, int]:
    """Return how many messages are ready in a queue, None where that is not told, and how many consumers it has."""
    try:
        return connection.channel().count(queue.encode())
    except ForbiddenError:
        return None, 0  # 4.2.6 and 4.3.0 want the right to configure the queue for this question


def with_live_counts(broker: Broker, vhost: str, queue: str, info: facts.QueueInfo) -> facts.QueueInfo:
    """Count ready messages and consumers over AMQP; keep the management API's counts if that fails.

    The management API lags, so it still counts Warren's own consumers for several seconds after a peek.
    """
    try:
        address = facts.address_of(broker, vhost, info)
        with connect(address, "Warren: count messages", timeout=_COUNT_WITHIN_S) as connection:
            ready, consumers = count(connection, queue)
    except BrokerError as error:
        logger.info("Could not count the messages in %s: %s", queue, error.sentence)
        return info
    return info if ready is None else replace(info, facts=replace(info.facts, ready=ready, consumers=consumers))


def wait_for_return(connection: Connection, queue: str, expected: int) -> None:
    """Wait until returned letters are ready again, so that the next look finds them, or until no more come."""
    back, since = -1, time.monotonic()
    try:
        channel = connection.channel()
        while (ready := channel.count(queue.encode())[0]) < expected:
            if ready > back:
                back, since = ready, time.monotonic()
            elif time.monotonic() - since > _BACK_WITHIN_S:
                return
            time.sleep(0.01)
    except BrokerError as error:
        logger.info("Could not verify that the messages were requeued to %s: %s", queue, error.sentence)


def _numbered(
    position: int,
    letter: Delivery,
    times: int | None = None,
    inbox_id: int | None = None,
    offset: int | None = None,
) -> FoundLetter:
    properties = letter.properties
    if any(name in properties for name in _COUNTED_BY_QUEUE):
        properties = edited(properties, drop_headers=_COUNTED_BY_QUEUE)
    return FoundLetter(
        position,
        Letter(letter.exchange, letter.routing_key, properties, letter.body),
        letter.redelivered,
        times,
        offset,
        inbox_id,
    )
