"""Resolves a chart's sums to the objects that the viewer may see, and adds up their history."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.core.text.formats import format_display_name
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import Series, find_history_start_ms
from brokers.problems.substitutes import find_duplicates
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.chart_axes import ChartLine
from dashboard.charts.plots.chart_metrics import get_chartable_metrics
from dashboard.charts.plots.chart_url import TopRanking
from dashboard.charts.plots.grid import align_to_grid
from dashboard.charts.queries.latest_values import sum_over_brokers
from dashboard.charts.queries.list_candidates import Candidates, can_see_metric, find_candidates
from dashboard.charts.queries.series import ChartTarget
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import hash_static_content
from dashboard.core.time_range.window import Window
from dashboard.teams.queries.directory import VisibleTeams


@dataclass(frozen=True, slots=True)
class SummedList:
    """One line, with a target for each broker that has matching objects."""

    top: TopRanking
    line: ChartLine
    targets: tuple[ChartTarget, ...]


def resolve_sum(
    rights: Rights, brokers: Sequence[VisibleBrokerState], top: TopRanking, window: Window, *, with_metric: bool
) -> SummedList | None:
    """Return None if nothing matches. Deleted objects are included, so that deleting a queue doesn't change history."""
    period_ms = window.start_ms, window.end_ms
    found = [find_candidates(rights, broker, top, period_ms) for broker in list_counted_brokers(brokers, top)]
    targets = tuple(build_target(candidates, top) for candidates in found if len(candidates.slots))
    metric, name = get_chartable_metrics(top.kind)[top.measure], describe_sum(rights, brokers, top)
    key = f"sum-{hash_static_content(top.url_param_value)}"
    line = ChartLine(key, f"{metric.word} · {name}" if with_metric else name, metric)
    return SummedList(top, line, targets) if targets else None


def list_counted_brokers(brokers: Iterable[VisibleBrokerState], top: TopRanking) -> list[VisibleBrokerState]:
    """Return the brokers that a list covers. A cluster that was added twice counts once."""
    covered = [
        broker
        for broker in brokers
        if top.broker_id in {None, broker.id} and can_see_metric(broker, top.kind, top.measure)
        if top.kind is not Kind.BROKER or top.selection.matches_name(broker.name)
    ]
    duplicates = find_duplicates(covered) if len(covered) > 1 else {}
    return [broker for broker in covered if broker.id not in duplicates]


def build_target(candidates: Candidates, top: TopRanking) -> ChartTarget:
    """Return what to read for the matches. For a limited user, a broker stands for their vhosts."""
    broker = candidates.broker
    if top.kind is Kind.BROKER and not broker.sees_all_vhosts:
        return ChartTarget(broker.id, Kind.VHOST, tuple(broker.vhost_slots.tolist()), (top.measure,))
    return ChartTarget(broker.id, top.kind, tuple(candidates.slots.tolist()), (top.measure,))


def describe_sum(rights: Rights, brokers: Sequence[VisibleBrokerState], top: TopRanking) -> str:
    """Return a name such as `Sum of queues orders.* · shop`."""
    parts = [f"Sum of {top.selection.describe(f'{top.kind}s')}"]
    parts += [team.name for team in VisibleTeams(rights).teams if team.pk == top.team] if top.team else []
    parts += [format_display_name(top.vhost)] if top.vhost else []
    parts += [broker.name for broker in brokers if broker.id == top.broker_id and len(brokers) > 1]
    return " · ".join(parts)


def find_leading_outages(series: Mapping[ChartTarget, Series], at_ms: NDArray[np.int64]) -> NDArray[np.bool_]:
    """Mark the times before a broker's first sample in the range, if its history began earlier than the range."""
    outages = np.zeros(len(at_ms), np.bool_)
    for target, one in series.items():
        if not len(one.times_ms):
            continue
        before = at_ms + one.step_ms <= one.times_ms[0]
        if before.any() and (start_ms := find_history_start_ms(target.broker_id)) is not None:
            outages |= before & (at_ms >= start_ms)
    return outages


def sum_broker_series(
    series: Sequence[Series], metric: str, at_ms: NDArray[np.int64], step_ms: int, shift_ms: int = 0
) -> NDArray[np.float64]:
    """Sum a metric's time series across brokers, after moving them forward by `shift_ms`.

    A broker whose history starts later than the others counts as zero until its first value.
    """
    if not series:
        return np.full(len(at_ms), np.nan)
    values = np.stack(
        [align_to_grid(one.times_ms + shift_ms, at_ms, step_ms).resample(one.values[metric]) for one in series]
    )
    begun = np.logical_or.accumulate(~np.isnan(values), axis=1)
    return np.where(begun.any(axis=0), sum_over_brokers(metric, np.where(begun, values, 0.0)), np.nan)
