"""Accumulates counters into totals that don't drop or jump when a node restarts.

A total combines the counters of several nodes, vhosts or queues. Each poll adds the amount that each counter has grown
since the baseline, which is the last snapshot for which every node responded. There are three special cases:

- If a counter decreased or its node restarted, the counter was reset, so its whole value is added.
- If a counter did not exist at the baseline, its whole value is added.
- If a counter existed but its baseline value is unknown, nothing is added.

After a change of source, the increase is unknown. Totals then restart at zero, so that rates have a gap, not a dip.
"""

import math
from collections.abc import Collection

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.core.decoders import decode_stored_json

# Names of the parts that are not nodes.
OVERVIEW, VHOST = "overview", "vhost:"


class RawCounters(msgspec.Struct, frozen=True):
    """The counter values as reported for each node, each vhost and the whole cluster.

    - `source`: the API that reported them. Different APIs start counting at different times, so their values are never
      compared.
    - `counts`: the current values. A node's values include its `uptime` in seconds.
    - `away`: the last known values of absent nodes.
    """

    source: str = ""
    counts: dict[str, dict[str, float]] = {}
    away: dict[str, dict[str, float]] = {}

    @property
    def node_names(self) -> frozenset[str]:
        return frozenset(part for part in self.counts if part != OVERVIEW and not part.startswith(VHOST))

    def get_last_known_counter_values(self, part: str) -> dict[str, float] | None:
        """Return the last known counter values of a node or vhost, or None if it was never seen."""
        return self.counts.get(part) or self.away.get(part)


def keep_counters_of_absent_nodes(now: RawCounters, base: RawCounters | None) -> RawCounters:
    """Return the current counters, plus the last known values of nodes that are now absent."""
    if base is None or base.source != now.source:
        return now
    before = base.away | {node: base.counts[node] for node in base.node_names}
    return msgspec.structs.replace(
        now, away={node: counts for node, counts in before.items() if node not in now.counts}
    )


def compute_counter_increase(now: float, base: float | None, *, shared: bool = False) -> float:
    """Return how much a counter increased from `base` to `now`.

    If the counter decreased, it is assumed to have been reset, and the result is `now`. However, a counter that is
    summed over nodes (`shared=True`) also decreases when a node leaves, so in that case the result is NaN.

    The result is NaN if `now` is unknown, and 0 if `base` is unknown.
    """
    if math.isnan(now):
        return math.nan
    if base is None or math.isnan(base):
        return 0.0
    return now - base if now >= base else math.nan if shared else now


def compute_counter_running_total(
    counter: str,
    now: RawCounters,
    base: RawCounters | None,
    sum_at_base: float,
    restarted: Collection[str] = (),
    *,
    nodes: int = 1,
) -> float:
    """Return a counter's running total: the previous total plus the increase on each node.

    The result is NaN if any node's current value is unknown.

    - `sum_at_base`: the previous total. If it is NaN, the total restarts at zero, so it can't jump across the gap.
    - `restarted`: the nodes whose counters were reset by a restart.
    - `nodes`: the number of nodes in the cluster.
    """
    values = {part: counts.get(counter, math.nan) for part, counts in now.counts.items()}
    if not values or any(math.isnan(value) for value in values.values()):
        return math.nan
    if base is None:
        return float(sum(values.values()))
    if base.source != now.source or math.isnan(sum_at_base):
        return 0.0
    return sum_at_base + sum(
        value
        if part in restarted and base.get_last_known_counter_values(part)
        else compute_counter_increase(
            value, (base.get_last_known_counter_values(part) or {}).get(counter), shared=part == OVERVIEW and nodes > 1
        )
        for part, value in values.items()
    )


def compute_counter_increases(
    now: NDArray[np.float64], base: NDArray[np.float64], in_base: NDArray[np.bool_]
) -> NDArray[np.float64]:
    """Return how much each counter increased from `base` to `now`.

    The mask `in_base` is False for new counters, which are treated as starting at zero. For all other counters, an
    unknown `base` value gives an increase of 0. An unknown `now` value always gives NaN.
    """
    with np.errstate(invalid="ignore"):
        difference = np.where(now >= base, now - base, now)
    difference = np.where(in_base & np.isnan(base), 0.0, difference)
    difference = np.where(in_base, difference, now)
    return np.where(np.isnan(now), np.nan, difference)


def encode_raw_counters(parts: RawCounters) -> bytes:
    """Encode the counter values as JSON, omitting unknown values."""

    def drop_unknown_counts(by_part: dict[str, dict[str, float]]) -> dict[str, dict[str, float]]:
        return {
            part: {name: count for name, count in counts.items() if not math.isnan(count)}
            for part, counts in by_part.items()
        }

    return msgspec.json.encode(
        RawCounters(parts.source, drop_unknown_counts(parts.counts), drop_unknown_counts(parts.away))
    )


def decode_raw_counters(stored: bytes | memoryview) -> RawCounters | None:
    return decode_stored_json(stored, RawCounters)
