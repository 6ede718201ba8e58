"""Marks vhost and exchange counters as unknown if they are incomplete.

These counters include only AMQP 0-9-1 traffic. They are treated as incomplete if a vhost has a significant amount of
traffic over other protocols.
"""

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.metrics.counters.uncounted import COUNTERS, LATELY_MS, MissedTraffic
from brokers.metrics.series.codec import Table

# Publisher activity is counted per exchange.
_OF_VHOSTS: Mapping[MissedTraffic, tuple[str, ...]] = {
    MissedTraffic.ENTERING: ("published", "confirmed"),
    MissedTraffic.LEAVING: COUNTERS[MissedTraffic.LEAVING],
}
_LEADING = {MissedTraffic.ENTERING: "published", MissedTraffic.LEAVING: "delivered"}
# Uncounted traffic below this fraction is ignored.
_SHARE = 0.05
_SMOOTH = 0.3


@dataclass(slots=True)
class CounterHistory:
    """The most recent counter values of vhosts and exchanges.

    - `vhosts` maps each vhost counter to its last value, the time of that value and its rate per second.
    - `exchanges` maps each exchange to its last publish count and the time when that count last changed.
    """

    vhosts: dict[tuple[int, str], tuple[float, int, float]] = field(default_factory=dict)
    exchanges: dict[int, tuple[float, int]] = field(default_factory=dict)


def discard_incomplete_vhost_counters(
    sums: CounterHistory,
    table: Table,
    at_ms: int,
    lacking: Mapping[MissedTraffic, Iterable[int]],
    paces: Mapping[MissedTraffic, float],
) -> tuple[Table, frozenset[int]]:
    """Set vhost counters to NaN if they omit a significant amount of traffic.

    `lacking` holds the IDs of the vhosts whose counters are incomplete, and `paces` holds the broker's uncounted
    messages per second. Both have separate entries for incoming and outgoing traffic.

    Return the updated table and the IDs of the vhosts whose publish counters were set to NaN.
    """
    columns = dict(table.columns)
    publishers: set[int] = set()
    for what, slots in lacking.items():
        for slot in slots:
            place = int(np.searchsorted(table.slots, slot))
            if place >= len(table.slots) or table.slots[place] != slot or _LEADING[what] not in columns:
                continue
            pace = _update_smoothed_rate(sums, (slot, _LEADING[what]), float(columns[_LEADING[what]][place]), at_ms)
            if paces[what] <= _SHARE * pace:
                continue
            if what is MissedTraffic.ENTERING:
                publishers.add(slot)
            for name in _OF_VHOSTS[what]:
                if name in columns:
                    columns[name] = columns[name].copy()
                    columns[name][place] = np.nan
            sums.vhosts[slot, _LEADING[what]] = (0.0, at_ms, pace)
    return Table(table.slots, columns), frozenset(publishers)


def _update_smoothed_rate(sums: CounterHistory, key: tuple[int, str], now: float, at_ms: int) -> float:
    """Update a counter's moving average rate with its latest value, `now`, and return the rate."""
    before, then_ms, pace = sums.vhosts.get(key, (now, at_ms, 0.0))
    if not np.isnan(now) and at_ms > then_ms:
        pace += _SMOOTH * (max(now - before, 0.0) / (at_ms - then_ms) * 1000.0 - pace)
    sums.vhosts[key] = (now, at_ms, pace)
    return pace


def discard_incomplete_exchange_counters(
    sums: CounterHistory, table: Table, at_ms: int, where: NDArray[np.bool_]
) -> Table:
    """Set the publish counters in `where` to NaN if they haven't changed recently, because they may miss traffic."""
    published = table.columns.get("published")
    if published is None or not where.any():
        return table
    if len(sums.exchanges) > len(table.slots):
        present = set(table.slots.tolist())
        sums.exchanges = {slot: last for slot, last in sums.exchanges.items() if slot in present}
    marked: Floats = published.copy()
    for place in np.flatnonzero(where & ~np.isnan(published)).tolist():
        slot, now = int(table.slots[place]), float(published[place])
        before, grew_ms = sums.exchanges.get(slot, (now, 0))
        if now != before:
            grew_ms = at_ms
        sums.exchanges[slot] = (now, grew_ms)
        if at_ms - grew_ms > LATELY_MS:
            marked[place] = np.nan
    return Table(table.slots, {**table.columns, "published": marked})
