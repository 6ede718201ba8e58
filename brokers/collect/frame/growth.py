"""What queues and exchanges counted since the base, also where nodes went, came back or restarted meanwhile. Pure.

Each node counts what its own clients did, and RabbitMQ's count of an object is the sum over nodes. So it falls when a
node goes, though nothing was uncounted, and holds the node's new count when that is back. What the remaining nodes had
counted at the base is known while this process remembers it; else only what is sure is added.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass

import numpy as np
from numpy.typing import NDArray

from brokers.collect.answers.families import EXCHANGE_COUNTERS, QUEUE_COUNTERS
from brokers.collect.answers.types import Samples, Scrape
from brokers.collect.frame import counters
from brokers.collect.frame.counter_source import Base, CounterSource, Tallies
from brokers.collect.frame.labels import LabelCache
from brokers.collect.frame.queues import node_sum
from brokers.series.codec import EMPTY, Table
from brokers.series.current import aligned
from brokers.series.metrics import Kind

_Exposed = Mapping[str, Mapping[str, Samples]]
_FAMILIES: dict[Kind, dict[str, tuple[str, ...]]] = {
    Kind.QUEUE: QUEUE_COUNTERS,
    Kind.EXCHANGE: {name: (family,) for name, family in EXCHANGE_COUNTERS.items()},
}
_COUNTED = frozenset(family for names in _FAMILIES.values() for several in names.values() for family in several)


def tallies(scrape: Scrape, before: Tallies) -> Tallies:
    """Return what is to be remembered after a tick: that of `before` where this one did not report all counts."""
    if scrape.uncounted or not scrape.exposed or len(scrape.exposed) < 2:
        return before
    kept = {
        node: {name: samples for name, samples in families.items() if name in _COUNTED}
        for node, families in scrape.exposed.items()
    }
    return Tallies(scrape.at_ms, kept)


@dataclass(frozen=True, slots=True)
class NodeChanges:
    """The nodes that told their counts, by what became of them since the base."""

    # They were there then, and went on counting.
    steady: frozenset[str]
    # They began anew since: all that they count was counted since.
    anew: frozenset[str]
    # What a node had counted then is not in the counts any more.
    lost: bool

    @classmethod
    def since(cls, base: Base, scrape: Scrape, restarted: frozenset[str]) -> NodeChanges | None:
        """Compare with the base; None where the nodes are those of then."""
        if base.parts is None or scrape.exposed is None:
            return None
        now, then = frozenset(scrape.exposed), frozenset(base.parts.nodes)
        if now == then and not restarted:
            return None
        return cls((now & then) - restarted, now & restarted, bool(then - now) or bool(then & restarted))


def grown(
    table: Table,
    kind: Kind,
    names: tuple[str, ...],
    base: Base,
    reading: CounterSource,
    scrape: Scrape,
    labels: LabelCache,
    restarted: frozenset[str] = frozenset(),
) -> dict[str, NDArray[np.float64]]:
    """Return what each object of a table counted since the base, by counter.

    `restarted` names the nodes that began anew since they were last there.
    """
    now = {name: table.column(name) for name in names}
    if base.frame is None:  # the first snapshot starts with what was counted before it
        return now
    if base.parts is None or base.parts.source != reading.source:
        # One after a change of source starts with nothing.
        return {name: np.where(np.isnan(values), np.nan, 0.0) for name, values in now.items()}
    changed = NodeChanges.since(base, scrape, restarted)
    if changed is not None and reading.counted:
        return {name: _apart(table, kind, name, base, changed, scrape, labels) for name in names}
    since = {name: counters.grown(now[name], *_at_base(table, kind, name, base)) for name in names}
    # Every node told, and none has a count of it: it is on a node that is away, and counted nothing.
    return {name: np.nan_to_num(values) for name, values in since.items()} if reading.counted else since


def _apart(
    table: Table,
    kind: Kind,
    name: str,
    base: Base,
    nodes: NodeChanges,
    scrape: Scrape,
    labels: LabelCache,
) -> NDArray[np.float64]:
    """Count node by node. An object that nobody tells of, on a node that is away, counted nothing."""
    slots, families = labels.placing.wide(table.slots), _FAMILIES[kind][name]
    exposed = scrape.exposed or {}

    def counted(by_node: _Exposed, which: frozenset[str]) -> NDArray[np.float64]:
        chosen = {node: by_node[node] for node in which if node in by_node}
        return np.nan_to_num(node_sum(chosen, labels, kind, families, slots))

    if nodes.lost and base.frame is not None and base.tallies.at_ms == base.frame.at_ms:
        before = counted(base.tallies.exposed, nodes.steady)
    else:
        # It may include the share of a node that is away: what goes beyond it was counted since for sure.
        before = np.nan_to_num(_at_base(table, kind, name, base)[0])
    return np.maximum(counted(exposed, nodes.steady) - before, 0.0) + counted(exposed, nodes.anew)


def _at_base(table: Table, kind: Kind, name: str, base: Base) -> tuple[NDArray[np.float64], NDArray[np.bool_]]:
    """Return what each object had counted at the base, and whether that has it."""
    before = base.frame.table(kind) if base.frame is not None else EMPTY
    if before.slots is table.slots:
        return before.column(name), np.ones(len(table.slots), dtype=np.bool_)
    return aligned(before, table.slots, name), np.isin(table.slots, before.slots)
