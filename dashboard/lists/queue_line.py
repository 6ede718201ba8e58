"""A queue as the columns of lists read it, and what these columns have in common."""

from __future__ import annotations

import math
from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

import numpy as np
from numpy.typing import NDArray

from brokers.measures.registry import Form, measure
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject
from brokers.series.metrics import Kind
from dashboard.cells import Cell
from dashboard.lists.columns import Column, Floats, Indices
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.measure_cells import why_measure
from dashboard.queries.figures.read_time import read_ms, with_read_time
from dashboard.queries.queues.arrays import BrokerPart, Rows, detail_of
from dashboard.queries.queues.states import State, ranks, state_at
from dashboard.queries.queues.why_unknown import why_queue

# A stock of a broker that is silent is its last; what is derived from it is unknown.
_STOCKS = frozenset({Form.GAUGE, Form.COUNTER})
_NO_PAST = np.full(1, np.nan)


@dataclass(frozen=True, slots=True)
class QueueLine:
    """One queue: where it stands among all rows and in its broker's `part` of them, its names and slot (`queue`), its
    definition, and what is drawn of its past.
    """

    rows: Rows
    row: int
    part: BrokerPart
    queue: KnownObject
    detail: QueueDetail
    past: Floats

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""
        return self.rows.key(self.row)

    @property
    def broker_id(self) -> int:
        return self.part.broker_id

    @property
    def broker(self) -> str:
        return self.part.broker

    @property
    def at_ms(self) -> int | None:
        """The moment of its figures."""
        return self.part.snapshot.at_ms if self.part.snapshot else None

    @property
    def state(self) -> State:
        return state_at(int(ranks(self.rows)[self.row]))

    def figure(self, name: str) -> float:
        """Return a measure of the queue as pages show it: a stock of a broker that is silent is its last."""
        return float(self.rows.figure(name)[self.row])

    def api_figure(self, name: str) -> float:
        """Return a measure of the queue for programs: of a broker that is silent the last stocks alone."""
        # A consumer lag can't be interpreted without its source: it may be only a lower bound.
        if self.part.fresh or name in {"total", "lag_source"}:
            return self.figure(name)
        spec = measure(Kind.QUEUE, name)
        return self.figure(name) if spec is not None and spec.form in _STOCKS else math.nan

    def text(self, name: str) -> str:
        """Return a text of the queue, empty where it is unknown."""
        return self.rows.text(name).at(self.row)

    def why(self, name: str) -> str:
        """Say why a measure is unknown: what is said of it, or of what it is computed from."""
        part = self.part
        own = why_queue(self.detail, name, self.figure, part.release) if part.complete else ""
        return own or why_measure(Kind.QUEUE, name, part.unknown) or part.why


QueueColumn = Column[Rows, QueueLine]


def lines_of(rows: Rows, chosen: Indices) -> list[QueueLine]:
    """Return some queues, without their past."""
    lines = []
    for row in chosen.tolist():
        part = rows.parts[int(rows.part[row])]
        queue = part.table.objects[int(rows.local[row])]
        lines.append(QueueLine(rows, row, part, queue, detail_of(queue.detail), _NO_PAST))
    return lines


def with_past(
    rows: Rows, lines: Sequence[QueueLine], read: Callable[[BrokerPart, NDArray[np.uint32], Indices], Floats]
) -> list[QueueLine]:
    """Return lines with their past; `read` gives that of some slots of a broker, whose rows are named too."""
    completed = list(lines)
    places = np.array([line.row for line in lines], dtype=np.intp)
    for number in np.unique(rows.part[places]).tolist():
        part = rows.parts[number]
        if part.snapshot is None:
            continue
        of_broker = np.flatnonzero(rows.part[places] == number)
        pasts = read(part, part.table.slots[rows.local[places[of_broker]]], places[of_broker])
        for place, past in zip(of_broker.tolist(), pasts, strict=True):
            completed[place] = replace(completed[place], past=past)
    return completed


def by_text(name: str) -> Callable[[Rows], Floats]:
    """Order by a text."""
    return lambda rows: rows.text(name).ranks()


def by_figure(name: str) -> Callable[[Rows], Floats]:
    """Order by a measure."""
    return lambda rows: rows.figure(name)


def figure(
    key: str,
    head: str,
    says: str,
    draw: Callable[[QueueLine], Cell],
    *,
    measure: str = "",
    css: str = "",
    **more: object,
) -> QueueColumn:
    """A column of a measure; its cells say on hover when it was read, where that was before the newest poll."""
    name = measure or key

    def cell(line: QueueLine) -> Cell:
        return with_read_time(draw(line), read_ms(line.part.snapshot, Kind.QUEUE, name))

    return Column(
        key=key,
        head=head,
        says=says,
        order=by_figure(name),
        falls=True,
        cell=cell,
        measure=name,
        css=f"num {css}".strip(),
        **more,  # type: ignore[arg-type]
    )


def count(line: QueueLine, name: str) -> Cell:
    """The cell of a whole number."""
    return cell_of.count(line.figure(name), line.why(name))
