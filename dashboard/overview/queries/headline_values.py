"""Builds the live-updating values shown above and below the Overview page's charts.

The values leave out brokers that have no current data, and the page shows a note when that happens.
"""

import math
from collections.abc import Mapping, Sequence

import numpy as np

from brokers.core.text import formats
from brokers.core.text.queue_links import build_queue_url
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.connections.publish_outcomes import are_confirms_delayed
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.metrics.metric_cells import build_lag_cell
from dashboard.core.cells import Cell, Cells
from dashboard.overview.queries.top_queues import DEPTH, LAG, RankingCandidates, TopQueue, TopQueues

_FAILURES = {"nack_rate": "{} nacked (est.)", "return_rate": "{} returned", "drop_rate": "{} dropped"}


def build_headline_metric_cells(all_facts: Sequence[VisibleBrokerState], top: TopQueues) -> Cells:
    fresh = [facts for facts in all_facts if facts.has_fresh_data]
    stale = [facts.name for facts in all_facts if not facts.has_fresh_data]
    without = f", excluding {_name_brokers(stale)}" if fresh and stale else ""
    why = "The brokers have not reported this value."
    if len(all_facts) == 1:
        why = cell_builders.explain_missing_data(all_facts[0])
    cells = {
        **_build_ready_message_total_cells(top, why),
        **_build_lag_cells(top, why),
        **_build_publisher_confirm_cells(fresh, why),
    }
    cells["page.confirms.note"] = Cell(text=f"All publishers{without}")
    for chart, queues, candidates in (("depth", top.depth, top.all_depths), ("lag", top.lag, top.all_lags)):
        total = sum(len(one.rows) for one in candidates)
        note = formats.format_queue_count(total)
        if total > len(queues):
            note = f"Top {len(queues)} of {note}"
        cells[f"page.{chart}.note"] = Cell(text=f"{note}{without}" if candidates else "")
        for place, queue in enumerate(queues):
            cells[f"page.{chart}.q{place}.name"] = _build_queue_name_cell(
                queue, queues, several_brokers=len(all_facts) > 1
            )
            cells[f"page.{chart}.q{place}"] = (
                _build_queue_depth_cell(queue) if chart == "depth" else _build_queue_lag_cell(queue)
            )
    return cells


def sum_broker_totals(all_facts: Sequence[VisibleBrokerState], name: str) -> float:
    """Sum a metric over brokers. The result is unknown if any broker's value is unknown or there are no brokers."""
    return sum(facts.get_metric_total(name) for facts in all_facts) if all_facts else math.nan


def _name_brokers(names: Sequence[str]) -> str:
    return names[0] if len(names) == 1 else f"{len(names)} brokers"


def _filter_brokers_with_current_data(candidates: Sequence[RankingCandidates]) -> list[RankingCandidates]:
    return [one for one in candidates if one.facts.has_fresh_data]


def _build_ready_message_total_cells(top: TopQueues, why: str) -> Cells:
    fresh = _filter_brokers_with_current_data(top.all_depths)
    values = np.concatenate([one.values for one in fresh]) if fresh else np.full(1, np.nan)
    missing = int(np.isnan(values).sum())
    ready = math.nan if missing and missing == len(values) else float(np.nansum(values))
    partly = f"ready, {formats.format_queue_count(missing)} not reporting" if missing and not math.isnan(ready) else ""
    is_unfiltered = any(one.facts.is_awaiting_definitions for one in fresh)
    scope = "ready" if is_unfiltered else "ready, excluding dead letters and streams"
    return {
        "page.depth": cell_builders.build_count_cell(ready, why),
        "page.depth.detail": Cell(text=partly or scope),
    }


def _build_lag_cells(top: TopQueues, why: str) -> Cells:
    fresh = _filter_brokers_with_current_data(top.all_lags)
    known = [one for one in fresh if not np.isnan(one.values).all()]
    worst = max(known, key=lambda one: float(np.nanmax(one.values)), default=None)
    if worst is None:
        lag = build_lag_cell(math.nan, math.nan, "No queue is reporting consumer lag." if fresh else why)
    else:
        lag = _build_queue_lag_cell(TopQueue(worst.facts, worst.snapshot, int(worst.rows[np.nanargmax(worst.values)])))
    return {"page.lag": lag, "page.lag.detail": Cell(text="age of the oldest message")}


def _build_publisher_confirm_cells(fresh: Sequence[VisibleBrokerState], why: str) -> Cells:
    published, confirmed = sum_broker_totals(fresh, "publish_rate"), sum_broker_totals(fresh, "confirm_rate")
    # One broker's unknown value must not hide another's failures.
    rates = {name: float(np.nansum([facts.get_metric_total(name) for facts in fresh])) for name in _FAILURES}
    failures, failed = _build_publish_failure_cell(fresh, rates), sum(rates.values())
    detail = "" if math.isnan(published) else f"{formats.format_per_second(published)} published"
    if blocking := [facts.name for facts in fresh if facts.is_blocking_publishers]:
        headline = Cell(text="Blocked", state="critical")
        detail = f"by a memory or disk alarm on {_name_brokers(blocking)}"
    elif failed > 0:
        headline = Cell(text=f"{formats.format_per_second(failed)} failing")
    elif not failures.hidden:
        headline = Cell(text="Delayed")
    elif published == 0:
        headline, detail = Cell(text="Idle", zero=True), "no messages are being published"
    elif any(math.isnan(sum_broker_totals(fresh, name)) for name in ("publish_rate", "return_rate", "drop_rate")):
        headline = Cell(text=formats.UNKNOWN, unknown=why)
    elif math.isnan(sum_broker_totals(fresh, "nack_rate")):
        headline, detail = Cell(text="All routed"), f"{detail}, nacks unknown"
    else:
        headline = Cell(text="No failures")
    return {
        "page.confirms": headline,
        "page.confirms.detail": Cell(text=detail),
        "page.confirms.failures": failures,
        "page.confirms.publish_rate": cell_builders.build_rate_cell(published, why),
        "page.confirms.confirm_rate": cell_builders.build_rate_cell(confirmed, why),
    }


def _build_publish_failure_cell(fresh: Sequence[VisibleBrokerState], rates: Mapping[str, float]) -> Cell:
    parts = {name: _FAILURES[name].format(formats.format_per_second(rate)) for name, rate in rates.items() if rate > 0}
    waiting = [(facts.get_metric_total("unconfirmed"), facts.get_metric_total("confirm_rate")) for facts in fresh]
    if delayed := sum(count for count, rate in waiting if are_confirms_delayed(count, rate)):
        parts["unconfirmed"] = f"{formats.format_count(delayed)} unconfirmed"
    if not parts:
        return Cell(hidden=True)
    # Many applications drop events that nobody subscribes to on purpose.
    return Cell(text=", ".join(parts.values()), state="notice" if list(parts) == ["drop_rate"] else "warning")


def _build_queue_name_cell(queue: TopQueue, charted: Sequence[TopQueue], *, several_brokers: bool) -> Cell:
    own = queue.snapshot.table(Kind.QUEUE).objects[queue.row]
    vhosts = {other.snapshot.table(Kind.QUEUE).objects[other.row].vhost for other in charted}
    parts = [own.name, *([own.vhost] if len(vhosts) > 1 else []), *([queue.facts.name] if several_brokers else [])]
    return Cell(
        text=" · ".join(map(formats.format_display_name, parts)),
        url=build_queue_url(queue.facts.id, own.vhost, own.name),
    )


def _get_queue_metric(queue: TopQueue, metric: str) -> float:
    if not queue.facts.has_fresh_data:
        return math.nan
    return float(queue.snapshot.table(Kind.QUEUE).get_metric_values(metric)[queue.row])


def _build_queue_depth_cell(queue: TopQueue) -> Cell:
    why = cell_builders.explain_missing_data(queue.facts)
    return cell_builders.build_count_cell(_get_queue_metric(queue, DEPTH), why)


def _build_queue_lag_cell(queue: TopQueue) -> Cell:
    why = "This queue is not reporting consumer lag."
    if not queue.facts.has_fresh_data:
        why = cell_builders.explain_missing_data(queue.facts)
    return build_lag_cell(_get_queue_metric(queue, LAG), _get_queue_metric(queue, "lag_source"), why)
