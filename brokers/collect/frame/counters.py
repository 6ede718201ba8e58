"""Sums of counters that neither fall nor leap: what each part counted since the base is added to the sum at the base.

A part is a node (global counters are counted by node) or a vhost or queue. A part that counts less than at the base has
restarted, and what it counts now was counted since; a part that the base does not know adds nothing where its past is
unknown, and all it counts where it began after the base. A node that runs for a shorter time than when it was last
there has restarted even where it counts more by now. Pure.
"""

from __future__ import annotations

import math
from collections.abc import Collection

import msgspec
import numpy as np
from numpy.typing import NDArray

# Parts that are no nodes.
OVERVIEW, VHOST = "overview", "vhost:"


class Parts(msgspec.Struct, frozen=True):
    """What each part had counted by itself at the base: part → counter → value. `source` tells who counted.

    Values of different sources are never compared: the management API and Prometheus count the same things from
    different starts. `away` has what nodes that are away had counted when they were last there. Of a node there is its
    `uptime`, too, in seconds.
    """

    source: str = ""
    counts: dict[str, dict[str, float]] = {}
    away: dict[str, dict[str, float]] = {}

    @property
    def nodes(self) -> frozenset[str]:
        """The nodes among the parts."""
        return frozenset(part for part in self.counts if part != OVERVIEW and not part.startswith(VHOST))

    def of(self, part: str) -> dict[str, float] | None:
        """Return what a part counted when it was last there, None where it never was."""
        return self.counts.get(part) or self.away.get(part)


def remembering(now: Parts, base: Parts | None) -> Parts:
    """Return the parts with what nodes had counted that were there at the base, or before, and are away now."""
    if base is None or base.source != now.source:
        return now
    before = base.away | {node: base.counts[node] for node in base.nodes}
    return msgspec.structs.replace(
        now, away={node: counts for node, counts in before.items() if node not in now.counts}
    )


def growth(now: float, base: float | None, *, shared: bool = False) -> float:
    """Return what one part counted since the base; NaN where its count is unknown, 0 where the base has none of it.

    `shared`: several nodes count it together. It falls when one of them goes, and what the others had counted by then
    is nothing new.
    """
    if math.isnan(now):
        return math.nan
    if base is None or math.isnan(base):
        return 0.0
    return now - base if now >= base else 0.0 if shared else now


def accumulate(
    counter: str,
    now: Parts,
    base: Parts | None,
    sum_at_base: float,
    restarted: Collection[str] = (),
    *,
    nodes: int = 1,
) -> float:
    """Return the sum of a counter over all parts, accumulated since the base; `restarted` names parts that began anew.

    `nodes`: so many the cluster has.

    NaN where a part's count is unknown. Where there is no base, or it was of another source and has no sum, the sum
    starts with what the parts have counted so far.
    """
    values = {part: counts.get(counter, math.nan) for part, counts in now.counts.items()}
    if not values or any(math.isnan(value) for value in values.values()):
        return math.nan
    if base is None or math.isnan(sum_at_base):
        return float(sum(values.values()))
    if base.source != now.source:
        return sum_at_base
    return sum_at_base + sum(
        value
        if part in restarted and base.of(part)
        else growth(value, (base.of(part) or {}).get(counter), shared=part == OVERVIEW and nodes > 1)
        for part, value in values.items()
    )


def grown(now: NDArray[np.float64], base: NDArray[np.float64], in_base: NDArray[np.bool_]) -> NDArray[np.float64]:
    """Return what each of many parts counted since the base; NaN where its count is unknown.

    `in_base` tells which of them the base has a row for: one without a row began after the base and adds all it
    counts, one whose count at the base is unknown adds nothing.
    """
    with np.errstate(invalid="ignore"):
        difference = np.where(now >= base, now - base, now)
    difference = np.where(in_base & np.isnan(base), 0.0, difference)
    difference = np.where(in_base, difference, now)
    return np.where(np.isnan(now), np.nan, difference)


def encode(parts: Parts) -> bytes:
    """Return the parts as JSON; unknown counts are left out."""

    def known(by_part: dict[str, dict[str, float]]) -> dict[str, dict[str, float]]:
        return {
            part: {name: count for name, count in counts.items() if not math.isnan(count)}
            for part, counts in by_part.items()
        }

    return msgspec.json.encode(Parts(parts.source, known(parts.counts), known(parts.away)))


def decode(stored: bytes | memoryview) -> Parts | None:
    """Return stored parts, None where there are none."""
    try:
        return msgspec.json.decode(bytes(stored), type=Parts) if stored else None
    except msgspec.MsgspecError:
        return None
