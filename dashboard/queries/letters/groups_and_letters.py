"""What a peek found, or what the archive has of a queue: failure groups and the first letters, ready to be drawn."""

from __future__ import annotations

import datetime as dt
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Final

from django.db.models import QuerySet

from brokers.messages import inbox_storage
from brokers.messages.groups import Group, group
from brokers.messages.look import FoundLetter
from brokers.messages.models import FailureGroup, InboxLetter
from brokers.messages.scan import GroupTally, LetterGroup, Scan, WantedLetters
from brokers.rabbitmq.amqp.letter import Letter
from dashboard.cells import Spark
from dashboard.charts.sparkline import sparkline
from dashboard.queries.letters.letter import Event, LetterView, letter_view, moment
from dashboard.queries.letters.own_text import own_texts

# Messages that one page shows with all that they hold.
SHOWN: Final = 100


@dataclass(frozen=True, slots=True)
class FailureGroupRow:
    """A failure group as a row. `share` of all messages in percent, `sample`: the number of a message on this page.

    `more`: how many messages it has more than when the queue was read before, at `since`. `note`: what users say of it.
    """

    key: str
    title: str
    detail: str
    count: int
    share: str
    first: dt.datetime | None
    last: dt.datetime | None
    died: Spark | None
    sample: int | None
    more: int = 0
    since: dt.datetime | None = None
    note: str = ""
    silenced: bool = False


@dataclass(frozen=True, slots=True)
class LettersPage:
    """Groups and messages. `count` is of all that were wanted; `grouped`: how many of them have a group.

    `read`: how many were read to find them. With a `text`, only matches are wanted. `skipped`: messages of earlier
    pages. `of_inbox`: they are in the archive, not in the queue. `remembered`: the groups can have notes.
    """

    count: int
    grouped: int
    at: dt.datetime
    groups: tuple[FailureGroupRow, ...]
    letters: tuple[LetterView, ...]
    ungrouped: int = 0
    taken: int = 0
    fewer: str = ""
    of_inbox: bool = False
    read: int = 0
    text: str = ""
    skipped: int = 0
    remembered: bool = False

    @property
    def place(self) -> str:
        """What the URL of a replay needs beside the queue, so that it is of the messages in the archive."""
        return "&inbox=1" if self.of_inbox else ""

    @property
    def shown(self) -> tuple[tuple[LetterView, int | None], ...]:
        """The messages of this page, each with the number of the next."""
        return tuple(zip(self.letters, (*(letter.number for letter in self.letters[1:]), None), strict=False))

    @property
    def last(self) -> int:
        """How many messages this page and those before it have shown."""
        return self.skipped + len(self.letters)

    @property
    def earlier(self) -> int:
        """How many messages are before the page that comes before this one."""
        return max(0, self.skipped - SHOWN)


def found_by_look(
    scan: Scan, at: dt.datetime, which: WantedLetters, before: Mapping[str, FailureGroup] | None = None
) -> LettersPage:
    """Return what a peek found in a queue. `before`: what was known of its groups."""
    letters = _with_own_texts(
        [
            letter_view(entry.position, entry.letter, entry.digest, _end(entry, at), inbox_id=entry.inbox_id)
            for entry in scan.letters
        ],
        [entry.letter.body for entry in scan.letters],
    )
    looked = scan.looked
    return LettersPage(
        count=scan.matching,
        grouped=scan.matching,
        at=at,
        groups=_with_past(_groups(scan.groups, scan.matching, letters), before or {}),
        letters=letters,
        ungrouped=scan.ungrouped,
        taken=looked.taken,
        fewer=looked.fewer,
        read=looked.count,
        text=which.text,
        skipped=which.skip,
        remembered=before is not None,
    )


def found_in_inbox(letters: QuerySet[InboxLetter], at: dt.datetime, text: str = "") -> LettersPage:
    """Return the groups of all these messages of the archive, which were searched for a text, and the first letters."""
    tally, count = _inbox_groups(letters)
    rows = inbox_storage.batch(letters, SHOWN)
    drawn = _with_own_texts(
        [_from_inbox(number, row) for number, row in enumerate(rows, 1)], [bytes(row.body) for row in rows]
    )
    groups = _groups(tally.groups(), count, drawn)
    return LettersPage(count, count, at, groups, drawn, tally.ungrouped, of_inbox=True, read=count, text=text)


def _from_inbox(number: int, row: InboxLetter) -> LetterView:
    times = "no delivery count" if row.delivery_count is None else f"delivery count {row.delivery_count}"
    end = Event(moment(row.taken_ms // 1000), "ok", "ok", "Archived by", row.taken_by or "Warren", times)
    return letter_view(number, letter_of(row), bytes(row.digest).hex(), end, inbox_id=row.pk, note=row.note)


def _inbox_groups(letters: QuerySet[InboxLetter]) -> tuple[GroupTally, int]:
    """Count messages by their failure groups. Bodies are read for one message of each group alone."""
    tally, count = GroupTally(), 0

    def load(pk: int) -> Group:
        row = InboxLetter.objects.get(pk=pk)
        return group(bytes(row.properties), bytes(row.body))

    rows = letters.values_list("pk", "group_key", "properties").iterator(chunk_size=1000)
    for count, (pk, key, properties) in enumerate(rows, 1):
        tally.count(key or load(pk).key, count, bytes(properties), partial(load, pk))
    return tally, count


def _with_own_texts(letters: Sequence[LetterView], bodies: Sequence[bytes]) -> tuple[LetterView, ...]:
    """Let each message begin with what tells it from the others."""
    return tuple(
        replace(letter, start=text or letter.start) for letter, text in zip(letters, own_texts(bodies), strict=True)
    )


def letter_of(row: InboxLetter) -> Letter:
    """Return a message of the archive as it came."""
    return Letter(bytes(row.exchange), bytes(row.routing_key), bytes(row.properties), bytes(row.body))


def _groups(groups: Sequence[LetterGroup], count: int, letters: Sequence[LetterView]) -> tuple[FailureGroupRow, ...]:
    first: dict[str, int] = {}
    for letter in letters:
        first.setdefault(letter.group, letter.number)
    return tuple(
        FailureGroupRow(
            key=failure.key,
            title=failure.title,
            detail=failure.detail,
            count=failure.count,
            share=f"{100 * failure.count / max(1, count):.1f}%",
            first=moment(failure.first_s),
            last=moment(failure.last_s),
            died=sparkline(failure.died) if failure.died else None,
            sample=first.get(failure.key),
        )
        for failure in groups
    )


def _with_past(groups: Sequence[FailureGroupRow], before: Mapping[str, FailureGroup]) -> tuple[FailureGroupRow, ...]:
    """Add how groups grew, and what users say of them; those that are silenced come last."""
    since = moment(max((failure.read_ms for failure in before.values()), default=0) // 1000)
    rows = []
    for row in groups:
        previous = before.get(row.key) or FailureGroup()
        more = max(0, row.count - previous.count) if since else 0
        rows.append(replace(row, more=more, since=since, note=previous.note, silenced=previous.silenced))
    return tuple(sorted(rows, key=lambda row: row.silenced))


def _end(letter: FoundLetter, at: dt.datetime) -> Event:
    times = letter.delivery_count
    count = f"delivery count {times}" if times is not None else "no delivery count"
    if letter.offset is not None:
        return Event(at, "ok", "ok", "Read by", "Warren", f"at offset {letter.offset:,} of the stream")
    if letter.inbox_id is not None:
        return Event(at, "warning", "warning", "Moved to", "the archive", f"reached its delivery limit; {count}")
    return Event(at, "ok", "ok", "Read and requeued by", "Warren", count)
