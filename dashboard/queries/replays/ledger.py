"""Pages of a replay's ledger: only the stored pages that they need are opened."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import islice

import msgspec
from django.db.models import QuerySet

from brokers.messages.models import LedgerPage
from brokers.messages.replay.ledger import Entry, LetterOutcome
from dashboard.queries.replays.visible_replays import Replay

# The names of outcomes, for the API, addresses and files.
NAMES = {
    LetterOutcome.INTENT: "sending",
    LetterOutcome.SENT: "sent",
    LetterOutcome.DOUBT: "in_doubt",
    LetterOutcome.UNROUTABLE: "unroutable",
    LetterOutcome.REFUSED: "refused",
    LetterOutcome.HELD: "held",
    LetterOutcome.ARRIVED: "arrived",
    LetterOutcome.SENT_AGAIN: "sent_again",
    LetterOutcome.DELETED: "deleted",
    LetterOutcome.MISSING: "missing",
    LetterOutcome.FOUND: "found",
    LetterOutcome.STORED: "stored",
    LetterOutcome.SENT_BEFORE: "sent_before",
}
BY_NAME = {name: outcome for outcome, name in NAMES.items()}
# What was not confirmed, and what a user decided on.
NOT_CONFIRMED = tuple(
    outcome for outcome in NAMES if outcome not in {LetterOutcome.SENT, LetterOutcome.DELETED, LetterOutcome.FOUND}
)

_entries = msgspec.msgpack.Decoder(list[Entry])


@dataclass(frozen=True, slots=True)
class Letter:
    """One line of the ledger. `line` names it; texts that are not UTF-8 have U+FFFD in place of what is not.

    Times are Unix milliseconds: when it was written down, and when its outcome was.
    """

    line: str
    outcome: LetterOutcome
    exchange: str
    routing_key: str
    message_id: str
    digest: str
    size: int
    replays: int
    note: str
    written_ms: int
    settled_ms: int | None

    def without_target(self) -> Letter:
        """Return it for somebody who may not see where it went: what became of it, without names."""
        return replace(self, exchange="", routing_key="", note="")

    @property
    def name(self) -> str:
        """Its message id, shortened; without one the first letters of its digest."""
        if not self.message_id:
            return self.digest[:8]
        return self.message_id if len(self.message_id) <= 13 else f"{self.message_id[:6]}…{self.message_id[-4:]}"


def letters(
    replay: Replay,
    outcomes: Collection[LetterOutcome] = (),
    *,
    start: int = 0,
    count: int | None = None,
    newest_first: bool = False,
) -> Iterator[Letter]:
    """Return lines from number `start` on, `count` of them or all; `outcomes` narrows them.

    Users who may not see the replay's target get them without names.
    The outcomes (one byte a message) are read first, to find the pages that must be opened.
    """
    job_id = replay.job.pk
    chosen = bytes(outcomes)
    order = "-number" if newest_first else "number"
    left, skip = count, start
    numbers: list[tuple[int, int]] = []
    for number, codes in _pages(job_id).order_by(order).values_list("number", "outcomes").iterator():
        fitting = _fitting(bytes(codes), chosen)
        if skip >= fitting:
            skip -= fitting
            continue
        numbers.append((number, skip))
        if left is not None:
            left -= fitting - skip
            if left <= 0:
                break
        skip = 0
    lines = (
        letter
        for number, first in numbers
        for letter in _lines(_pages(job_id).get(number=number), chosen, newest_first=newest_first)[first:]
    )
    for letter in islice(lines, count):
        yield letter.without_target() if replay.hides_target else letter


def place_of(line: str) -> tuple[int, int]:
    """Return the stored page and the place in it that a line's name stands for. Raises ValueError."""
    page, _, place = line.partition("-")
    return int(page), int(place)


def total(job_id: int, outcomes: Collection[LetterOutcome] = ()) -> int:
    """Count a ledger's lines."""
    chosen = bytes(outcomes)
    return sum(_fitting(bytes(codes), chosen) for codes in _pages(job_id).values_list("outcomes", flat=True).iterator())


def _pages(job_id: int) -> QuerySet[LedgerPage]:
    return LedgerPage.objects.filter(job_id=job_id)


def _fitting(codes: bytes, chosen: bytes) -> int:
    return sum(map(codes.count, chosen)) if chosen else len(codes)


def _lines(page: LedgerPage, chosen: bytes, *, newest_first: bool) -> Sequence[Letter]:
    codes = bytes(page.outcomes)
    lines = [
        _letter(page, place, entry, LetterOutcome(codes[place]))
        for place, entry in enumerate(_entries.decode(bytes(page.entries)))
        if not chosen or codes[place] in chosen
    ]
    return lines[::-1] if newest_first else lines


def _letter(page: LedgerPage, place: int, entry: Entry, outcome: LetterOutcome) -> Letter:
    return Letter(
        line=f"{page.number}-{place}",
        outcome=outcome,
        exchange=entry.exchange.decode(errors="replace"),
        routing_key=entry.routing_key.decode(errors="replace"),
        message_id=entry.message_id.decode(errors="replace"),
        digest=entry.digest.hex(),
        size=entry.size,
        replays=entry.replays,
        note=entry.note,
        written_ms=page.written_ms,
        settled_ms=page.settled_ms,
    )
