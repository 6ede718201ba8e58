"""The Overview tab of a queue: its status, metrics and definition."""

from __future__ import annotations

import datetime as dt
import math
from dataclasses import dataclass

import numpy as np

from brokers.health.queue_capacity import full
from brokers.lag.consumer_evidence import QueueSigns
from brokers.measures.current_values import value
from brokers.rabbitmq.errors import grant_command
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells, ChartPoints, View, shape_of
from dashboard.charts.window import Window
from dashboard.queries.attention.state_start import state_starts
from dashboard.queries.charts.marks import Mark
from dashboard.queries.charts.series import Subject, series_of
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queue_page import state as queue_state
from dashboard.queries.queue_page import strip
from dashboard.queries.queue_page.current_figures import CLOSED, FiguresNow, figures_of
from dashboard.queries.queue_page.dead_letter_queues import DeadLetterQueue, dead_letter_queues
from dashboard.queries.queue_page.definition import DefinitionRow, SettingRow, rows, settings
from dashboard.queries.queue_page.state import QueueContext, QueueStanding, StateEvidence
from dashboard.queries.queue_page.status import QueueStatus, queue_status
from dashboard.queries.queue_page.visible_queue import VisibleQueue
from dashboard.queries.queues.capacity_words import full_text
from dashboard.queries.queues.states import queue_state_of


@dataclass(frozen=True, slots=True)
class QueuePage:
    """All that the page shows; times in the viewer's zone."""

    queue: VisibleQueue
    standing: QueueStanding
    status: QueueStatus
    dead_letter_queues: tuple[DeadLetterQueue, ...]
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
    def own_settings(self) -> list[SettingRow]:
        """The settings that come from arguments and policies."""
        return [setting for setting in self.settings if not setting.is_default]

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
        own = queue.slot, queue.stale, queue.gone_ms, queue.closed, queue.detail, self.dead_letter_queues
        return shape_of(own, [(badge.icon, badge.word) for badge in self.status.badges], self.status.lines, self.marks)


def queue_page(
    rights: Rights, queue: VisibleQueue, zone: dt.tzinfo, now_ms: int, marked: tuple[Mark, ...] = ()
) -> QueuePage:
    """Build a queue's page. `marked` are the annotations on its chart."""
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
        is_new=queue.is_new,
        is_purged=queue.is_purged,
    )
    times = lately.times_ms[~np.isnan(lately.values["ready"])]
    begun = formats.clock(int(times[0]), zone) if len(times) else ""
    standing = queue_state.standing(queue.detail, around, _judged(queue, figures), queue_state.polls(lately, begun))
    at = f"As of {formats.clock(facts.at_ms, zone)}" if queue.stale and facts.at_ms else ""
    status = queue_status(rights, queue, standing, zone, now_ms)
    targets = dead_letter_queues(queue)
    cells: Cells = {
        **status.cells,
        **_dead_letter_cells(queue, targets, anchor),
        **strip.cells_of(
            queue.key,
            figures,
            hour,
            at="" if gone else at,
            past=queue.stale or gone,
            stream=queue.detail.type == "stream",
            zone=zone,
        ),
        f"{queue.key}.state": Cell(text=status.badges[0].word, state=status.badges[0].icon),
        "page.says": Cell(text=standing.sentence),
        "page.evidence": Cell(text=standing.evidence, hidden=not standing.evidence),
        "page.age": cell_of.age(facts),
    }
    if queue.detail.dead_letters_of:
        # RabbitMQ doesn't count them as published, so a growing dead-letter queue shows 0/s.
        cells[f"{queue.key}.publish.detail"] = Cell(text="Excludes dead letters")
    undefined = CLOSED if queue.closed else "Waiting for data from the broker."
    return QueuePage(
        queue=queue,
        standing=standing,
        status=status,
        dead_letter_queues=targets,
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


def _dead_letter_cells(queue: VisibleQueue, targets: tuple[DeadLetterQueue, ...], end_ms: int) -> Cells:
    facts = queue.facts
    if not targets or facts.snapshot is None:
        return {}
    slots = tuple(target.slot for target in targets)
    hour = series_of(
        Subject(facts.id, Kind.QUEUE, slots, ("ready",)), _window(end_ms, strip.STRIP_MS, strip.STRIP_STEP_MS)
    )
    ready = sum(value(facts.snapshot, Kind.QUEUE, slot, "ready") for slot in slots)
    where = formats.isolated(targets[0].name) if len(targets) == 1 else formats.queues(len(targets))
    return {
        f"{queue.key}.dead": cell_of.count(ready, cell_of.why_unknown(facts)),
        f"{queue.key}.dead.spark": cell_of.spark(hour.values["ready"], hour.times_ms, floor=50),
        f"{queue.key}.dead.detail": Cell(text=f"In {where}"),
    }


def _window(end_ms: int, span_ms: int, step_ms: int) -> Window:
    # A range of its own name, so that what was read is kept and grown.
    return Window((end_ms - span_ms) // step_ms * step_ms, end_ms, step_ms, "strip")


def _full(queue: VisibleQueue, figures: FiguresNow) -> str:
    lost = queue.facts.lost.get(queue.slot, 0.0)
    now = figures.now
    return full_text(full(queue.detail, now["ready"], now["message_bytes"], loses=lost > 0), lost)


def _lasts(queue: VisibleQueue, figures: FiguresNow, zone: dt.tzinfo, now_ms: int) -> str:
    if queue.stale or queue.is_held:
        return ""
    start = state_starts(queue.facts.id, {queue.slot: figures.now["consumer_state"]}, now_ms).get(queue.slot)
    if start is None:
        return ""
    return f"since {'before ' if start.before else ''}{formats.time_of_day(start.at_ms, zone)}"


def _judged(queue: VisibleQueue, figures: FiguresNow) -> StateEvidence:
    now = {**figures.now, "consumer_state": math.nan} if queue.is_held else figures.now
    signs = QueueSigns(**{name: now[name] for name in QueueSigns.__dataclass_fields__})
    state = queue_state_of(queue.detail, now, losing=queue.slot in queue.facts.lost)
    return StateEvidence(state, now["consumer_state"], signs)
