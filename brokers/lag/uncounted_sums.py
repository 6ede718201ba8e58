"""Counters of vhosts and exchanges that leave messages out, where those of queues do. Pure.

A vhost's counts are added up from its exchanges and queues, so they lack what these lack. Nothing tells how much of
what other protocols send and take is a vhost's own: its counts are unknown unless all of it would be next to nothing.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.lag.uncounted import COUNTERS, LATELY_MS, Floats, Uncounted
from brokers.series.codec import Table

# What publishers did is counted by exchange.
_OF_VHOSTS: Mapping[Uncounted, tuple[str, ...]] = {
    Uncounted.ENTERING: ("published", "confirmed"),
    Uncounted.LEAVING: COUNTERS[Uncounted.LEAVING],
}
_LEADING = {Uncounted.ENTERING: "published", Uncounted.LEAVING: "delivered"}
# A smaller share than this is no reason to say nothing.
_SHARE = 0.05
_SMOOTH = 0.3


@dataclass(slots=True)
class Sums:
    """What is remembered: by vhost's slot and counter its last sum, when that was, and its pace a second; by exchange's
    slot what it had counted and when that last grew."""

    vhosts: dict[tuple[int, str], tuple[float, int, float]] = field(default_factory=dict)
    exchanges: dict[int, tuple[float, int]] = field(default_factory=dict)


def of_vhosts(
    sums: Sums, table: Table, at_ms: int, lacking: Mapping[Uncounted, Iterable[int]], paces: Mapping[Uncounted, float]
) -> tuple[Table, frozenset[int]]:
    """Return vhosts with counters unknown that leave too much out, and the slots of those whose publishers do.

    `lacking`: slots of vhosts with a queue whose counters leave that out; `paces`: how much of it there is on the whole
    broker, a second.
    """
    columns = dict(table.columns)
    publishers: set[int] = set()
    for what, slots in lacking.items():
        for slot in slots:
            place = int(np.searchsorted(table.slots, slot))
            if place >= len(table.slots) or table.slots[place] != slot or _LEADING[what] not in columns:
                continue
            pace = _pace(sums, (slot, _LEADING[what]), float(columns[_LEADING[what]][place]), at_ms)
            if paces[what] <= _SHARE * pace:
                continue
            if what is Uncounted.ENTERING:
                publishers.add(slot)
            for name in _OF_VHOSTS[what]:
                if name in columns:
                    columns[name] = columns[name].copy()
                    columns[name][place] = np.nan
            sums.vhosts[slot, _LEADING[what]] = (0.0, at_ms, pace)
    return Table(table.slots, columns), frozenset(publishers)


def _pace(sums: Sums, key: tuple[int, str], now: float, at_ms: int) -> float:
    """Return how fast a sum grows. One that was unknown in the last snapshot begins anew in this one."""
    before, then_ms, pace = sums.vhosts.get(key, (now, at_ms, 0.0))
    if not np.isnan(now) and at_ms > then_ms:
        pace += _SMOOTH * (max(now - before, 0.0) / (at_ms - then_ms) * 1000.0 - pace)
    sums.vhosts[key] = (now, at_ms, pace)
    return pace


def of_exchanges(sums: Sums, table: Table, at_ms: int, where: NDArray[np.bool_]) -> Table:
    """Return exchanges with what was published unknown where that stands still, `where` other protocols may publish."""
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
