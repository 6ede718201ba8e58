"""The live values above and below Overview's charts. Brokers without current data are left out, and named."""

from __future__ import annotations

import math
from collections.abc import Sequence

import numpy as np

from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.cells import Cell, Cells
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.figures.measure_cells import lag_cell
from dashboard.queries.overview.top_queues import DEPTH, LAG, Candidates, TopQueue, TopQueues
from dashboard.queries.queues.addresses import queue_url

_NOTABLE_SHARE = 0.01


def headline_cells(all_facts: Sequence[BrokerFacts], top: TopQueues) -> Cells:
    """Return the cells of the three chart cards."""
    fresh = [facts for facts in all_facts if facts.fresh]
    stale = [facts.name for facts in all_facts if not facts.fresh]
    without = f", excluding {stale[0] if len(stale) == 1 else f'{len(stale)} brokers'}" if fresh and stale else ""
    why = cell_of.why_unknown(all_facts[0]) if len(all_facts) == 1 else "The brokers have not reported this value."
    cells = {**_depth(top, why), **_lag(top, why), **_confirms(fresh, why)}
    cells["page.confirms.note"] = Cell(text=f"All publishers{without}")
    for chart, queues, candidates in (("depth", top.depth, top.all_depths), ("lag", top.lag, top.all_lags)):
        total = sum(len(one.rows) for one in candidates)
        note = f"Top {len(queues)} of {formats.queues(total)}" if total > len(queues) else formats.queues(total)
        cells[f"page.{chart}.note"] = Cell(text=f"{note}{without}" if candidates else "")
        for place, queue in enumerate(queues):
            cells[f"page.{chart}.q{place}.name"] = _name(queue, queues, several_brokers=len(all_facts) > 1)
            cells[f"page.{chart}.q{place}"] = _depth_of(queue) if chart == "depth" else _lag_of(queue)
    return cells


def total(all_facts: Sequence[BrokerFacts], name: str) -> float:
    """Sum a metric over brokers. The sum is unknown if any part is, or if there are no brokers."""
    return sum(facts.total(name) for facts in all_facts) if all_facts else math.nan


def _fresh(candidates: Sequence[Candidates]) -> list[Candidates]:
    return [one for one in candidates if one.facts.fresh]


def _depth(top: TopQueues, why: str) -> Cells:
    fresh = _fresh(top.all_depths)
    values = np.concatenate([one.values for one in fresh]) if fresh else np.full(1, np.nan)
    missing = int(np.isnan(values).sum())
    ready = math.nan if missing and missing == len(values) else float(np.nansum(values))
    partly = f"ready, {formats.queues(missing)} not reporting" if missing and not math.isnan(ready) else ""
    return {
        "page.depth": cell_of.count(ready, why),
        "page.depth.detail": Cell(text=partly or "ready, excluding dead letters and streams"),
    }


def _lag(top: TopQueues, why: str) -> Cells:
    known = [one for one in _fresh(top.all_lags) if not np.isnan(one.values).all()]
    worst = max(known, key=lambda one: float(np.nanmax(one.values)), default=None)
    if worst is None:
        lag = lag_cell(math.nan, math.nan, "No queue is reporting consumer lag." if _fresh(top.all_lags) else why)
    else:
        lag = _lag_of(TopQueue(worst.facts, worst.snapshot, int(worst.rows[np.nanargmax(worst.values)])))
    return {"page.lag": lag, "page.lag.detail": Cell(text="age of the oldest message")}


def _confirms(fresh: Sequence[BrokerFacts], why: str) -> Cells:
    published, confirmed = total(fresh, "publish_rate"), total(fresh, "confirm_rate")
    unroutable = total(fresh, "return_rate") + total(fresh, "drop_rate")
    if published == 0:
        share, detail = Cell(text="Idle", zero=True), "no messages are being published"
    else:
        # The two rates are read a moment apart, so their ratio can exceed 1.
        ratio = float(np.minimum(confirmed / published, 1.0))
        share = cell_of.percent(ratio, why)
        opted_out = float(np.minimum(1 - total(fresh, "received_confirm_rate") / published, 1 - ratio))
        detail = "of published messages confirmed"
        if unroutable > 0:
            detail = f"confirmed, {formats.per_second(unroutable)} unroutable"
        elif opted_out >= _NOTABLE_SHARE:
            detail = f"confirmed, {formats.percent(opted_out)} sent without confirms"
        elif np.isnan(opted_out) and 1 - ratio >= _NOTABLE_SHARE:
            detail = "confirmed; some publishers may not use confirms"
    return {
        "page.confirms": share,
        "page.confirms.detail": Cell(text=detail),
        "page.confirms.publish_rate": cell_of.rate(published, why),
        "page.confirms.confirm_rate": cell_of.rate(confirmed, why),
    }


def _name(queue: TopQueue, charted: Sequence[TopQueue], *, several_brokers: bool) -> Cell:
    own = queue.snapshot.table(Kind.QUEUE).objects[queue.row]
    vhosts = {other.snapshot.table(Kind.QUEUE).objects[other.row].vhost for other in charted}
    parts = [own.name, *([own.vhost] if len(vhosts) > 1 else []), *([queue.facts.name] if several_brokers else [])]
    return Cell(text=" · ".join(map(formats.visible, parts)), url=queue_url(queue.facts.id, own.vhost, own.name))


def _value(queue: TopQueue, metric: str) -> float:
    return float(queue.snapshot.table(Kind.QUEUE).column(metric)[queue.row]) if queue.facts.fresh else math.nan


def _depth_of(queue: TopQueue) -> Cell:
    return cell_of.count(_value(queue, DEPTH), cell_of.why_unknown(queue.facts))


def _lag_of(queue: TopQueue) -> Cell:
    why = "This queue is not reporting consumer lag." if queue.facts.fresh else cell_of.why_unknown(queue.facts)
    return lag_cell(_value(queue, LAG), _value(queue, "lag_source"), why)
