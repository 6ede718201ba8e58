"""The page of one queue: how it stands and from what that is known, its figures and its definition."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass

import numpy as np

from brokers.health.queue_capacity import full
from brokers.lag.consumer_evidence import QueueSigns
from brokers.rabbitmq.errors import grant_command
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.cells import Cell, Cells, ChartPoints, View, shape_of
from dashboard.charts.window import Window
from dashboard.queries.attention.state_start import state_starts
from dashboard.queries.charts.marks import Mark
from dashboard.queries.charts.series import Subject, series_of
from dashboard.queries.figures.cell_of import age
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queue_page import state as queue_state
from dashboard.queries.queue_page import strip
from dashboard.queries.queue_page.current_figures import CLOSED, FiguresNow, figures_of
from dashboard.queries.queue_page.definition import DefinitionRow, SettingRow, rows, settings
from dashboard.queries.queue_page.state import QueueContext, QueueStanding, StateEvidence
from dashboard.queries.queue_page.visible_queue import VisibleQueue
from dashboard.queries.queues.capacity_words import full_text
from dashboard.queries.queues.states import queue_state_of


@dataclass(frozen=True, slots=True)
class QueuePage:
    """All that the page shows; times in the viewer's zone."""

    queue: VisibleQueue
    standing: QueueStanding
    command: str
    definition: tuple[DefinitionRow, ...]
    settings: tuple[SettingRow, ...]
    cells: Cells
    # The notes in time on its charts.
    marks: tuple[Mark, ...]

    @property
    def facts(self) -> BrokerFacts:
        """The queue's broker."""
        return self.queue.facts

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""
        return self.queue.key

    @property
    def measures(self) -> tuple[tuple[str, str], ...]:
        """What is shown beside the strip of figures: labels and the ends of keys."""
        return strip.STREAM_SHOWN if self.queue.detail.type == "stream" else strip.SHOWN

    @property
    def stale(self) -> bool:
        """The figures are not of now."""
        return self.queue.stale

    def view(self, points: dict[str, ChartPoints]) -> View:
        """Return what a live subscription gets."""
        return View(cells=self.cells, charts=points, at_ms=self.facts.at_ms or 0, shape=self.shape)

    @property
    def shape(self) -> str:
        """What stands for all that is drawn and is no cell."""
        queue = self.queue
        return shape_of(queue.stale, queue.gone_ms, queue.closed, queue.detail, self.marks)


def queue_page(queue: VisibleQueue, zone: dt.tzinfo, now_ms: int, marked: tuple[Mark, ...] = ()) -> QueuePage:
    """Make the page of a queue, with the notes on its charts."""
    facts = queue.facts
    gone = queue.gone_ms is not None
    anchor = facts.at_ms if facts.at_ms and not facts.fresh else now_ms
    hour = series_of(
        Subject(facts.id, Kind.QUEUE, (queue.slot,), strip.STRIP_METRICS),
        _window(anchor, strip.STRIP_MS, strip.STRIP_STEP_MS),
    )
    lately = series_of(
        Subject(facts.id, Kind.QUEUE, (queue.slot,), queue_state.EVIDENCE_METRICS),
        _window(anchor, queue_state.EVIDENCE_MS, 1_000),
    )
    figures = figures_of(queue, strip.METRICS)
    around = QueueContext(
        broker=facts.name,
        stale=queue.stale,
        stale_since=formats.clock(facts.failing_since_ms, zone) if facts.failing_since_ms else "",
        figures_of=formats.clock(facts.at_ms, zone) if facts.at_ms else "",
        gone_at=formats.clock(queue.gone_ms, zone) if queue.gone_ms else "",
        closed=queue.closed,
        full=_full(queue, figures),
        no_figures=figures.no_figures,
        lasts=_lasts(queue, figures, zone, now_ms),
    )
    times = lately.times_ms[~np.isnan(lately.values["ready"])]
    begun = formats.clock(int(times[0]), zone) if len(times) else ""
    standing = queue_state.standing(queue.detail, around, _judged(queue, figures), queue_state.polls(lately, begun))
    at = f"at {formats.clock(facts.at_ms, zone)}" if queue.stale and facts.at_ms else ""
    cells: Cells = {
        **strip.cells_of(
            queue.key,
            figures,
            hour,
            at="" if gone else at,
            past=queue.stale or gone,
            stream=queue.detail.type == "stream",
            zone=zone,
        ),
        f"{queue.key}.state": Cell(text=standing.word, state=standing.icon),
        "page.says": Cell(text=standing.sentence),
        "page.evidence": Cell(text=standing.evidence, hidden=not standing.evidence),
        "page.age": age(facts),
    }
    undefined = CLOSED if queue.closed else "The broker has not told the queue’s definition yet."
    return QueuePage(
        queue=queue,
        standing=standing,
        command=grant_command(queue.vhost, facts.username) if queue.closed and facts.sees_all_vhosts else "",
        definition=rows(
            queue.detail,
            sees_all_vhosts=facts.sees_all_vhosts,
            why=undefined,
            nodes=[node.name for node in facts.nodes],
        ),
        settings=settings(queue.detail, facts.version.split(" ")[0]),
        cells=cells,
        marks=marked,
    )


def _window(end_ms: int, span_ms: int, step_ms: int) -> Window:
    # A range of its own name, so that what was read is kept and grown.
    return Window((end_ms - span_ms) // step_ms * step_ms, end_ms, step_ms, "strip")


def _full(queue: VisibleQueue, figures: FiguresNow) -> str:
    lost = queue.facts.lost.get(queue.slot, 0.0)
    now = figures.now
    return full_text(full(queue.detail, now["ready"], now["message_bytes"], loses=lost > 0), lost)


def _lasts(queue: VisibleQueue, figures: FiguresNow, zone: dt.tzinfo, now_ms: int) -> str:
    if queue.stale:
        return ""
    start = state_starts(queue.facts.id, {queue.slot: figures.now["consumer_state"]}, now_ms).get(queue.slot)
    if start is None:
        return ""
    return f"since {'before ' if start.before else ''}{formats.time_of_day(start.at_ms, zone)}"


def _judged(queue: VisibleQueue, figures: FiguresNow) -> StateEvidence:
    now = figures.now
    signs = QueueSigns(**{name: now[name] for name in QueueSigns.__dataclass_fields__})
    state = queue_state_of(queue.detail, now, losing=queue.slot in queue.facts.lost)
    return StateEvidence(state, now["consumer_state"], signs)
