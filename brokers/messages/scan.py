"""Scanning a queue into failure groups: how many letters died of which cause, and when.

    result = scan(broker, "/", "orders.dlq", 50_000, which=WantedLetters(keep=100))

A scan is a look (see `brokers.messages.look`) that counts letters instead of keeping them, so that its memory doesn't
grow with their number. `GroupTally` counts letters from elsewhere, such as those of the inbox.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import lru_cache
from typing import Final

from brokers.messages.death_history import DEATH, DEATHS
from brokers.messages.groups import Group, group, titles
from brokers.messages.look import FoundLetter, LookReport, look
from brokers.messages.replay import dead_lettered_again
from brokers.messages.streams import Start
from brokers.messages.text_search import forms_of
from brokers.rabbitmq.amqp.fields import CodecError, decode_value
from brokers.rabbitmq.amqp.properties import raw_headers
from brokers.rabbitmq.deaths import deaths
from brokers.registry.models import Broker

# Times of death are counted in so many spans, all equally long.
SPANS: Final = 48
# Letters of further groups are counted together.
MOST_GROUPS: Final = 500
# Letters that are kept to be shown have no more than this together; bytes.
_KEPT_BYTES: Final = 32 << 20
# A longer header isn't kept in memory; bytes.
_LONG_HISTORY: Final = 4096
_DEATHS: Final = frozenset({DEATH, DEATHS})


@dataclass(frozen=True, slots=True)
class LetterGroup:
    """Letters that died of one cause. `key` chooses them in a replay.

    `first_s`, `last_s`: when the first and the last of them died, Unix seconds, None where no letter tells.
    `died`: how many died in each span of the scan's time, oldest first. `sample`: the position of the first.
    """

    key: str
    title: str
    detail: str
    count: int
    first_s: int | None
    last_s: int | None
    died: tuple[int, ...]
    sample: int


@dataclass(frozen=True, slots=True)
class Scan:
    """What a scan found: groups by size, and some letters. `ungrouped`: letters of groups beyond the first 500.

    `matching`: how many letters were wanted; they alone are in `groups` and `letters`.
    """

    looked: LookReport
    groups: tuple[LetterGroup, ...]
    letters: tuple[FoundLetter, ...]
    ungrouped: int = 0
    matching: int = 0


@dataclass(frozen=True, slots=True)
class WantedLetters:
    """Which letters a scan is about: those with a text in body or headers, or the one with a digest.

    It keeps `keep` of them after the first `skip`, and fewer where they are large.
    """

    text: str = ""
    digest: str = ""
    skip: int = 0
    keep: int = 0

    def has(self, message: FoundLetter) -> bool:
        """Tell whether a letter is one of them."""
        letter = message.letter
        if self.text and not any(text in letter.body or text in letter.properties for text in forms_of(self.text)):
            return False
        return not self.digest or message.digest == self.digest


@dataclass(slots=True)
class _GroupCount:
    group: Group
    sample: int
    count: int = 0
    first_s: int | None = None
    last_s: int | None = None
    spans: Counter[int] = field(default_factory=Counter)


class GroupTally:
    """Counts letters by failure group. Its memory is bounded, whatever the letters hold."""

    def __init__(self) -> None:
        self.ungrouped = 0
        self._groups: dict[str, _GroupCount] = {}
        self._span_s = 1
        self._first_s: int | None = None
        self._last_s: int | None = None

    def add(self, position: int, properties: bytes, body: bytes) -> str:
        """Count a letter, and return the key of its group."""
        letter_group = group(properties, body)
        self.count(letter_group.key, position, properties, lambda: letter_group)
        return letter_group.key

    def count(self, key: str, position: int, properties: bytes, load: Callable[[], Group]) -> None:
        """Count a letter whose group is known by its key. `load` returns the group; it is called once for each."""
        counted = self._groups.get(key)
        if counted is None:
            if len(self._groups) >= MOST_GROUPS:
                self.ungrouped += 1
                return
            counted = self._groups[key] = _GroupCount(load(), position)
            titles.remember(key, counted.group.title)
        counted.count += 1
        died_s = last_death(properties)
        if died_s is not None:
            counted.first_s = died_s if counted.first_s is None else min(counted.first_s, died_s)
            counted.last_s = died_s if counted.last_s is None else max(counted.last_s, died_s)
            self._reach(died_s)
            counted.spans[died_s // self._span_s] += 1

    def groups(self) -> tuple[LetterGroup, ...]:
        """Return the groups, the largest first."""
        begin = (self._first_s or 0) // self._span_s
        spans = range(begin, (self._last_s or 0) // self._span_s + 1)
        entries = sorted(self._groups.values(), key=lambda entry: -entry.count)
        return tuple(
            LetterGroup(
                entry.group.key,
                entry.group.title,
                entry.group.detail,
                entry.count,
                entry.first_s,
                entry.last_s,
                tuple(entry.spans[span] for span in spans) if entry.spans else (),
                entry.sample,
            )
            for entry in entries
        )

    def _reach(self, died_s: int) -> None:
        """Let the spans reach to a time: where there would be too many, each gets twice as long."""
        first = died_s if self._first_s is None else min(self._first_s, died_s)
        last = died_s if self._last_s is None else max(self._last_s, died_s)
        self._first_s, self._last_s = first, last
        while last // self._span_s - first // self._span_s >= SPANS:
            self._span_s *= 2
            for entry in self._groups.values():
                merged: Counter[int] = Counter()
                for span, count in entry.spans.items():
                    merged[span // 2] += count
                entry.spans = merged


def scan(
    broker: Broker,
    vhost: str,
    queue: str,
    max_count: int,
    offset: Start = None,
    *,
    which: WantedLetters | None = None,
    by_whom: str = "",
    raise_limit: bool = False,
) -> Scan:
    """Read the first letters of a queue, give them back, and return the groups of those wanted, and some of them.

    Raises what `look` does: LookRefusedError, QueueBusyError, BrokerError.
    """
    scanner = _Scanner(which or WantedLetters())
    sent_by: Counter[str] = Counter()

    def add(letter: FoundLetter) -> None:
        sent_by[dead_lettered_again.token_of(letter.letter.properties)] += 1
        scanner.add(letter)

    looked = look(broker, vhost, queue, max_count, offset, by_whom=by_whom, raise_limit=raise_limit, each=add)
    # Replays count the letters that died again, and here they are seen.
    dead_lettered_again.note(sent_by, broker.pk, vhost, queue)
    return scanner.result(looked)


def grouped(looked: LookReport, which: WantedLetters) -> Scan:
    """Return a scan of the letters that a look kept."""
    scanner = _Scanner(which)
    for letter in looked.letters:
        scanner.add(letter)
    return scanner.result(looked)


class _Scanner:
    """Letters that are counted one by one."""

    def __init__(self, which: WantedLetters) -> None:
        self._which = which
        self._tally = GroupTally()
        self._letters: list[FoundLetter] = []
        self._matching = 0
        self._room = _KEPT_BYTES

    def add(self, message: FoundLetter) -> None:
        letter, which = message.letter, self._which
        if not which.has(message):
            return
        self._matching += 1
        self._tally.add(message.position, letter.properties, letter.body)
        if self._matching > which.skip and len(self._letters) < which.keep and self._room > 0:
            self._letters.append(message)
            # The first that doesn't fit begins the next page.
            self._room -= len(letter.properties) + len(letter.body)

    def result(self, looked: LookReport) -> Scan:
        return Scan(looked, self._tally.groups(), tuple(self._letters), self._tally.ungrouped, self._matching)


def last_death(properties: bytes) -> int | None:
    """Return when a letter died last, in Unix seconds; None where it doesn't tell."""
    if DEATH not in properties and DEATHS not in properties:
        return None
    try:
        headers = raw_headers(properties, _DEATHS)
        raw = headers.get(DEATH) or headers.get(DEATHS)
        return None if raw is None else _last_of(raw) if len(raw) <= _LONG_HISTORY else _last_of.__wrapped__(raw)
    except CodecError:
        return None


@lru_cache(maxsize=1024)
def _last_of(raw: bytes) -> int | None:
    """Letters that died in the same second for the same reason share this header to the byte."""
    history = deaths(((DEATH, decode_value(raw)),))
    return max((death.time for death in history if death.time is not None and 0 < death.time < 1 << 40), default=None)
