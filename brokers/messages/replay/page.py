"""A page of letters on its way from a source to a target, and where letters come from."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Protocol

from brokers.messages.models import InboxLetter
from brokers.messages.reader import ConsumerChannel
from brokers.messages.replay.ledger import Entry, LetterOutcome
from brokers.messages.replay.outgoing import Outgoing
from brokers.rabbitmq.amqp.channel import Delivery

# Why a letter stays, for the inbox.
NOT_CHOSEN = "This message was not selected for the replay."
NOT_SENT = "A replay ended before this message was sent."
# A body from this size on goes alone: a broker closes the channel over one that is too large.
LARGE = 1 << 20
# A letter with one of these leaves its source.
GONE = frozenset({LetterOutcome.SENT, LetterOutcome.DELETED, LetterOutcome.SENT_BEFORE})


@dataclass(frozen=True, slots=True)
class SourceLetter:
    """A letter as its source gave it: over a channel of a queue's reader, or as a row of the inbox.

    `doubt` says why the source takes it for a double, if it does.
    """

    letter: Delivery
    digest: bytes
    consumer: ConsumerChannel | None = None
    row: InboxLetter | None = None
    doubt: str = ""


@dataclass(slots=True)
class PageLetter:
    """A letter of a page: how it is to be published, and what became of it."""

    source: SourceLetter
    entry: Entry
    outgoing: Outgoing
    outcome: LetterOutcome = LetterOutcome.INTENT

    @property
    def is_large(self) -> bool:
        """Whether it has to go alone."""
        return len(self.source.letter.body) >= LARGE


@dataclass(slots=True, eq=False)
class Page:
    """Letters that stand in the ledger together.

    `published`: they are on their way, or were. `last_tag` is the last one's publisher tag, 0 where none has left.
    """

    number: int
    letters: list[PageLetter]
    published: bool = False
    last_tag: int = 0

    @property
    def outcomes(self) -> bytes:
        """One byte a letter."""
        return bytes([letter.outcome for letter in self.letters])


class LetterSource(Protocol):
    """Where a replay takes its letters from."""

    @property
    def exhausted(self) -> bool:
        """Whether no more letters will come."""

    @property
    def owes(self) -> bool:
        """Whether letters that were forgotten are still there until more are read."""

    @property
    def one_at_a_time(self) -> bool:
        """Whether a letter has to be done with before the next one is read."""

    @property
    def prefers_batches(self) -> bool:
        """Whether messages should be forgotten in few calls."""

    def beat(self) -> None:
        """Keep the right to read the source. Raises QueueBusyError."""

    def read(self) -> Sequence[SourceLetter]:
        """Return the letters that have come since. Raises BrokerError."""

    def claim(self, letters: list[PageLetter]) -> list[PageLetter]:
        """Return those that nobody else takes. Called in the transaction that writes them into the ledger."""

    def settle(self, page: Page) -> None:
        """Note what became of letters. Called in the transaction that writes that into the ledger."""

    def forget(self, letters: Sequence[SourceLetter]) -> None:
        """Let letters leave the source, after that transaction."""

    def keep(self, letters: Sequence[SourceLetter], why: str) -> None:
        """Let letters stay; `why`, for the inbox, where a letter can't go back."""

    def lasting(self, letter: SourceLetter) -> bytes:
        """Return what tells which letter it is after its return has destroyed it; empty where that can't happen."""

    def stop(self) -> None:
        """Read no more letters."""

    def finish(self) -> None:
        """Return what stays, in its order. Raises BrokerError."""
