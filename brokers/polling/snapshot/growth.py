"""Computes how much queue and exchange counters increased when nodes leave, return or restart.

Each counter is a sum over all nodes, so it drops when a node leaves and jumps when the node returns. Correcting for
this requires each node's earlier values, which are cached in memory. Without them, the computed increase is only a
lower bound.
"""

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import maximum
from brokers.metrics.series.codec import EMPTY, Table
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.families import EXCHANGE_COUNTERS, QUEUE_COUNTERS
from brokers.polling.responses.types import Samples, Scrape
from brokers.polling.snapshot import counters
from brokers.polling.snapshot.counter_source import CounterBaseline, CounterSource, NodeCounters
from brokers.polling.snapshot.labels import LabelCache
from brokers.polling.snapshot.queues import sum_across_nodes

_Exposed = Mapping[str, Mapping[str, Samples]]
_FAMILIES: dict[Kind, dict[str, tuple[str, ...]]] = {
    Kind.QUEUE: QUEUE_COUNTERS,
    Kind.EXCHANGE: {name: (family,) for name, family in EXCHANGE_COUNTERS.items()},
}
_COUNTED = frozenset(family for names in _FAMILIES.values() for several in names.values() for family in several)


def capture_node_counters(scrape: Scrape, before: NodeCounters) -> NodeCounters:
    """Return each node's counters for the next poll, or `before` if some are missing or there is only one node."""
    if scrape.has_missing_counters or not scrape.exposed or len(scrape.exposed) < 2:
        return before
    kept = {
        node: {name: samples for name, samples in families.items() if name in _COUNTED}
        for node, families in scrape.exposed.items()
    }
    return NodeCounters(scrape.at_ms, kept)


@dataclass(frozen=True, slots=True)
class NodeChanges:
    """The nodes that kept running, restarted or left since the last poll in which all nodes responded."""

    # Nodes that have been running continuously.
    steady: frozenset[str]
    # Nodes that restarted, so their whole count is new.
    anew: frozenset[str]
    # True if any node's baseline count is no longer included in the sums.
    lost: bool

    @classmethod
    def from_scrape(cls, base: CounterBaseline, scrape: Scrape, restarted: frozenset[str]) -> NodeChanges | None:
        """Return how the nodes changed since the baseline snapshot, or None if they didn't change."""
        if base.parts is None or scrape.exposed is None:
            return None
        now, then = frozenset(scrape.exposed), frozenset(base.parts.node_names)
        if now == then and not restarted:
            return None
        return cls((now & then) - restarted, now & restarted, bool(then - now) or bool(then & restarted))


def compute_counter_increase_per_object(
    table: Table,
    kind: Kind,
    names: tuple[str, ...],
    base: CounterBaseline,
    reading: CounterSource,
    scrape: Scrape,
    labels: LabelCache,
    restarted: frozenset[str] = frozenset(),
) -> dict[str, NDArray[np.float64]]:
    """Return the counter increases of each queue or exchange, keyed by counter name.

    Increases are measured from the last snapshot for which every node responded. `restarted` lists the nodes whose
    counters have since been reset by a restart.
    """
    now = {name: table.column(name) for name in names}
    if base.frame is None:  # the first snapshot starts from the broker's existing counts
        return now
    if base.parts is None or base.parts.source != reading.source:
        # After a change of source, the totals restart at zero.
        return {name: np.where(np.isnan(values), np.nan, 0.0) for name, values in now.items()}
    changed = NodeChanges.from_scrape(base, scrape, restarted)
    if changed is not None and reading.counted:
        return {name: _compute_increase_by_node(table, kind, name, base, changed, scrape, labels) for name in names}
    since = {
        name: counters.compute_counter_increases(now[name], *_get_previous_counter_values(table, kind, name, base))
        for name in names
    }
    # If every node responded and none has a count, the object is on an absent node and had no activity.
    return {name: np.nan_to_num(values) for name, values in since.items()} if reading.counted else since


def _compute_increase_by_node(
    table: Table,
    kind: Kind,
    name: str,
    base: CounterBaseline,
    nodes: NodeChanges,
    scrape: Scrape,
    labels: LabelCache,
) -> NDArray[np.float64]:
    """Return each object's increase, allowing for nodes that restarted or left. It is zero if no node reports it."""
    slots, families = labels.placing.to_int64(table.slots), _FAMILIES[kind][name]
    exposed = scrape.exposed or {}

    def sum_for_nodes(by_node: _Exposed, which: frozenset[str]) -> NDArray[np.float64]:
        chosen = {node: by_node[node] for node in which if node in by_node}
        return np.nan_to_num(sum_across_nodes(chosen, labels, kind, families, slots))

    if nodes.lost and base.frame is not None and base.tallies.at_ms == base.frame.at_ms:
        before = sum_for_nodes(base.tallies.exposed, nodes.steady)
    else:
        # The baseline may include an absent node's share, so the difference is a lower bound.
        before = np.nan_to_num(_get_previous_counter_values(table, kind, name, base)[0])
    return maximum(sum_for_nodes(exposed, nodes.steady) - before, 0.0) + sum_for_nodes(exposed, nodes.anew)


def _get_previous_counter_values(
    table: Table, kind: Kind, name: str, base: CounterBaseline
) -> tuple[NDArray[np.float64], NDArray[np.bool_]]:
    """Return each object's counter value in the baseline snapshot, and a mask of the objects that existed then."""
    before = base.frame.table(kind) if base.frame is not None else EMPTY
    if before.slots is table.slots:
        return before.column(name), np.ones(len(table.slots), dtype=np.bool_)
    return get_metric_values_for_objects(before, table.slots, name), np.isin(table.slots, before.slots)
