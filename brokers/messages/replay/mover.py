"""One pass over a source, page by page: write the letters into the ledger, publish them, wait for all confirms, commit
these, and only then let the source forget the letters.

Wherever that breaks off, each letter is still in its source, and the ledger says that it may have been sent. Two pages
are under way at most, so no more than their letters can be in doubt: one is confirmed while the next one is sent.
"""

from __future__ import annotations

import math
import time
from collections import Counter, deque
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice
from typing import Final

from brokers.jobs.running_job import Reason, RunningJob, Stop
from brokers.messages.replay import ledger
from brokers.messages.replay.departures import CAME_AGAIN, Departures
from brokers.messages.replay.ledger import Entry, LetterOutcome
from brokers.messages.replay.letter_filter import FormerKeys, LetterFilter
from brokers.messages.replay.outgoing import Preparer
from brokers.messages.replay.pace import Pace
from brokers.messages.replay.page import GONE, NOT_CHOSEN, NOT_SENT, LetterSource, Page, PageLetter, SourceLetter
from brokers.messages.replay.page_publisher import Flight
from brokers.messages.replay.target_gate import TargetGate
from brokers.rabbitmq.amqp.connection import Connection
from brokers.rabbitmq.amqp.errors import too_slow
from brokers.rabbitmq.amqp.wire import wait
from brokers.rabbitmq.errors import BrokerError

PAGE = 200
# The first letters of a pass go alone, so that a target that is blocked or refuses is met with few.
FIRST_PAGE = 20
# Letters are held no longer than this; then they are returned and read anew. A broker takes them back after 30 minutes.
PASS_AT_MOST_S = 600.0
_CONFIRMED_WITHIN_S = 60.0
_LINGER_S = 5.0
# If its source prefers batches, a replay with a rate sends a page only this often, or once this many messages are due.
_BATCH_S, _BATCH = 0.25, 50
FAILED: Final = frozenset({LetterOutcome.UNROUTABLE, LetterOutcome.REFUSED})


@dataclass(frozen=True, slots=True)
class PassLimits:
    """`wanted`: letters to take up at most. `may_fail`: end once so many could not be delivered.

    `reads_all`: letters that were sent may have come again, behind others too, so that all of them have to be read.
    """

    wanted: int
    may_fail: int | None = None
    reads_all: bool = False


class Mover:
    """Moves letters until the source has no more, or a limit is reached.

    `exists` tells whether there is an exchange, `saved` hears of each commit. `counts` has the replay's letters by
    outcome, also those of earlier passes.
    """

    def __init__(
        self,
        running: RunningJob,
        source: LetterSource,
        flight: Flight,
        gate: TargetGate,
        reading: Connection,
        preparer: Preparer,
        choice: tuple[LetterFilter, FormerKeys],
        departures: Departures,
        limits: PassLimits,
        pace: Pace,
        exists: Callable[[bytes], bool],
        saved: Callable[[], None],
    ) -> None:
        self.running = running
        self.source = source
        self.flight = flight
        self.counts: Counter[LetterOutcome] = ledger.counts(running.job.pk)
        # New letters that were taken up, and all new ones that were read: with those that were not chosen.
        self.taken = 0
        self.examined = 0
        # Letters that may have been sent before, and stand in the ledger once more.
        self.came_again = 0
        # When the last letter was known to have arrived.
        self.sent_at: float | None = None
        self._connections = (reading, flight.connection)
        self._gate = gate
        self._preparer = preparer
        self._filter, self._keys = choice
        self._departures = departures
        self._limits = limits
        self._pace = pace
        self._exists = exists
        self._saved = saved
        self._job_id = running.job.pk
        # Of the first page of this pass: it makes the replay keys of the pass its own.
        self._first = self._number = ledger.next_number(self._job_id)
        self._keys_made = 0
        self._ready: deque[PageLetter] = deque()
        # The pages that are under way, the oldest first.
        self._pages: deque[Page] = deque()
        # Letters that a crash had left in doubt, and that are at their target: to be written down, then forgotten.
        self._arrived: dict[tuple[int, int], SourceLetter] = {}
        self._began_at = time.monotonic()
        self._paged_at = -math.inf

    def run(self) -> None:
        """Move all there is to move. Raises Stop, and BrokerError where a connection or channel ended."""
        try:
            while not self._is_over:
                self.running.check()
                self.source.beat()
                coming, doubts = self._next_letters(), self._gate.doubts
                self._await_confirms(beside=self._may_go_beside(coming))
                if self._gate.doubts > doubts:
                    # They were admitted before that nack.
                    self._ready.extendleft(reversed(coming))
                    coming = []
                self._turn(coming)
                if not self._pages:
                    wait(self._connections, 0.02)
        except Stop as stop:
            if stop.reason is not Reason.LOST:
                self._end()
            raise
        except BrokerError:
            with suppress(BrokerError):
                self._end()
            raise
        self._end()

    @property
    def too_long(self) -> bool:
        """Tell whether letters have been held for as long as they may be."""
        return time.monotonic() - self._began_at > PASS_AT_MOST_S

    @property
    def failed(self) -> int:
        """Letters that could not be delivered."""
        return sum(self.counts[outcome] for outcome in FAILED)

    @property
    def _has_enough(self) -> bool:
        return self.too_long or self._has_failed or (self.taken >= self._limits.wanted and not self._limits.reads_all)

    @property
    def _has_failed(self) -> bool:
        return self._limits.may_fail is not None and self.failed >= self._limits.may_fail

    @property
    def _is_over(self) -> bool:
        if self._arrived or self._pages:
            return False
        return self.too_long or self._has_failed or (not self._ready and (self.source.exhausted or self._has_enough))

    # Reading

    def _next_letters(self) -> list[PageLetter]:
        """Return the letters of the next page, as many as may go now; none where none has come."""
        room = self._room()
        if not room or (self.source.one_at_a_time and self._pages):
            return []
        while (len(self._ready) < room or self.source.owes) and not (self._has_enough or self.source.exhausted):
            came = self.source.read()
            if not came:
                break
            for letter in came:
                self._take_up(letter)
        return [self._ready.popleft() for _ in self._admitted(room)]

    def _admitted(self, room: int) -> list[PageLetter]:
        """Return the first messages that may go together. Raises BrokerError."""
        letters: list[PageLetter] = []
        for letter in islice(self._ready, room):
            if letter.is_large and letters:
                break
            if not self._gate.admit(letter, idle=not letters and not self._pages):
                if self._gate.waits_for:
                    self.running.save(progress={"waits_for": self._gate.waits_for})
                break
            letters.append(letter)
            if letter.is_large:
                break
        return letters

    def _room(self) -> int:
        """Return how many letters the next page may have."""
        if self.too_long or self._has_failed:
            return 0
        blocked = self.flight.connection.blocked
        if blocked:
            self.running.save(progress={"waits_for": f"The target is blocking publishers: {blocked}."})
            return 0
        allowed = self._pace.allowed()
        if allowed < _BATCH and time.monotonic() - self._paged_at < _BATCH_S and self.source.prefers_batches:
            return 0
        room = min(PAGE if self.flight.proved else FIRST_PAGE, allowed)
        if self._limits.may_fail is not None:
            # So that no more than these can fail.
            room = min(room, self._limits.may_fail - self.failed - sum(len(page.letters) for page in self._pages))
        return max(0, room)

    def _take_up(self, incoming: SourceLetter) -> None:
        """Prepare a letter that is to go, and keep the others."""
        if not self._filter.takes(incoming.letter):
            self.examined += 1
            self.source.keep((incoming,), NOT_CHOSEN)
            return
        verdict = self._departures.judge(incoming.letter, incoming.digest)
        outcome, note = verdict.outcome, verdict.note
        if verdict.line is not None:
            # It stands in the ledger as what it is: in doubt, not delivered, held back.
            if outcome is LetterOutcome.FOUND:
                self._arrived[verdict.line] = incoming
            else:
                self.source.keep((incoming,), note or f"Replay {self._job_id}: {LetterOutcome(outcome or 0).words}")
            return
        if outcome is LetterOutcome.SENT:
            # Only its acknowledgement was missing.
            self.source.forget((incoming,))
            return
        if note == CAME_AGAIN:
            self.came_again += 1
        elif not self._is_wanted(incoming):
            return
        if outcome is None and incoming.doubt:
            outcome, note = LetterOutcome.DOUBT, incoming.doubt
        self._ready.append(self._prepared(incoming, outcome, note))

    def _is_wanted(self, incoming: SourceLetter) -> bool:
        """Count a new letter; keep it where enough were taken up, or where its copy was the one that was chosen."""
        self.examined += 1
        if self.taken >= self._limits.wanted or not self._filter.spend(incoming.digest):
            self.source.keep((incoming,), NOT_CHOSEN)
            return False
        self.taken += 1
        if self.taken == self._limits.wanted and not self._limits.reads_all:
            # Else the queue would send another letter for each that is acknowledged.
            self.source.stop()
        return True

    def _prepared(self, incoming: SourceLetter, outcome: LetterOutcome | None, note: str) -> PageLetter:
        self._keys_made += 1
        key = self._keys.take(incoming.digest)
        outgoing = self._preparer.prepare(incoming.letter, f"{self._first}-{self._keys_made}", key)
        if outcome is None:
            outcome, note = self._outcome(outgoing.held, outgoing.exchange, outgoing.properties)
        entry = Entry(
            incoming.digest,
            outgoing.exchange,
            outgoing.routing_key,
            len(incoming.letter.body),
            incoming.letter.redelivered,
            outgoing.delivery_count,
            outgoing.replays,
            note=note,
            key=outgoing.key,
            message_id=outgoing.message_id,
            lasting=self.source.lasting(incoming),
        )
        return PageLetter(incoming, entry, outgoing, outcome)

    def _outcome(self, why_held: str, exchange: bytes, properties: bytes) -> tuple[LetterOutcome, str]:
        """Return what becomes of a new letter, as far as that is known before it is published."""
        if self._preparer.deletes:
            return LetterOutcome.DELETED, ""
        if why_held:
            return LetterOutcome.HELD, why_held
        if not self.flight.channel.fits(properties):
            return LetterOutcome.HELD, "The headers would exceed RabbitMQ's limit once the replay headers are added."
        if not self._exists(exchange):
            return LetterOutcome.UNROUTABLE, "The exchange does not exist."
        return LetterOutcome.INTENT, ""

    # Writing and sending

    def _may_go_beside(self, coming: list[PageLetter]) -> bool:
        """Tell whether letters may be sent before those under way are confirmed."""
        alone = any(page.letters[0].is_large for page in self._pages) or not coming or coming[0].is_large
        return self.flight.proved and not alone

    def _await_confirms(self, *, beside: bool) -> None:
        """Wait until the target has confirmed all pages under way, or all but one. Raises Stop and BrokerError."""
        end = time.monotonic() + _CONFIRMED_WITHIN_S
        self.flight.hear()
        while sum(self.flight.awaits(page) for page in self._pages) > beside:
            wait(self._connections, 0.02)
            self.flight.hear()
            self.running.check()
            self.source.beat()
            if time.monotonic() > end:
                raise too_slow(self.flight.connection.where, _CONFIRMED_WITHIN_S)

    def _turn(self, coming: list[PageLetter]) -> None:
        """Commit what became of confirmed pages together with the next page; then let go of them, and publish it."""
        done, arrived = [page for page in self._pages if not self.flight.awaits(page)], self._arrived
        if not done and not coming and not arrived:
            return
        with self.running.transaction():
            coming = self.source.claim(coming)
            following = Page(self._number, coming)
            if coming:
                ledger.write(self._job_id, following.number, [letter.entry for letter in coming], following.outcomes)
            for page in done:
                self.source.settle(page)
                ledger.settle(self._job_id, page.number, page.outcomes)
            ledger.mark(self._job_id, dict.fromkeys(arrived, LetterOutcome.SENT))
        self._pages, self._arrived = deque(page for page in self._pages if page not in done), {}
        if coming:
            self._pages.append(following)
            self._number += 1
            self._paged_at = time.monotonic()
        self.source.forget(tuple(arrived.values()))
        for page in done:
            self._let_go(page)
        if coming:
            self._pace.spend(self.flight.publish(following))
            # It leaves now, and is confirmed while the next page is prepared.
            wait(self._connections, 0)
        self._saved()

    def _let_go(self, page: Page) -> None:
        for letter in page.letters:
            self.counts[letter.outcome] += 1
        gone = [letter.source for letter in page.letters if letter.outcome in GONE]
        if gone:
            self.sent_at = time.monotonic()
            self.source.forget(gone)
        for letter in page.letters:
            if letter.outcome not in GONE:
                why = letter.entry.note or f"Replay {self._job_id}: {letter.outcome.words}"
                self.source.keep((letter.source,), why)

    def _end(self) -> None:
        """Write down what the target has confirmed, and return what stays. Raises BrokerError."""
        publishing, end = self.flight.connection, time.monotonic() + _LINGER_S
        with suppress(BrokerError):
            while self.flight and publishing.error is None and time.monotonic() < end:
                wait((publishing,), 0.02)
                self.flight.hear()
        self.flight.give_up()
        if self._pages and not self._pages[-1].published:
            self._withdraw(self._pages.pop())
        if self._pages:
            self._turn([])
        self.source.keep([letter.source for letter in self._ready], NOT_SENT)
        self._ready.clear()
        self.source.finish()

    def _withdraw(self, page: Page) -> None:
        """Take a page out of the ledger that was not published, since a connection broke just then."""
        with self.running.transaction():
            self.source.settle(page)
            ledger.remove(self._job_id, page.number)
        self.source.keep([letter.source for letter in page.letters], NOT_SENT)
