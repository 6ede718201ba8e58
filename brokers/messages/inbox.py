"""The inbox: letters that Warren keeps, since returning them to their queue could have destroyed them.

A letter is read, stored, committed to disk, and only then acknowledged. Where Warren stops in between, the broker
returns it, and the next `take` recognises it by its message ID. Without one it may be a copy: then `take` stores it
once more, with a note that it may be a double.
"""

from __future__ import annotations

import time
from collections import deque
from dataclasses import dataclass, field, replace
from functools import reduce
from operator import or_
from typing import Any

from django.db import DatabaseError, transaction
from django.db.models import BinaryField, BooleanField, Func, Q, QuerySet, Value

from brokers.disk_full import is_full
from brokers.messages import facts, inbox_storage, look, queue_lock
from brokers.messages.death_history import with_deaths
from brokers.messages.durable_commits import durable
from brokers.messages.errors import DiskFullError
from brokers.messages.facts import QueueInfo
from brokers.messages.identity import digest_of
from brokers.messages.look_plan import Guard, Method, QueueFacts, WayToLook
from brokers.messages.look_plan import plan as plan_of
from brokers.messages.models import InboxLetter, Place
from brokers.messages.publish import Fate, publish
from brokers.messages.queue_limits import QueueFullError, room_in
from brokers.messages.reader import ConsumerChannel, Reader
from brokers.messages.replay.departures import departures
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.safety_queue_letters import MAY_BE_SENT
from brokers.messages.text_search import forms_of
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection, connect
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.amqp.properties import edited, headers_of
from brokers.rabbitmq.deaths import came_from, first_target
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker

# Letters of one commit: so many at most, and so many bytes.
_BATCH, _BATCH_BYTES = 250, 8 << 20
_BACK_AT_ONCE = 100
# What becomes of a letter's row once it has left.
_EMPTIED = {"note": "", "body": b""}
# Those queues had their copy.
_COPIES = frozenset({b"CC", b"BCC"})


@dataclass(slots=True)
class TakenLetters:
    """What `take` did. `ids` are the numbers of the letters that are new in the inbox, in the order of the queue.

    `again`: letters that were stored before a crash already and are now gone from the queue too. `doubtful`: those of
    `ids` that may be doubles. `fewer` says why there are fewer than were asked for.
    """

    facts: QueueFacts
    plan: WayToLook
    ids: list[int] = field(default_factory=list)
    again: int = 0
    doubtful: int = 0
    fewer: str = ""


def take(
    broker: Broker, vhost: str, queue: str, max_count: int, by_whom: str, *, at_most_s: float | None = None
) -> TakenLetters:
    """Take the first letters of a queue into the inbox. What is stored is safe, whatever fails after it.

    Raises LookRefusedError where the queue can't be read or is a stream, QueueBusyError, and BrokerError.
    """
    with queue_lock.lock(broker, vhost, queue) as hold:
        info, plan = look.prepare(broker, vhost, queue, max_count, raise_limit=True)
        if plan.method in {Method.REFUSE, Method.OFFSET}:
            raise look.LookRefusedError(plan, info.facts, queue)
        info, plan = look.protect(hold, info, plan)
        taking = _Take(broker, vhost, queue, by_whom, info, plan, hold)
        with connect(facts.address_of(broker, vhost, info), "Warren: archive") as connection:
            taking.run(connection, at_most_s)
    return taking.taken


def letters_of(broker: Broker, vhost: str, queue: str) -> QuerySet[InboxLetter]:
    """Return the letters of a queue that are in the inbox, in the order in which they were taken."""
    return InboxLetter.objects.filter(broker=broker, vhost=vhost, queue=queue, place=Place.HERE).order_by("id")


def search(
    letters: QuerySet[InboxLetter], text: str = "", *, routing_key: str = "", group: str = ""
) -> QuerySet[InboxLetter]:
    """Narrow letters to those with a text in their body or headers, with a routing key, or of a failure group."""
    if text:
        holds = [Q(_Contains(column, needle)) for needle in forms_of(text) for column in ("body", "properties")]
        letters = letters.filter(reduce(or_, holds))
    if routing_key:
        letters = letters.filter(routing_key=routing_key.encode())
    return letters.filter(group_key=group) if group else letters


def put_back(broker: Broker, vhost: str, queue: str, letters: QuerySet[InboxLetter]) -> int:
    """Publish letters to their queue again, behind those that are in it; return how many it has now.

    What could not go back stays here with a note that says why. Raises QueueBusyError, QueueFullError where the broker
    would drop letters to take these, DiskFullError, and BrokerError where it is out of reach.
    """
    count = _PutBackCount()
    try:
        _put_back(broker, vhost, queue, letters, count)
    except (BrokerError, queue_lock.QueueBusyError, QueueFullError) as error:
        if count.recorded:
            error.sentence += (
                f" {count.recorded:,} message{' was' if count.recorded == 1 else 's were'} put back before the error."
            )
        raise
    except DatabaseError as error:
        if not is_full(error):
            raise
        raise count.disk_full() from error
    return count.recorded


@dataclass(slots=True)
class _PutBackCount:
    """Messages that their queue has `confirmed`, and those of them whose rows have `recorded` it."""

    confirmed: int = 0
    recorded: int = 0

    def disk_full(self) -> DiskFullError:
        sentence = f"Warren's disk is full. Messages put back so far: {self.confirmed:,}."
        if self.confirmed > self.recorded:
            sentence += (
                f" The last {self.confirmed - self.recorded:,} of them could not be removed from the archive and will "
                "be marked as possible duplicates."
            )
        return DiskFullError(sentence, "Free up disk space, then put back the remaining messages.")


def _put_back(broker: Broker, vhost: str, queue: str, letters: QuerySet[InboxLetter], count: _PutBackCount) -> None:
    """Put letters back batch by batch."""
    last = 0
    with queue_lock.lock(broker, vhost, queue) as hold:
        here = letters.filter(broker=broker, vhost=vhost, queue=queue, place=Place.HERE).order_by("id")
        room = room_in(broker, vhost, queue)
        if room is not None:
            room.check(here)
        while batch := inbox_storage.batch(here.filter(pk__gt=last), _BACK_AT_ONCE):
            last = batch[-1].pk
            if room is not None:
                # Others may have filled it since.
                room.check(here.filter(pk__in=[row.pk for row in batch]))
            with durable(), transaction.atomic():
                # In one transaction, so that nobody else puts them back too.
                hold.renew()
                ours = inbox_storage.leaving(batch, None)
            _publish_back(hold, vhost, queue, [row for row in batch if row.pk in ours], count)


def _publish_back(
    hold: queue_lock.QueueLock, vhost: str, queue: str, rows: list[InboxLetter], count: _PutBackCount
) -> None:
    """Publish one batch, and record each outcome in its row."""
    # Here again where another process took this one for dead.
    out = InboxLetter.objects.filter(job=None, place__in=[Place.LEAVING, Place.HERE])
    sent = [Letter(b"", b"", _going_back(row), bytes(row.body)) for row in rows]
    unreported = {number: row.pk for number, row in enumerate(rows, 1)}
    outcomes = publish(hold.broker, vhost, "", sent, key=queue)
    try:
        for outcome in outcomes:
            row = out.filter(pk=unreported.pop(outcome.number))
            if outcome.fate is Fate.ROUTED:
                count.confirmed += 1
                count.recorded += row.update(place=Place.PUT_BACK, **_EMPTIED)
            else:
                row.update(place=Place.HERE, note=outcome.reason)
            hold.beat()
    except BrokerError:
        # The others were never sent.
        out.filter(pk__in=list(unreported.values())).update(place=Place.HERE)
        raise
    except DatabaseError:
        # The rest of the batch is in flight.
        count.confirmed += sum(outcome.fate is Fate.ROUTED for outcome in outcomes)
        raise


def _going_back(row: InboxLetter) -> bytes:
    """Return a letter's properties. They keep its exchange and key, since it gets its queue's name as routing key."""
    properties, exchange, key = bytes(row.properties), bytes(row.exchange), bytes(row.routing_key)
    try:
        moved = (exchange, key) != (b"", row.queue.encode()) and came_from(with_deaths(headers_of(properties))) is None
    except CodecError:  # nested too deeply to be read: it goes back as it is
        moved = False
    return edited(properties, drop_headers=_COPIES, set_headers=first_target(exchange, key) if moved else {})


def discard(letters: QuerySet[InboxLetter]) -> int:
    """Delete letters for good: a row without content stays for a while. Returns how many were still there.

    A letter that is being sent meanwhile stays: it may have to come back.
    """
    ids, gone = list(letters.values_list("pk", flat=True)), 0
    for first in range(0, len(ids), 500):
        here = InboxLetter.objects.filter(pk__in=ids[first : first + 500], place=Place.HERE)
        gone += here.update(place=Place.DISCARDED, **_EMPTIED)
    return gone


class _Take:
    """One run of `take`."""

    def __init__(
        self,
        broker: Broker,
        vhost: str,
        queue: str,
        by_whom: str,
        info: QueueInfo,
        plan: WayToLook,
        hold: queue_lock.QueueLock,
    ) -> None:
        self.taken = TakenLetters(info.facts, plan)
        self._broker, self._vhost, self._queue, self._by_whom = broker, vhost, queue, by_whom
        self._info = info
        self._hold = hold
        self._departures = departures(broker, vhost, queue)
        # Letters that are to be stored, each with its note.
        self._ready: deque[tuple[ConsumerChannel, Delivery, str]] = deque()

    def run(self, connection: Connection, at_most_s: float | None) -> None:
        """Take letters until there are as many as are wanted. Raises BrokerError and QueueBusyError."""
        taken, began = self.taken, time.monotonic()
        taken.facts = look.recount(connection, self._queue, self._info).facts
        ready = taken.facts.ready
        count = taken.facts.wanted if ready is None else min(taken.facts.wanted, ready)
        window = look.window_of(taken.plan, self._info)
        reader = Reader(connection, self._queue.encode(), count, window, parks=taken.facts.strands_on_cancel)
        while not reader.exhausted:
            came = reader.read()
            if came is None:
                connection.pump(0.02)
            else:
                for letter in came[1]:
                    self._sort(reader, came[0], letter)
            self._store(reader)
            if at_most_s is not None and time.monotonic() - began > at_most_s and reader.left > 0:
                taken.fewer = (
                    f"Archiving stopped after {at_most_s:.0f} s. The remaining messages are still in the queue."
                )
                reader.stop()
            self._hold.beat()
        reader.give_back()
        self._hold.has_returned(max(0, self._hold.returned - len(taken.ids) - taken.again))
        if ready is not None and len(taken.ids) + taken.again >= ready:
            rows = inbox_storage.unacknowledged(self._broker, self._vhost, self._queue)
            rows.filter(read_since=True).update(acknowledged=True)

    def _sort(self, reader: Reader, consumer: ConsumerChannel, letter: Delivery) -> None:
        times = inbox_storage.count_of(letter)
        if self.taken.plan.guard is Guard.HEAD_FIRST:
            # With the count of the first letter the others can be read as fast as is safe.
            self.taken.plan = plan_of(replace(self._info.facts, highest_count=times or 0))
            reader.widen(look.window_of(self.taken.plan, self._info))
        verdict = self._departures.judge(letter, digest_of(letter))
        if verdict.outcome in {LetterOutcome.SENT, LetterOutcome.SENT_BEFORE}:
            # It was sent, or stored: only its acknowledgement was missing.
            self.taken.again += 1
            reader.want_more(1)
            reader.done(consumer, [letter.tag])
            return
        note = MAY_BE_SENT if verdict.outcome is LetterOutcome.HELD else inbox_storage.MAY_BE_DOUBLE
        self.taken.doubtful += verdict.outcome is not None
        self._ready.append((consumer, letter, "" if verdict.outcome is None else note))

    def _store(self, reader: Reader) -> None:
        """Store what is ready, and then let the broker forget it."""
        while self._ready:
            consumer, size = self._ready[0][0], 0
            batch: list[tuple[ConsumerChannel, Delivery, str]] = []
            while self._ready and self._ready[0][0] is consumer and len(batch) < _BATCH and size < _BATCH_BYTES:
                batch.append(self._ready.popleft())
                size += batch[-1][1].size
            letters, notes = [letter for _, letter, _ in batch], [note for _, _, note in batch]
            rows = inbox_storage.store(self._broker, self._vhost, self._queue, letters, self._by_whom, notes)
            self.taken.ids += [row.pk for row in rows]
            reader.done(consumer, [letter.tag for letter in letters])


class _Contains(Func):
    """Whether a binary column has some bytes in it."""

    output_field = BooleanField()

    def __init__(self, column: str, needle: bytes) -> None:
        super().__init__(column, Value(needle, BinaryField()))

    def as_sqlite(self, compiler: Any, connection: Any, **extra: Any) -> tuple[str, Any]:
        """Write it for SQLite."""
        return self.as_sql(compiler, connection, template="(INSTR(%(expressions)s) > 0)", **extra)

    def as_postgresql(self, compiler: Any, connection: Any, **extra: Any) -> tuple[str, Any]:
        """Write it for PostgreSQL."""
        template = "(POSITION(%(expressions)s) > 0)"
        flipped = self.copy()
        flipped.set_source_expressions(self.get_source_expressions()[::-1])
        return super(_Contains, flipped).as_sql(compiler, connection, template=template, arg_joiner=" IN ", **extra)
