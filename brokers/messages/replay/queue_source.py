"""Letters of a queue, for a replay: read over one connection, and returned in their order where they stay."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace

from brokers.messages import facts, inbox_storage, look, queue_lock
from brokers.messages.errors import ReplayError
from brokers.messages.identity import digest_of, lasting
from brokers.messages.look_plan import GiveBack, Guard, Method, QueueFacts, WayToLook, may_return
from brokers.messages.look_plan import plan as plan_of
from brokers.messages.look_words import words
from brokers.messages.models import InboxLetter
from brokers.messages.reader import ConsumerChannel, Reader
from brokers.messages.replay.ledger import LetterOutcome
from brokers.messages.replay.page import NOT_CHOSEN, NOT_SENT, Page, PageLetter, SourceLetter
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.wire import wait
from brokers.rabbitmq.capabilities import release_of
from brokers.rabbitmq.errors import ErrorKind, UnreachableError
from brokers.registry.models import Broker

# So long letters are read only to return them in order.
_REORDERING_S = 5.0


class QueueSource:
    """A queue that is held for a replay. `open` it over a connection before letters are read."""

    def __init__(
        self,
        broker: Broker,
        vhost: str,
        queue: str,
        by_whom: str,
        info: facts.QueueInfo,
        plan: WayToLook,
        hold: queue_lock.QueueLock,
        *,
        archives: bool = False,
    ) -> None:
        self.queue = queue
        self.info = info
        self.plan = plan
        self.hold = hold
        # How many letters were read and how many of them went back, left the queue, or were stored at their limit.
        self.read_count = self.kept = self.gone = self.stored = 0
        self._broker, self._vhost, self._by_whom = broker, vhost, by_whom
        self._highest_count = 0
        self._reader: Reader | None = None
        # Letters that leave the queue are kept in the inbox. Their rows there, by where they are in memory.
        self._archives = archives
        self._archived: dict[int, InboxLetter] = {}

    def open(self, connection: Connection, max_count: int, may_go_on: Callable[[], None]) -> None:
        """Read so many letters, from the head of the queue on. Raises BrokerError.

        `may_go_on` is called before each further channel opens, and raises where the queue may begin anew there.
        """
        parks = self.info.facts.strands_on_cancel
        self._reader = Reader(connection, self.queue.encode(), max_count, self.window, may_go_on, parks=parks)

    @property
    def reader(self) -> Reader:
        """What reads the letters."""
        if self._reader is None:
            raise RuntimeError("The source was not opened.")
        return self._reader

    @property
    def window(self) -> int:
        """How many letters may be unacknowledged on a channel."""
        return look.window_of(self.plan, self.info)

    @property
    def exhausted(self) -> bool:
        """Whether no more letters will come."""
        return self.reader.exhausted

    @property
    def owes(self) -> bool:
        """Whether acknowledgements wait until more letters were read."""
        return self.reader.owes

    @property
    def one_at_a_time(self) -> bool:
        """Whether a crash may destroy a letter that is held, so that no second one is read beside it."""
        return self.reader.window == 1

    @property
    def prefers_batches(self) -> bool:
        """Whether acknowledging has a risk: see `Reader.is_parked`."""
        return self.reader.is_parked

    @property
    def spends_last_return(self) -> bool:
        """Whether letters that go back now can't go back again."""
        left = self.plan.returns_left
        return left is not None and left < 2 and self.plan.guard is not Guard.RAISED_LIMIT

    @property
    def by_closing(self) -> bool:
        """Whether closing the channel returns letters in their order, and a basic.nack does not."""
        return self.plan.give_back is GiveBack.CLOSE

    def beat(self) -> None:
        """Keep the hold on the queue. Raises QueueBusyError where another process took it over."""
        self.hold.beat()

    def read(self) -> Sequence[SourceLetter]:
        """Return the letters that have come since. Raises BrokerError."""
        came = self.reader.read()
        if came is None:
            return ()
        consumer, letters = came
        self.read_count += len(letters)
        if self.plan.guard is Guard.HEAD_FIRST:
            self._plan_by(letters[0])
        return [SourceLetter(letter, digest_of(letter), consumer) for letter in letters]

    def claim(self, letters: list[PageLetter]) -> list[PageLetter]:
        """Return all: whoever holds the queue has them. Those for the inbox are stored together with their ledger."""
        leaving = [letter.source for letter in letters if self._archives and letter.outcome is LetterOutcome.DELETED]
        if leaving:
            rows = inbox_storage.store(
                self._broker, self._vhost, self.queue, [incoming.letter for incoming in leaving], self._by_whom
            )
            self._archived |= {id(incoming): row for incoming, row in zip(leaving, rows, strict=True)}
        return letters

    def settle(self, page: Page) -> None:
        """The queue hears of it by `forget`. Letters of a page that is withdrawn leave the inbox again."""
        rows = [self._archived.pop(id(letter.source), None) for letter in page.letters]
        ids = [row.pk for row in rows if row is not None and not page.published]
        if ids:
            InboxLetter.objects.filter(pk__in=ids).delete()

    def forget(self, letters: Sequence[SourceLetter]) -> None:
        """Acknowledge letters."""
        self.gone += len(letters)
        consumers: dict[int, tuple[ConsumerChannel, list[int]]] = {}
        for incoming in letters:
            if incoming.consumer is not None:
                consumers.setdefault(id(incoming.consumer), (incoming.consumer, []))[1].append(incoming.letter.tag)
        for consumer, tags in consumers.values():
            self.reader.done(consumer, tags)

    def keep(self, letters: Sequence[SourceLetter], why: str) -> None:
        """Hold letters until `finish` returns them; one that would not survive its return goes to the inbox."""
        for incoming in letters:
            if incoming.consumer is not None:
                self._keep(incoming.consumer, incoming.letter, why)

    def lasting(self, letter: SourceLetter) -> bytes:
        """Return what tells which letter it is after its return has destroyed it; empty where that can't happen."""
        if self.plan.guard is not Guard.SAFETY_QUEUE:
            return b""
        return lasting(letter.letter.properties, letter.letter.body, self.queue)

    def stop(self) -> None:
        """Read no more letters."""
        self.reader.stop()

    def finish(self) -> None:
        """Return what stays, in its order. Raises BrokerError."""
        # For each that was acknowledged one more has come; it may be one that its return would destroy.
        for consumer, letters in self.reader.unread():
            self._keep_all(consumer, letters, NOT_SENT)
        self._read_what_came_back()
        self.kept = self.reader.holding
        self.reader.give_back(by_closing=self.by_closing)

    def note_return(self, ready: int | None) -> None:
        """Note for the next look how many letters went back, and how many are `ready` now, None where nobody knows.

        A quorum queue delivers returned letters first: who returns only some of them puts those behind the others.
        """
        if self.info.facts.queue_type != "quorum":
            return
        kept, gone = (self.read_count - self.gone, self.gone) if ready is None else (self.kept, self.gone)
        count = self._highest_count + self.plan.changes.delivery_count if kept and ready is not None else None
        self.hold.has_returned(max(kept, self.hold.returned - gone), count, ready)

    def _plan_by(self, letter: Delivery) -> None:
        """Plan anew with the delivery count of the first letter, which was the only one to be read by then."""
        info = replace(self.info, facts=replace(self.info.facts, highest_count=inbox_storage.count_of(letter) or 0))
        self.info, self.plan = look.protect(self.hold, *_plan(self._broker, info))
        self.reader.widen(self.window)

    def _keep_all(self, consumer: ConsumerChannel, letters: Sequence[Delivery], why: str) -> None:
        self.read_count += len(letters)
        for letter in letters:
            self._keep(consumer, letter, why)

    def _keep(self, consumer: ConsumerChannel, letter: Delivery, why: str) -> None:
        if not self._survives(letter):
            note = self.hold.note(letter, why)
            inbox_storage.store(self._broker, self._vhost, self.queue, [letter], self._by_whom, [note])
            self.stored += 1
            self.gone += 1
            self.reader.done(consumer, [letter.tag])
        elif consumer.channel.error is None and self.reader.connection.error is None:
            # Over a channel that has ended it is back already.
            self.reader.hold(consumer, [letter.tag])

    def _survives(self, letter: Delivery) -> bool:
        """Tell whether a letter can go back."""
        facts, guard = self.info.facts, self.plan.guard
        if facts.queue_type != "quorum":
            return True
        times = inbox_storage.count_of(letter)
        by = GiveBack.CLOSE if guard is Guard.ONE_AT_A_TIME else self.plan.give_back
        if guard in {Guard.RAISED_LIMIT, Guard.SAFETY_QUEUE} or may_return(
            facts.version, facts.queue_type, facts.delivery_limit, times, by
        ):
            self._highest_count = max(self._highest_count, times or 0)
            return True
        return False

    def _read_what_came_back(self) -> None:
        """Keep the order of a quorum queue: see `note_return`."""
        reader, end = self.reader, time.monotonic() + _REORDERING_S
        if not reader.holding or self.read_count >= self.hold.returned:
            return
        reader.want_more(max(0, self.hold.returned - self.read_count - reader.left))
        while self.read_count < self.hold.returned and not reader.exhausted and time.monotonic() < end:
            came = reader.read()
            if came is None:
                wait((reader.connection,), 0.02)
            else:
                self._keep_all(*came, NOT_CHOSEN)


@contextmanager
def lock_source(
    broker: Broker,
    vhost: str,
    queue: str,
    *,
    job_id: int,
    by_whom: str,
    highest_count: int | None,
    archives: bool = False,
) -> Iterator[QueueSource]:
    """Hold a queue for a replay, behind the guard that its look plan names.

    `highest_count`: no letter was returned more often, as far as the replay knows; None before the first. `archives`:
    letters that leave the queue are kept in the inbox.

    Raises ReplayError where the queue can't be read, UnreachableError while it is down or starting, QueueBusyError
    and BrokerError.
    """
    with queue_lock.lock(broker, vhost, queue, job_id=job_id) as hold:
        # What the plan stands on is read once nobody else can change the queue's letters.
        info = facts.read_queue(broker, vhost, queue, 1_000_000_000)
        if info.facts.is_stopped:
            raise UnreachableError(
                ErrorKind.REFUSED_REQUEST,
                f"{queue} is not running. RabbitMQ reports its state as {info.facts.state}.",
                "Start the nodes that host the queue.",
            )
        if () < release_of(info.facts.version) <= (4, 0):
            # Up to there no letter behind the first was returned more often.
            info = replace(info, facts=replace(info.facts, highest_count=highest_count))
        info, plan = _plan(broker, info)
        refusal = refusal_of(plan, info.facts, queue)
        if refusal:
            raise ReplayError(refusal)
        info, plan = look.protect(hold, info, plan)
        yield QueueSource(broker, vhost, queue, by_whom, info, plan, hold, archives=archives)


def refusal_of(plan: WayToLook, queue_facts: QueueFacts, queue: str) -> str:
    """Say why no replay can read a queue; empty where one can."""
    if plan.method is Method.REFUSE:
        wording = words(plan, queue_facts, queue)
        return f"{wording.title} {wording.detail}"
    if plan.method is Method.OFFSET:
        return f"{queue} is a stream, so its messages can't be removed. Export them and publish the export instead."
    return ""


def _plan(broker: Broker, info: facts.QueueInfo) -> tuple[facts.QueueInfo, WayToLook]:
    """Return the plan to read a queue, behind a policy where that is needed and the acting user may write one."""
    plan = plan_of(info.facts)
    if plan.guard not in {Guard.NONE, Guard.HEAD_FIRST} and facts.may_write_policies(broker):
        info = replace(info, facts=replace(info.facts, may_write_policies=True, may_raise_limit=True))
        plan = plan_of(info.facts)
    return info, plan
