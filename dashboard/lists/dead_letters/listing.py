"""The list of dead-letter queues. No message is read for it."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel, Field

from brokers.rabbitmq.dead_letter_problems import Code, Fault
from brokers.rabbitmq.dead_letter_routes import Reason
from brokers.registry.details import QueueDetail
from brokers.series.metrics import Kind
from brokers.series.read import history_starts_ms
from dashboard import formats
from dashboard.accounts.rights import Power, Rights
from dashboard.cells import Cell, Cells
from dashboard.lists.columns import Indices
from dashboard.lists.dead_letters import sentences, words
from dashboard.lists.dead_letters.last_day import letters_of_day
from dashboard.lists.dead_letters.look_safety import looking
from dashboard.lists.dead_letters.lost_letters import SHOWN, LosingQueues, lost
from dashboard.lists.dead_letters.words import Wording
from dashboard.lists.listing import Listing, Row
from dashboard.lists.query import Chip, ListQuery, choice, text
from dashboard.lists.queue_line import QueueColumn, QueueLine, by_text, count, figure, lines_of, with_past
from dashboard.lists.selection import Selection, in_order
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.figures.measure_cells import ABOUT, AT_LEAST, source_of
from dashboard.queries.queues.addresses import letters_url, replay_url
from dashboard.queries.queues.arrays import BrokerPart, Flags, Floats, Rows
from dashboard.queries.queues.visible_queues import rows_of

OLD_S = 7 * 86_400
_HOUR_MS = 3_600_000


class Show(StrEnum):
    """Which dead-letter queues are listed."""

    LETTERS = "letters"
    ALL = "all"
    GROWING = "growing"
    OLD = "old"


@dataclass(frozen=True, slots=True, kw_only=True)
class LettersQuery(ListQuery):
    """What is asked of the list of dead-letter queues."""

    vhost: str = text("Exact vhost name.", "All vhosts")
    show: Show = choice(
        Show.LETTERS,
        "By default, queues that have messages. `old`: the oldest message arrived over 7 days ago.",
        Chip(Show.LETTERS, "With messages"),
        Chip(Show.ALL, "All", "Queues that receive dead letters, or are named like a dead-letter queue"),
        Chip(Show.GROWING, "Growing", "More messages than a minute ago"),
        Chip(Show.OLD, "Older than 7 days", "The oldest message arrived more than 7 days ago"),
        word="filter",
        unset=Show.ALL,
    )
    sort: str = "-letters"


class LetterFault(BaseModel):
    """A dead-lettering problem found in the definitions. `code` determines which fields are set."""

    code: Code
    sentence: str
    exchange: str | None
    key: str | None = Field(description="A routing key, or a topic binding pattern.")
    queues: list[str] | None = Field(description="The queues in the dead-letter loop, starting with this queue.")
    reasons: list[Reason] | None = Field(description="Messages dead-lettered for these reasons are lost.")
    ttl_ms: int | None
    policy: str | None
    kept: bool = Field(description="The messages stay in the queue instead of being lost.")
    unused_ms: int | None = Field(None, description="The queue is deleted after being unused for this long.")


class LostLetters(BaseModel):
    """Queues in one vhost that lose dead-lettered messages for the same reason."""

    vhost: str
    name: str = Field(description="The first of the queues, sorted by name.")
    queues: int
    fault: LetterFault


def _fault_fields(fault: Fault, sentence: str) -> dict[str, Any]:
    """Return the fields of a LetterFault."""
    fields = {name: value or None for name, value in msgspec.structs.asdict(fault).items()}
    return fields | {
        "exchange": fault.exchange if fault.code in {Code.NO_EXCHANGE, Code.NO_ROUTE} else None,
        "key": fault.key if fault.code is Code.NO_ROUTE else None,
        "ttl_ms": fault.ttl_ms,
        "kept": fault.kept,
        "sentence": sentence,
    }


def _lost_fields(group: LosingQueues) -> dict[str, Any]:
    """Return the fields of a LostLetters."""
    fault = _fault_fields(group.fault, group.sentence)
    return {"vhost": group.vhost, "name": group.name, "queues": group.queues, "fault": fault}


def _growth(line: QueueLine) -> Cell:
    """By how many messages a minute it grows: messages are whole, so are these."""
    a_minute = line.figure("growth")
    if np.isnan(a_minute):
        return Cell(text=formats.UNKNOWN, unknown=line.why("growth"))
    rounded = round(a_minute)
    return Cell(text=f"+{formats.count(rounded)}" if rounded > 0 else formats.count(rounded), zero=rounded == 0)


def _oldest(line: QueueLine) -> Cell:
    """How long ago the oldest message came, and where that is known from."""
    seconds, source = line.figure("time_lag"), line.figure("lag_source")
    if np.isnan(seconds):
        return Cell(text=formats.UNKNOWN, unknown=line.why("time_lag"))
    if not line.figure("total") > 0:
        return Cell(text="no messages", zero=True)
    sign = {AT_LEAST: "> ", ABOUT: "~ "}.get(int(source), "") if not np.isnan(source) else ""
    # Of an age the largest unit says enough.
    unit = next((size for size in (3600, 60) if seconds >= size), 1)
    return Cell(text=f"{sign}{formats.duration(seconds // unit * unit)}", exact=source_of(source))


COLUMNS: tuple[QueueColumn, ...] = (
    QueueColumn(key="name", head="Queue", order=by_text("name"), value=lambda line: line.queue.name),
    QueueColumn(key="vhost", value=lambda line: line.queue.vhost),
    QueueColumn(key="type", says="Null if unknown.", value=lambda line: line.detail.type, kind=str | None),
    figure(
        "letters",
        "Messages",
        "Ready and unacked messages in the queue",
        lambda line: count(line, "total"),
        measure="total",
    ),
    QueueColumn(
        key="day",
        head="24 h",
        says="Queue depth over the last 24 hours",
        css="m0",
        cell=lambda line: cell_of.spark(line.past, floor=50),
        field=lambda _: "day.dead.spark",
    ),
    figure("growth", "Per minute", "How fast the queue grew over the last minute", _growth, css="m0"),
    QueueColumn(
        key="sources",
        head="Sources",
        says="Queues that dead-letter to this queue, sorted by name",
        css="m0",
        value=lambda line: line.detail.dead_letters_of,
        kind=list[str],
    ),
    QueueColumn(
        key="source_count",
        says="The total number of source queues.",
        value=lambda line: line.detail.dead_letter_sources,
        kind=int,
    ),
    QueueColumn(
        key="only_named",
        says="The queue was identified as a dead-letter queue only by its name.",
        value=lambda line: not line.detail.dead_letters_of,
        kind=bool,
    ),
    QueueColumn(
        key="reasons",
        head="Reasons",
        says="Possible dead-letter reasons, based on the source queues' settings",
        css="p2",
        value=lambda line: line.detail.dead_letter_reasons,
        kind=list[Reason],
    ),
    QueueColumn(
        key="faults",
        says="Configuration problems found in the definitions.",
        value=lambda line: [
            _fault_fields(fault, words.of_dead_letter_queue(fault).full) for fault in line.detail.letter_faults
        ],
        kind=list[LetterFault],
    ),
    figure("oldest", "Oldest", "Age of the oldest message", _oldest, measure="time_lag", css="p2"),
    QueueColumn(key="lag_source", says="How the age of the oldest message was determined.", measure="lag_source"),
    QueueColumn(
        key="looking",
        head="Peek",
        says="How peeking would affect the messages",
        css="m0",
        cell=lambda line: looking(line.part, line.queue.name, line.detail),
    ),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class LetterRow(Row):
    """A dead-letter queue as the table draws it."""

    detail: QueueDetail
    broker_id: int

    @property
    def place(self) -> tuple[int, str]:
        """Its broker and vhost, on which rights are granted."""
        return self.broker_id, self.vhost

    @property
    def replay_url(self) -> str:
        """The form that replays its messages; empty if no message can be taken out."""
        if self.detail.type == "stream" or self.detail.exclusive:
            return ""
        return replay_url(self.broker_id, self.vhost, self.name)

    @property
    def by_name(self) -> bool:
        """Only its name says that it is one."""
        return not self.detail.dead_letters_of

    @property
    def sources(self) -> Wording:
        """Whose messages come here."""
        return words.sources(self.detail)

    @property
    def reasons(self) -> Wording:
        """Why they can die there."""
        return words.reasons(self.detail.dead_letter_reasons)

    @property
    def wrong(self) -> tuple[Wording, ...]:
        """What is wrong with it."""
        return tuple(words.of_dead_letter_queue(fault) for fault in self.detail.letter_faults)

    @property
    def lasting(self) -> object:
        """What is drawn of it that no live cell changes."""
        return self.stale, self.detail.type or "", self.sources.full, self.reasons.full, str(self.wrong)


class DeadLetters(Listing[LettersQuery, Rows, QueueLine]):
    """A dead-letter queue, identified by the topology or by its name."""

    name = "dead_letters"
    path = "dead-letters"
    thing, things = "dead-letter queue", "dead-letter queues"
    says = (
        "The broker's dead-letter queues that you can access, identified by routing or by name. No messages are read."
    )
    api_sort = "-letters"
    api_names = ("DeadLetterQueue", "LettersSort")
    template, rows_template, swap_template = "dead_letters/list.html", "dead_letters/list_rows.html", ""
    api_tag = "dead letters"
    api_fields = {"lost": list[LostLetters]}
    query = LettersQuery
    columns = COLUMNS

    def api_beside(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> Mapping[str, Any]:
        """Return all queues whose dead letters get lost."""
        return {"lost": [_lost_fields(group) for group in lost(rows_of(rights, all_facts).parts)]}

    def rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> Rows:
        """Return the dead-letter queues of some brokers that the user sees, by topology or by name."""
        parts = rows_of(rights, all_facts).parts
        dead = (part.visible[(part.traits.dead | part.traits.named)[part.visible]] for part in parts)
        return Rows(replace(part, visible=visible) for part, visible in zip(parts, dead, strict=True))

    def select(self, rows: Rows, query: LettersQuery) -> Selection:
        in_scope = _in_vhost(rows, query.vhost)
        flags = {show: flag & in_scope for show, flag in _flags(rows).items()}
        kept = np.flatnonzero(flags[query.show])
        order = self.order_by(query.sort_key) or by_text("name")
        ties = (rows.part[kept], rows.text("vhost").codes[kept], rows.text("name").codes[kept])
        ordered = kept[in_order(order(rows)[kept], ties, descending=query.descending)]
        return Selection(ordered, {show.value: int(flag.sum()) for show, flag in flags.items()})

    def lines(self, rows: Rows, chosen: Indices) -> Sequence[QueueLine]:
        return lines_of(rows, chosen)

    def with_past(self, rows: Rows, lines: Sequence[QueueLine], *, live: bool) -> Sequence[QueueLine]:
        """Add a day of messages of each."""

        def days(part: BrokerPart, slots: NDArray[np.uint32], places: Indices) -> Floats:
            at_ms = part.snapshot.at_ms if part.snapshot else 0
            # In its first hour a broker has too few quarters of an hour for a line.
            if part.snapshot and (history_starts_ms(part.broker_id) or 0) > at_ms - _HOUR_MS:
                return part.snapshot.sparklines(Kind.QUEUE, slots, "ready")
            return letters_of_day(part.broker_id, slots.tolist(), at_ms, rows.figure("total")[places], read=live)

        return with_past(rows, lines, days)

    def row(self, line: QueueLine, *, several: bool) -> LetterRow:
        queue, part = line.queue, line.part
        return LetterRow(
            key=line.key,
            name=queue.name,
            url=letters_url(part.broker_id, queue.vhost, queue.name),
            vhost=queue.vhost,
            broker=part.broker if several else "",
            edge="critical" if looking(part, queue.name, line.detail).state == "critical" else "",
            stale=not part.fresh,
            detail=line.detail,
            broker_id=part.broker_id,
        )

    def sentences(self, rows: Rows, selection: Selection, query: LettersQuery, broker: BrokerFacts | None) -> Cells:
        """Say how many messages there are, and which queues grow."""
        return sentences.cells(rows, _in_vhost(rows, query.vhost), selection.counts)

    def beside(
        self,
        rights: Rights,
        all_facts: Sequence[BrokerFacts],
        broker: BrokerFacts | None,
        now_ms: int,
        query: LettersQuery,
    ) -> tuple[Mapping[str, Any], Cells]:
        """Return the queues whose dead letters get lost, and the vhosts in which the user may replay."""
        parts = self.rows(rights, all_facts).parts
        places = {(part.broker_id, part.table.objects[row].vhost) for part in parts for row in part.visible.tolist()}
        groups = [group for group in lost(rows_of(rights, all_facts).parts) if query.vhost in {"", group.vhost}]
        return {
            "lost": groups[:SHOWN],
            "more_lost": max(0, len(groups) - SHOWN),
            "may_replay": sorted(place for place in places if rights.can(Power.REPLAY, *place)),
        }, {}


def _in_vhost(rows: Rows, vhost: str) -> Flags:
    """Return which rows are in a vhost; all of them if `vhost` is empty."""
    return rows.text("vhost").where(lambda name: vhost in {"", name})


def _flags(rows: Rows) -> dict[Show, Flags]:
    """Return the rows that each filter lets through. A figure that is unknown passes none."""
    letters = rows.figure("total")
    return {
        Show.LETTERS: letters > 0,
        Show.ALL: np.ones(len(rows), dtype=np.bool_),
        Show.GROWING: rows.figure("growth") >= sentences.GROWS,
        Show.OLD: (letters > 0) & (rows.figure("time_lag") >= OLD_S),
    }


DEAD_LETTERS = DeadLetters()
