"""The ledger of a replay: each letter that is to leave its queue stands in it before it is published.

So after a crash the ledger tells what may have been sent. A page is written with the intent, and its outcomes once the
broker has confirmed; only then the source hears that a letter is done with.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from enum import IntEnum
from typing import Any

import msgspec
from django.db import transaction
from django.db.models import Q

from brokers.leases import now_ms
from brokers.messages.models import LedgerPage


class LetterOutcome(IntEnum):
    """What became of a letter."""

    INTENT = 0  # published perhaps, and not confirmed
    SENT = 1  # confirmed, not returned
    DOUBT = 2  # a person decides
    UNROUTABLE = 3  # returned: no queue took it
    REFUSED = 4  # the broker did not take it
    HELD = 5  # not published at all; `note` says why
    ARRIVED = 6  # was in doubt; a person counted it as arrived
    SENT_AGAIN = 7  # was in doubt; sent once more on a person's word
    DELETED = 8  # taken out of its queue for good, as asked
    MISSING = 9  # was in doubt; it was no longer in its queue when somebody had it sent again, or deleted
    FOUND = 10  # was in doubt, and is at its target; the source has to hear that yet
    STORED = 11  # was in doubt, and is in the inbox now, which says so
    SENT_BEFORE = 12  # had left its queue before, and the queue had given it back; `note` says where it is

    @property
    def words(self) -> str:
        """What it means, for people."""
        return _WORDS[self]


_WORDS = {
    LetterOutcome.INTENT: "being sent",
    LetterOutcome.SENT: "sent",
    LetterOutcome.DOUBT: "in doubt (may have been sent)",
    LetterOutcome.UNROUTABLE: "not routed to any queue",
    LetterOutcome.REFUSED: "rejected by the broker",
    LetterOutcome.HELD: "held back",
    LetterOutcome.ARRIVED: "counted as arrived",
    LetterOutcome.SENT_AGAIN: "sent again",
    LetterOutcome.DELETED: "deleted",
    LetterOutcome.MISSING: "no longer in its queue",
    LetterOutcome.FOUND: "sent",
    LetterOutcome.STORED: "in doubt, archived",
    LetterOutcome.SENT_BEFORE: "handled earlier",
}
# Those that are still in the source, or in the inbox.
STAYS = frozenset(
    {LetterOutcome.INTENT, LetterOutcome.DOUBT, LetterOutcome.UNROUTABLE, LetterOutcome.REFUSED, LetterOutcome.HELD}
)
# Those that are at their target.
ARRIVED = (LetterOutcome.SENT, LetterOutcome.SENT_AGAIN, LetterOutcome.FOUND, LetterOutcome.ARRIVED)
# Those that were never acknowledged: they stand in the source until somebody else takes them.
STANDS = STAYS | {LetterOutcome.FOUND}
# Those that the source was told to forget.
LEFT = frozenset(
    {
        LetterOutcome.SENT,
        LetterOutcome.ARRIVED,
        LetterOutcome.SENT_AGAIN,
        LetterOutcome.DELETED,
        LetterOutcome.STORED,
        LetterOutcome.SENT_BEFORE,
    }
)


class Entry(msgspec.Struct, array_like=True, gc=False):
    """A letter in the ledger: which it is, and where it was to go.

    `replays` counts those before this one; `key` is its replay key. `lasting` tells which it is where its queue may
    dead-letter it: see `brokers.messages.identity`.
    """

    digest: bytes
    exchange: bytes
    routing_key: bytes
    size: int
    redelivered: bool
    delivery_count: int | None
    replays: int = 0
    message_id: bytes = b""
    note: str = ""
    key: bytes = b""
    lasting: bytes = b""


@dataclass(frozen=True, slots=True)
class LedgerLine:
    """One letter of the ledger with its place in it, counted from 0."""

    page: int
    place: int
    entry: Entry
    outcome: LetterOutcome
    written_ms: int
    settled_ms: int | None


_encoder = msgspec.msgpack.Encoder()
_decoder = msgspec.msgpack.Decoder(list[Entry])


def write(job_id: int, number: int, entries: Sequence[Entry], outcomes: bytes) -> None:
    """Write a page with its intent."""
    LedgerPage.objects.create(
        job_id=job_id, number=number, written_ms=now_ms(), entries=_encoder.encode(entries), outcomes=outcomes
    )


def settle(job_id: int, number: int, outcomes: bytes) -> None:
    """Write what became of a page's letters."""
    LedgerPage.objects.filter(job_id=job_id, number=number).update(outcomes=outcomes, settled_ms=now_ms())


def remove(job_id: int, number: int) -> None:
    """Forget a page whose letters were not sent."""
    LedgerPage.objects.filter(job_id=job_id, number=number).delete()


def mark(job_id: int, outcomes: Mapping[tuple[int, int], LetterOutcome]) -> None:
    """Write what became of single letters, by page and place."""
    places: defaultdict[int, dict[int, LetterOutcome]] = defaultdict(dict)
    for (page, place), outcome in outcomes.items():
        places[page][place] = outcome
    with transaction.atomic():
        for row in LedgerPage.objects.select_for_update().filter(job_id=job_id, number__in=list(places)):
            codes = bytearray(row.outcomes)
            for place, outcome in places[row.number].items():
                codes[place] = outcome
            settle(job_id, row.number, bytes(codes))


def next_number(job_id: int) -> int:
    """Return the number of the next page."""
    last = LedgerPage.objects.filter(job_id=job_id).order_by("-number").values_list("number", flat=True).first()
    return 0 if last is None else last + 1


def highest_count(job_id: int) -> int | None:
    """Return the highest delivery count that a letter had when it was read first; None before the first letter."""
    return max((line.entry.delivery_count or 0 for line in lines(job_id)), default=None)


def counts(job_id: int) -> Counter[LetterOutcome]:
    """Count a replay's letters by outcome."""
    by_code: Counter[int] = Counter()
    for outcomes in LedgerPage.objects.filter(job_id=job_id).values_list("outcomes", flat=True).iterator():
        by_code.update(bytes(outcomes))
    return Counter({LetterOutcome(code): number for code, number in by_code.items()})


def count_archived(job_id: int, progress: Mapping[str, Any]) -> int:
    """Count the messages that an archive job stored: each is stored in the transaction that writes its ledger line.

    Those that were stored only because of their delivery limit have no line, and are counted in the job's `progress`.
    """
    return counts(job_id)[LetterOutcome.DELETED] + int(progress.get("at_limit", 0))


def doubt_what_was_not_confirmed(job_id: int) -> bool:
    """Whatever was perhaps published when a run broke off is in doubt from then on; tell whether anything was."""
    pages = list(LedgerPage.objects.filter(job_id=job_id, settled_ms=None))
    for page in pages:
        settle(
            job_id,
            page.number,
            bytes(page.outcomes).replace(bytes((LetterOutcome.INTENT,)), bytes((LetterOutcome.DOUBT,))),
        )
    return bool(pages)


def lines(
    job_id: int,
    outcomes: Iterable[LetterOutcome] | None = None,
    which: Q | None = None,
    *,
    newest_first: bool = False,
) -> Iterator[LedgerLine]:
    """Return a replay's letters in the order in which they were read; `outcomes` and `which` pages narrow them."""
    chosen = None if outcomes is None else frozenset(outcomes)
    pages = LedgerPage.objects.filter(which or Q(), job_id=job_id).order_by("-number" if newest_first else "number")
    for page in pages.iterator(chunk_size=50):
        codes = bytes(page.outcomes)
        if chosen is not None and chosen.isdisjoint(codes):
            continue
        entries = _decoder.decode(bytes(page.entries))
        places = range(len(entries) - 1, -1, -1) if newest_first else range(len(entries))
        for place in places:
            outcome = LetterOutcome(codes[place])
            if chosen is None or outcome in chosen:
                yield LedgerLine(page.number, place, entries[place], outcome, page.written_ms, page.settled_ms)
