"""A queue's figures now: each read once, with why it would be unknown and when it was read."""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass

from brokers.rabbitmq.capabilities import release_of
from brokers.series.metrics import Kind
from dashboard.cells import Cell
from dashboard.queries.figures.cell_of import why_unknown
from dashboard.queries.figures.measure_cells import why_measure
from dashboard.queries.figures.read_time import read_ms, with_read_time
from dashboard.queries.queue_page.visible_queue import VisibleQueue
from dashboard.queries.queues.why_unknown import why_queue

CLOSED = "The monitoring user has no permissions in this vhost."
_GONE = "The queue no longer exists."
_PURGED = "Waiting for the first poll after the purge."
_NEW = "Waiting for the first poll of this queue."


@dataclass(frozen=True, slots=True)
class FiguresNow:
    """By metric: `now`, NaN for *unknown*; `why` it would be unknown; `read_ms`, where that was before the newest poll.

    `no_figures` says why the queue has no figures at all, where the queue itself is the reason.
    """

    now: Mapping[str, float]
    why: Mapping[str, str]
    read_ms: Mapping[str, int | None]
    no_figures: str = ""

    def dated(self, metric: str, cell: Cell) -> Cell:
        """Return the cell of a metric, which says when it was read if that was before the newest poll."""
        return with_read_time(cell, self.read_ms[metric])


def figures_of(queue: VisibleQueue, metrics: tuple[str, ...]) -> FiguresNow:
    """Read a queue's figures."""
    now = {name: queue.figure(name) for name in metrics}
    read = {name: read_ms(queue.facts.snapshot, Kind.QUEUE, name) for name in metrics}
    if queue.gone_ms is not None:
        return FiguresNow(now, dict.fromkeys(metrics, _GONE), read)
    if queue.is_purged:
        return FiguresNow(now, dict.fromkeys(metrics, _PURGED), read)
    if queue.is_new and math.isnan(now["ready"]):
        return FiguresNow(now, dict.fromkeys(metrics, _NEW), read)
    facts = queue.facts
    usual = CLOSED if queue.closed else why_unknown(facts)
    reasons = facts.unknown if facts.fresh else {}
    of_queue = _why_queue(queue, now)
    why = {name: of_queue[name] or why_measure(Kind.QUEUE, name, reasons) or usual for name in metrics}
    return FiguresNow(now, why, read, of_queue["ready"])


def _why_queue(queue: VisibleQueue, now: Mapping[str, float]) -> dict[str, str]:
    """Say why metrics are unknown where the queue is the reason, and no node of its broker is silent."""
    facts = queue.facts
    if queue.closed or not facts.fresh or facts.snapshot is None or not facts.snapshot.complete:
        return dict.fromkeys(now, "")
    release = release_of(facts.version)
    return {name: why_queue(queue.detail, name, now.__getitem__, release) for name in now}
