"""Chooses the members of a chart's list: all matching objects, or the highest-ranked if too many match."""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.core.units.plurals import format_count_with_noun
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.rolling_ranking import get_ranking, split_rolling_range
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.top import RankingValues, select_values
from dashboard.accounts.rights import Rights
from dashboard.charts.plots.chart_url import ChartSeries, TopRanking
from dashboard.charts.queries.list_candidates import Candidates, build_series, find_candidates
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.time_range.window import Window, get_range

# With more objects, a page doesn't wait for their history to be ranked.
_MOST_RANKED_AT_ONCE = 250
# In a live range, the last value of an existing object is recent.
_LAST_VALUE_MS = 60_000


@dataclass(frozen=True, slots=True)
class ListMembers:
    """A list's series with their object IDs, in rank order, and the number of objects that match."""

    top: TopRanking
    slots: Mapping[ChartSeries, int]
    match_count: int
    # The history is still being ranked, so current values chose the members.
    is_provisional: bool = False
    # The series whose name also matches in another vhost.
    ambiguous: frozenset[ChartSeries] = frozenset()

    @property
    def is_truncated(self) -> bool:
        return len(self.slots) < self.match_count

    @property
    def count_text(self) -> str:
        """A count such as `3 queues` or `10 of 37 queues`."""
        matches = format_count_with_noun(self.match_count, self.top.kind.value)
        if self.is_provisional:
            matches += " by current value (ranking…)"
        return f"{len(self.slots)} of {matches}" if self.is_truncated else matches


def find_list_members(
    rights: Rights, facts: Mapping[int, VisibleBrokerState], top: TopRanking, window: Window, *, room: int, wait: bool
) -> ListMembers:
    """Return a list's members. The chart shows at least `room` of them, so that many need no ranking.

    In a rolling window, these are objects that exist now. In a fixed window, they are objects that have data in it.
    """
    by_broker = [
        find_candidates(rights, broker, top, None if window.is_rolling else (window.start_ms, window.end_ms))
        for broker in facts.values()
        if top.broker_id in {None, broker.id}
    ]
    all_fit = window.is_rolling and sum(len(candidates.slots) for candidates in by_broker) <= min(top.number, room)
    leaders: list[tuple[float, ChartSeries, int]] = []
    match_count, is_provisional = 0, False
    for candidates in by_broker:
        if not len(candidates.slots):
            continue
        history = None if all_fit else _rank_history(candidates.broker, top, window, wait=wait)
        is_provisional |= history is None and not all_fit
        slots, scores = candidates.slots, _score_candidates(candidates, top, history, window)
        if history is not None and not window.is_rolling:
            slots, scores = slots[~np.isnan(scores)], scores[~np.isnan(scores)]
        match_count += len(slots)
        scores = np.where(np.isnan(scores), -np.inf, -scores if top.lowest else scores)
        # In a tie, the older object wins, so that idle queues don't take turns.
        for row in np.argsort(-scores, kind="stable")[: top.number].tolist():
            member = candidates.get_object(int(slots[row]))
            leaders.append((float(scores[row]), build_series(top, candidates.broker.id, member), member.slot))
    leaders.sort(key=lambda leader: -leader[0])
    members = {series: slot for _, series, slot in leaders[: top.number]}
    by_id = {candidates.broker.id: candidates for candidates in by_broker}
    ambiguous = frozenset(series for series in members if by_id[series.broker_id].has_namesake(series.name))
    return ListMembers(top, members, match_count, is_provisional, ambiguous)


def _get_ranked_kind(broker: VisibleBrokerState, top: TopRanking) -> Kind:
    """A broker's own total would reveal activity in hidden vhosts, so limited users rank it by their vhosts."""
    return broker.kind if top.kind is Kind.BROKER else top.kind


def _rank_history(broker: VisibleBrokerState, top: TopRanking, window: Window, *, wait: bool) -> RankingValues | None:
    """Return the values over the window, or None if they are still being read."""
    kind, latest_ms = _get_ranked_kind(broker, top), broker.at_ms or window.end_ms
    if window.is_rolling:
        # The range `all` grows constantly. Rounding it up keeps its periods cached.
        span_ms = get_range(window.range)[1] or 1 << window.span_ms.bit_length()
        span_ms = min(span_ms, _LAST_VALUE_MS) if top.by == "last" else span_ms
        ranking = get_ranking(broker.id, kind, top.measure, top.by, span_ms)
        periods = split_rolling_range(span_ms, latest_ms)
    else:
        # If the requested end is in the future, the window grows with each poll.
        is_growing = window.end_ms >= latest_ms
        ranking = get_ranking(broker.id, kind, top.measure, top.by, (window.start_ms, is_growing or window.end_ms))
        periods = [(window.start_ms, max(window.start_ms, min(window.end_ms, latest_ms)))]
    if wait or broker.snapshot is None or len(broker.snapshot.table(kind).slots) <= _MOST_RANKED_AT_ONCE:
        ranking.update(periods)
    else:
        ranking.update_in_background(periods)
    return ranking.values


def _score_candidates(
    candidates: Candidates, top: TopRanking, history: RankingValues | None, window: Window
) -> NDArray[np.float64]:
    """Return the values to rank by. Objects whose history is not ranked yet get their current value."""
    broker, kind = candidates.broker, _get_ranked_kind(candidates.broker, top)
    slots = candidates.slots if kind is top.kind else broker.vhost_slots
    scores = np.full(len(slots), np.nan) if history is None else select_values(history, slots)
    if broker.snapshot is not None and (window.is_rolling or history is None) and np.isnan(scores).any():
        current = broker.snapshot.table(kind).slots, get_metric_column(broker.snapshot, kind, top.measure)
        scores = np.where(np.isnan(scores), select_values(current, slots), scores)
    return scores if kind is top.kind else np.array([np.nan if np.isnan(scores).all() else np.nansum(scores)])
