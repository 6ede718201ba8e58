"""The row data and column helpers shared by the queue lists."""

import math
from collections.abc import Callable, Hashable, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.definition import Form
from brokers.metrics.registry import get_metric_definition
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import QueueDetail, decode_queue_detail
from brokers.registry.slots import KnownObject
from dashboard.common.lists.cell_cache import CellCache
from dashboard.common.lists.columns import Column, Indices
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.cell_keys import build_queue_key
from dashboard.common.metrics.metric_cells import explain_why_metric_is_unknown
from dashboard.common.metrics.read_time import add_read_time_to_tooltip
from dashboard.common.queues.arrays import BrokerQueues, QueueRows
from dashboard.common.queues.badges import list_row_badges
from dashboard.common.queues.state_names import Badge, State
from dashboard.common.queues.states import get_state_by_rank, get_state_ranks
from dashboard.common.queues.unknown_metrics import explain_why_queue_metric_is_unknown
from dashboard.core.cells import Cell

# For a stale broker, gauges and counters keep their last value, and derived metrics are unknown.
_STOCKS = frozenset({Form.GAUGE, Form.COUNTER})
_NO_PAST = np.full(1, np.nan)


@dataclass(slots=True)
class QueueRowData:
    """The data for one row of a queue list.

    - `row`: the index of this queue in `rows`.
    - `part`: all queues on this queue's broker.
    - `badges`: the queue's badges, worst first.
    - `past`: the values for this queue's sparkline.
    """

    rows: QueueRows
    row: int
    part: BrokerQueues
    queue: KnownObject
    detail: QueueDetail
    state: State
    badges: tuple[Badge, ...]
    past: Floats

    @property
    def key(self) -> str:
        return build_queue_key(self.part.broker_id, self.queue.slot)

    @property
    def broker_id(self) -> int:
        return self.part.broker_id

    @property
    def broker(self) -> str:
        return self.part.broker

    @property
    def at_ms(self) -> int | None:
        return self.part.snapshot.at_ms if self.part.snapshot else None

    def get_metric(self, name: str) -> float:
        """Return a metric for display. If the broker's data is out of date, gauges keep their last known value."""
        return self.rows.get_metric(name).item(self.row)

    def get_metric_with_collected(self, name: str) -> float:
        return self.rows.get_metric_with_collected(name).item(self.row)

    @property
    def collected(self) -> int | None:
        """The number of messages in Warren's archive, or None if the queue is not collected."""
        count = self.get_metric("collected")
        return None if math.isnan(count) else int(count)

    def get_api_metric(self, name: str) -> float:
        """Return a metric for the API. If the broker's data is out of date, derived metrics such as rates are NaN."""
        # A consumer lag can't be interpreted without its source: it may be only a lower bound.
        if self.part.fresh or name in {"total", "lag_source"}:
            return self.get_metric(name)
        spec = get_metric_definition(Kind.QUEUE, name)
        return self.get_metric(name) if spec is not None and spec.form in _STOCKS else math.nan

    def get_text_field(self, name: str) -> str:
        """Return a text field of the queue, or "" if it is unknown."""
        return self.rows.get_text_column(name).get_text(self.row)

    def explain_why_metric_is_unknown(self, name: str) -> str:
        """Return the reason why a metric of this queue is unknown, or "" if it is known."""
        part = self.part
        if part.fresh and not math.isnan(self.get_metric(name)):
            return ""
        own = (
            explain_why_queue_metric_is_unknown(self.detail, name, self.get_metric, part.release)
            if part.has_complete_data
            else ""
        )
        return own or explain_why_metric_is_unknown(Kind.QUEUE, name, part.unknown) or part.why


QueueColumn = Column[QueueRows, QueueRowData]
COLLECTED_COLUMN = QueueColumn(
    key="collected",
    says="Messages that Warren holds for the queue, which `ready` and `total` leave out. Null if it is not collected.",
    value=lambda line: line.collected,
    kind=int | None,
)


def build_queue_row_data(rows: QueueRows, chosen: Indices) -> list[QueueRowData]:
    """Return the row data for the given indices, without sparkline history."""
    parts = [rows.parts[number] for number in rows.part[chosen].tolist()]
    queues = [part.table.objects[index] for part, index in zip(parts, rows.local[chosen].tolist(), strict=True)]
    details = {raw: decode_queue_detail(raw) for raw in {queue.detail for queue in queues}}
    states = map(get_state_by_rank, get_state_ranks(rows)[chosen].astype(int).tolist())
    return [
        QueueRowData(rows, row, part, queue, details[queue.detail], state, badges, _NO_PAST)
        for row, part, queue, state, badges in zip(
            chosen.tolist(), parts, queues, states, list_row_badges(rows, chosen), strict=True
        )
    ]


def add_sparkline_values(
    rows: QueueRows, lines: Sequence[QueueRowData], read: Callable[[BrokerQueues, NDArray[np.uint32], Indices], Floats]
) -> Sequence[QueueRowData]:
    """Set the rows' sparkline values, and return the rows. `read` loads the values, and is called once per broker."""
    places = np.array([line.row for line in lines], dtype=np.intp)
    for number in np.unique(rows.part[places]).tolist():
        part = rows.parts[number]
        if part.snapshot is None:
            continue
        of_broker = np.flatnonzero(rows.part[places] == number)
        pasts = read(part, part.table.slots[rows.local[places[of_broker]]], places[of_broker])
        for place, past in zip(of_broker.tolist(), pasts, strict=True):
            lines[place].past = past
    return lines


def build_text_sort_function(name: str) -> Callable[[QueueRows], Floats]:
    return lambda rows: rows.get_text_column(name).get_sort_keys()


def build_metric_sort_function(name: str) -> Callable[[QueueRows], Floats]:
    return lambda rows: rows.get_metric(name)


def build_metric_column(
    key: str,
    head: str,
    says: str,
    draw: Callable[[QueueRowData], Cell],
    *,
    measure: str = "",
    css: str = "",
    depends_on: Callable[[QueueRowData], Hashable] | None = None,
    with_collected: bool = False,
    **more: object,
) -> QueueColumn:
    """Build a table column for a queue metric.

    If a value is out of date, its tooltip shows when it was collected. The cells of known values are cached, so
    `depends_on` must return anything other than the value that `draw` uses for them. `with_collected` makes that
    value and the sort order include collected messages, but not the API's value.
    """
    name = measure or key

    def get_values(rows: QueueRows) -> Floats:
        return rows.get_metric_with_collected(name) if with_collected else rows.get_metric(name)

    def render_cell(line: QueueRowData) -> Cell:
        return add_read_time_to_tooltip(draw(line), line.part.get_measurement_time_ms(name))

    def list_inputs(lines: Sequence[QueueRowData]) -> list[Hashable]:
        values = get_values(lines[0].rows)[[line.row for line in lines]].tolist()
        # The explanation of an unknown value can contain a broker's name and a local time.
        return [
            None
            if math.isnan(value)
            else (value, line.part.get_measurement_time_ms(name), depends_on and depends_on(line))
            for line, value in zip(lines, values, strict=True)
        ]

    return Column(
        key=key,
        head=head,
        says=says,
        order=get_values,
        falls=True,
        cells=CellCache(render_cell, list_inputs),
        measure=name,
        css=f"num {css}".strip(),
        **more,  # type: ignore[arg-type]
    )


def render_count_cell(line: QueueRowData, name: str) -> Cell:
    return cell_builders.build_count_cell(line.get_metric(name), line.explain_why_metric_is_unknown(name))
