"""Chooses the members of a chart's list: all matching objects, or the highest-ranked if too many match."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.current_values import get_metric_column
from brokers.metrics.rolling_ranking import get_ranking_values, split_rolling_range
from brokers.series.metrics import Kind
from brokers.series.top import select_values
from dashboard.accounts.rights import Rights
from dashboard.charts.chart_url import ChartSeries, TopRanking
from dashboard.charts.window import Window, get_range
from dashboard.queries.charts.list_candidates import Candidates, build_series, find_candidates
from dashboard.queries.metrics.facts import VisibleBrokerState


@dataclass(frozen=True, slots=True)
class ListMembers:
    """A list's series with their object IDs, highest first, and the number of objects that match."""

    top: TopRanking
    slots: Mapping[ChartSeries, int]
    match_count: int

    @property
    def is_truncated(self) -> bool:
        return len(self.slots) < self.match_count

    @property
    def count_text(self) -> str:
        """A count such as `3 queues` or `10 of 37 queues`."""
        matches = f"{self.match_count:,} {self.top.kind.value}{'' if self.match_count == 1 else 's'}"
        return f"{len(self.slots)} of {matches}" if self.is_truncated else matches


def find_list_members(
    rights: Rights, facts: Mapping[int, VisibleBrokerState], top: TopRanking, window: Window
) -> ListMembers:
    """Return a list's members.

    In a rolling window, these are objects that exist now. In a fixed window, they are objects that have data in it.
    """
    by_broker = [
        find_candidates(rights, broker, top, None if window.is_rolling else window.start_ms)
        for broker in facts.values()
        if top.broker_id in {None, broker.id}
    ]
    all_fit = window.is_rolling and sum(len(candidates.slots) for candidates in by_broker) <= top.number
    leaders: list[tuple[float, ChartSeries, int]] = []
    match_count = 0
    for candidates in by_broker:
        if not len(candidates.slots):
            continue
        slots, scores = candidates.slots, _score_candidates(candidates, top, None if all_fit else window)
        if not window.is_rolling:
            slots, scores = slots[~np.isnan(scores)], scores[~np.isnan(scores)]
        match_count += len(slots)
        scores = np.where(np.isnan(scores), -np.inf, scores)
        # In a tie, the older object wins, so that idle queues don't take turns.
        for row in np.argsort(-scores, kind="stable")[: top.number].tolist():
            member = candidates.get_object(int(slots[row]))
            leaders.append((float(scores[row]), build_series(top, candidates.broker.id, member), member.slot))
    leaders.sort(key=lambda leader: -leader[0])
    return ListMembers(top, {series: slot for _, series, slot in leaders[: top.number]}, match_count)


def _score_candidates(candidates: Candidates, top: TopRanking, window: Window | None) -> NDArray[np.float64]:
    broker = candidates.broker
    if top.kind is Kind.BROKER and not broker.sees_all_vhosts:
        # The broker's own total would reveal activity in hidden vhosts.
        scores = _score_objects(broker, Kind.VHOST, broker.vhost_slots, top, window)
        return np.array([np.nan if np.isnan(scores).all() else np.nansum(scores)])
    return _score_objects(broker, top.kind, candidates.slots, top, window)


def _score_objects(
    broker: VisibleBrokerState, kind: Kind, slots: NDArray[np.uint32], top: TopRanking, window: Window | None
) -> NDArray[np.float64]:
    """Return the values to rank by. Without a window, and for objects too new to be ranked, use the current value."""
    snapshot = broker.snapshot
    if window is not None and not window.is_rolling:
        # A cached period must not gain polls later.
        end_ms = max(window.start_ms, min(window.end_ms, broker.at_ms or window.end_ms))
        return get_ranking_values(broker.id, kind, top.measure, top.by, [(window.start_ms, end_ms)], slots)
    if snapshot is None:
        return np.full(len(slots), np.nan)
    current = select_values((snapshot.table(kind).slots, get_metric_column(snapshot, kind, top.measure)), slots)
    if window is None:
        return current
    # The range `all` grows constantly. Rounding it up keeps its periods cached.
    span_ms = get_range(window.range)[1] or 1 << window.span_ms.bit_length()
    past = get_ranking_values(broker.id, kind, top.measure, top.by, split_rolling_range(span_ms, snapshot.at_ms), slots)
    return np.where(np.isnan(past), current, past)
