"""From a tick's answers to a snapshot: tables of broker, nodes, vhosts, exchanges and queues. Pure.

What was not told is NaN. A node that should run and did not answer makes the snapshot incomplete: its queues stay in
it, unknown, and every sum that it has a part in is unknown; nothing turns to zero. The same holds for the message
totals that include a queue on a node that is known to be down.
"""

from __future__ import annotations

import math
from collections.abc import Mapping
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from brokers.collect.answers.families import (
    CHANNELS,
    DEAD_LETTERED,
    EXCHANGE_COUNTERS,
    GLOBAL_COUNTERS,
    NODE_GAUGES,
    UNCONFIRMED,
    VHOST_COUNTERS,
)
from brokers.collect.answers.types import NO_SAMPLES, NodeReport, Samples, Scrape
from brokers.collect.frame import counters
from brokers.collect.frame.counter_source import Base, CounterSource
from brokers.collect.frame.counters import Parts
from brokers.collect.frame.events import PolledBroker, PolledNode
from brokers.collect.frame.labels import LabelCache
from brokers.collect.frame.queues import figure_slots, head_timestamps, node_sum, queue_table
from brokers.collect.frame.slot_positions import summed
from brokers.collect.frame.unavailable import Unavailable, find_unavailable
from brokers.collect.frame.vhosts import vhost_table
from brokers.lag.queue_roles import roles_of
from brokers.rabbitmq.capabilities import release_of
from brokers.registry.slots import UNDEFINED
from brokers.series.codec import Frame, Table
from brokers.series.current import aligned
from brokers.series.metrics import METRICS, Kind

# No broker has so many of anything.
_MOST = 2.0**63
# What is told of a node's uptime may be as old as the broker's statistics.
_UPTIME_AGE_S = 120
# At a broker's usual interval of statistics it is not older than this.
_STATISTICS_AGE_S = 10


@dataclass(frozen=True, slots=True)
class BuiltSnapshot:
    """A snapshot, what its parts counted by themselves, what was seen of the broker as a whole.

    `contested`: queues that more than one node claims to lead. `heads`: by queue slot, what the publisher of the
    oldest message wrote into it as its time (Unix seconds); there where the tick asked for it, and not stored.
    `missing`: a queue that had figures has none now, and the definitions may tell why.
    """

    frame: Frame
    parts: Parts
    facts: PolledBroker
    contested: tuple[int, ...] = ()
    heads: Mapping[int, float] = field(default_factory=dict)
    missing: bool = False
    unavailable: Unavailable | None = None


def build(scrape: Scrape, labels: LabelCache, base: Base, reading: CounterSource, version: str = "") -> BuiltSnapshot:
    """Compute one snapshot. Every name in the answers must have its slot already."""
    scrape = replace(scrape, exposed=_possible(scrape.exposed))
    nodes = _nodes(scrape)
    down = any(node.running is False for node in nodes)
    all_answered = not scrape.silent and not down and not (scrape.partial and not (scrape.queues or scrape.listed))
    queues = queue_table(
        scrape,
        labels,
        base.last,
        all_answered=all_answered,
        counted=reading.counted,
        counters_exposed=reading.counters_exposed,
        release=release_of(version),
    )
    node_table, node_parts = _node_table(scrape, labels, nodes, queues.leaders)
    base = _comparable(scrape, node_table, base)
    parts = counters.remembering(_parts(scrape, reading, node_parts), base.parts)
    exchanges = exchange_table(scrape, labels, reading)
    restarted = _restarted(scrape, nodes, node_table, labels, base)
    unavailable = find_unavailable(queues.table, node_table, labels)
    vhosts = vhost_table(scrape, labels, queues, exchanges, base, reading, parts, restarted, unavailable.slots)
    tables = {
        Kind.BROKER: _broker_table(scrape, labels, nodes, vhosts, queues.table, base, parts, restarted, unavailable),
        Kind.NODE: node_table,
        Kind.VHOST: vhosts,
        Kind.EXCHANGE: exchanges,
        Kind.QUEUE: queues.table,
    }
    tables = {kind: _finite(table) for kind, table in tables.items()}
    frame = Frame(scrape.at_ms, tables, complete=not scrape.silent)
    facts = _facts(nodes, node_table, labels, version, scrape.at_ms, listed=scrape.nodes is not None)
    heads = head_timestamps(scrape, labels)
    labels.let_go(scrape.at_ms)
    return BuiltSnapshot(frame, parts, facts, queues.contested, heads, queues.missing, unavailable)


def _possible(
    exposed: Mapping[str, Mapping[str, Samples]] | None,
) -> Mapping[str, Mapping[str, Samples]] | None:
    """Return what nodes tell, with figures below zero unknown: nothing that is read of a broker can be that."""
    if exposed is None:
        return None
    return {
        node: {
            family: (labels, np.where(values < 0, math.nan, values) if (values < 0).any() else values)
            for family, (labels, values) in families.items()
        }
        for node, families in exposed.items()
    }


def value(families: Mapping[str, Samples], name: str) -> float:
    """Return a family's total over its labels, NaN where it is missing or has no samples."""
    labels, values = families.get(name, NO_SAMPLES)
    if not len(values):
        return math.nan
    if name.startswith(DEAD_LETTERED):
        # With the strategy `disabled` there was no dead-letter exchange: the message was dropped.
        return float(sum(count for raw, count in zip(labels, values, strict=True) if b'"disabled"' not in raw))
    return float(values.sum())


def _nodes(scrape: Scrape) -> list[NodeReport]:
    """Return the cluster's nodes; without the management API's list those whose Prometheus was asked."""
    if scrape.nodes is not None:
        return list(scrape.nodes)
    answered = [NodeReport(name, running=True) for name in scrape.exposed or {}]
    return answered + [NodeReport(name) for name in scrape.silent]


def _node_table(
    scrape: Scrape, labels: LabelCache, nodes: list[NodeReport], leaders: Mapping[str, int]
) -> tuple[Table, dict[str, dict[str, float]]]:
    rows: dict[int, dict[str, float]] = {}
    parts: dict[str, dict[str, float]] = {}
    for node in nodes:
        slot = labels.directory.slot(Kind.NODE, "", node.name)
        if slot is None:
            continue
        families = (scrape.exposed or {}).get(node.name)
        row = rows[slot] = _told_by_management(node)
        if families is not None:
            row |= {name: value(families, family) for name, family in NODE_GAUGES.items() if family in families}
            row["running"] = 1.0
            row["leaders"] = float(leaders.get(node.name, 0))
            counts = {
                counter: sum(value(families, family) for family in names) for counter, names in GLOBAL_COUNTERS.items()
            }
            parts[node.name] = counts | {"uptime": row["uptime"]}
            row["received"], row["confirmed"] = counts["published"], counts["confirmed"]
    return _table(Kind.NODE, rows), parts


def _comparable(scrape: Scrape, nodes: Table, base: Base) -> Base:
    """Return the base, without its counts where another broker answers by now: the address was edited or leads there.

    Its nodes may have the names of those before. They ran already at the base, and started at another moment.
    """
    if base.frame is None or base.parts is None:
        return base
    passed_s = (scrape.at_ms - base.frame.at_ms) / 1000
    uptime, then = nodes.column("uptime"), aligned(base.frame.table(Kind.NODE), nodes.slots, "uptime")
    with np.errstate(invalid="ignore"):
        others = (uptime > passed_s + _UPTIME_AGE_S) & (np.abs(uptime - then - passed_s) > _UPTIME_AGE_S)
    return replace(base, parts=Parts()) if others.any() else base


def _restarted(scrape: Scrape, nodes: list[NodeReport], table: Table, labels: LabelCache, base: Base) -> frozenset[str]:
    """Return the nodes that started anew since they were last there: what they had counted is lost.

    Such a node runs for a shorter time than it did then, or than has passed since.
    """
    if base.frame is None:
        return frozenset()
    passed_s = (scrape.at_ms - base.frame.at_ms) / 1000
    before = base.frame.table(Kind.NODE)
    restarted = set()
    for node in nodes:
        exposed = (scrape.exposed or {}).get(node.name)
        if exposed is not None and NODE_GAUGES["uptime"] not in exposed:
            continue  # what the management API tells instead is older
        slot = labels.directory.slot(Kind.NODE, "", node.name)
        then = (base.parts.of(node.name) if base.parts else None) or {}
        if slot is None:
            continue
        uptime = table.value(slot, "uptime")
        if uptime < then.get("uptime", before.value(slot, "uptime")) or uptime < passed_s - _STATISTICS_AGE_S:
            restarted.add(node.name)
    return frozenset(restarted)


def _told_by_management(node: NodeReport) -> dict[str, float]:
    row = {
        "running": _flag(node.running),
        "memory_used": node.memory_used,
        "memory_limit": node.memory_limit,
        "disk_free": node.disk_free,
        "disk_limit": node.disk_limit,
        "fd_used": node.fd_used,
        "fd_limit": node.fd_limit,
        "processes_used": node.processes_used,
        "processes_limit": node.processes_limit,
        "memory_alarm": _flag(node.memory_alarm),
        "disk_alarm": _flag(node.disk_alarm),
        "uptime": node.uptime_s,
    }
    if node.running is False:  # what is told of a node that is down was true before
        return {name: row[name] if name == "running" else math.nan for name in row}
    return row


def _parts(scrape: Scrape, reading: CounterSource, node_parts: dict[str, dict[str, float]]) -> Parts:
    # Where a node's Prometheus is not there, only the overview counts for all.
    counts = {} if scrape.partial else dict(node_parts)
    if scrape.by_overview and scrape.overview is not None:
        counts["overview"] = {name: scrape.overview.get(name, math.nan) for name in GLOBAL_COUNTERS}
    if scrape.vhosts is not None:
        for index, (_, name) in enumerate(scrape.vhosts.names):
            counts[f"vhost:{name}"] = {
                counter: float(scrape.vhosts.columns[counter][index])
                for counter in VHOST_COUNTERS
                if counter in scrape.vhosts.columns
            }
    return Parts(reading.source, counts)


def _broker_table(
    scrape: Scrape,
    labels: LabelCache,
    nodes: list[NodeReport],
    vhosts_told: Table,
    queues: Table,
    base: Base,
    parts: Parts,
    restarted: frozenset[str],
    unavailable: Unavailable,
) -> Table:
    row: dict[str, float] = dict.fromkeys(("ready", "unacked", "held_back", "consumers", "queues"), math.nan)
    if not scrape.told_nothing:  # the sum of no vhosts is zero only where somebody told of queues
        row = {name: float(vhosts_told.column(name).sum()) for name in row}
    vhosts = scrape.vhosts is not None or labels.directory.by_slot.get(Kind.VHOST)
    row["vhosts"] = float(len(vhosts_told.slots)) if vhosts else math.nan
    exchanges = labels.directory.by_slot.get(Kind.EXCHANGE, {}).values()
    # Those that only their counters tell of are not all: each vhost has some that nobody uses.
    listed = any(exchange.detail != UNDEFINED for exchange in exchanges)
    row["exchanges"] = float(sum(exchange.gone_ms is None for exchange in exchanges)) if listed else math.nan
    if nodes:
        row["nodes"] = float(len(nodes))
        row["nodes_running"] = float(sum(node.running is True for node in nodes))
    overview = scrape.overview or {}
    if not scrape.by_overview:
        row["connections"] = _over_nodes(scrape, NODE_GAUGES["connections"])
        row["channels"] = _over_nodes(scrape, CHANNELS)
        row["unconfirmed"], row["unconfirmed_highest"] = _unconfirmed(scrape)
    from_overview = ["connections", "channels", "exchanges", "queues", "consumers"]
    # The overview counts what streams hold, which is no backlog, and leaves out queues that are down.
    outage = unavailable.down or (len(unavailable.slots) and not scrape.told_nothing)
    if not outage and not roles_of(labels.directory, queues.slots).streams.any():
        from_overview += ["ready", "unacked"]
    for name in from_overview:
        if math.isnan(row.get(name, math.nan)) and scrape.by_overview:
            row[name] = overview.get(name, math.nan)
    previous = base.frame.table(Kind.BROKER) if base.frame else None
    tallies = Parts(
        parts.source, {part: counts for part, counts in parts.counts.items() if not part.startswith("vhost:")}
    )
    for counter in GLOBAL_COUNTERS:
        before = previous.value(0, counter) if previous else math.nan
        row[counter] = (
            math.nan
            if scrape.silent
            else counters.accumulate(counter, tallies, base.parts, before, restarted, nodes=labels.nodes)
        )
    return _table(Kind.BROKER, {0: row})


def _over_nodes(scrape: Scrape, family: str) -> float:
    if scrape.silent or not scrape.exposed:
        return math.nan
    return sum(value(families, family) for families in scrape.exposed.values())


def _unconfirmed(scrape: Scrape) -> tuple[float, float]:
    """Return what waits for a confirm on all channels, and on the channel where most does.

    Unknown in a tick that did not ask for it; where there is no channel, nothing waits.
    """
    total, highest = 0.0, 0.0
    for families in (scrape.exposed or {}).values():
        _, values = families.get(UNCONFIRMED, NO_SAMPLES)
        if not len(values) and value(families, CHANNELS) != 0:
            return math.nan, math.nan
        total += float(values.sum())
        highest = max(highest, float(values.max(initial=0.0)))
    return (math.nan, math.nan) if scrape.silent or not scrape.exposed else (total, highest)


def _facts(
    nodes: list[NodeReport], table: Table, labels: LabelCache, version: str, at_ms: int, *, listed: bool
) -> PolledBroker:
    polled: dict[str, PolledNode] = {}
    for node in nodes:
        slot = labels.directory.slot(Kind.NODE, "", node.name)
        row = -1 if slot is None else slot
        polled[node.name] = PolledNode(
            running=node.running,
            memory_alarm=_truth(table.value(row, "memory_alarm") if row >= 0 else math.nan),
            disk_alarm=_truth(table.value(row, "disk_alarm") if row >= 0 else math.nan),
            partitions=node.partitions,
            started_ms=None if math.isnan(node.uptime_s) else at_ms - int(node.uptime_s * 1000),
            said_ms=at_ms,
        )
    return PolledBroker(version, polled, listed)


def _table(kind: Kind, rows: Mapping[int, Mapping[str, float]]) -> Table:
    slots = sorted(rows)
    columns = {
        metric.name: np.array([rows[slot].get(metric.name, math.nan) for slot in slots], dtype=np.float64)
        for metric in METRICS[kind]
    }
    return Table(np.array(slots, dtype=np.uint32), columns)


def _finite(table: Table) -> Table:
    """Return the table with what is endless unknown: a limit that there is not, or what nobody can have counted."""
    endless = {name: np.abs(values) > _MOST for name, values in table.columns.items()}
    if not any(where.any() for where in endless.values()):
        return table
    columns = {name: np.where(endless[name], math.nan, values) for name, values in table.columns.items()}
    return Table(table.slots, columns)


def _flag(truth: bool | None) -> float:
    return math.nan if truth is None else float(truth)


def _truth(flag: float) -> bool | None:
    return None if math.isnan(flag) else flag > 0


def exchange_table(scrape: Scrape, labels: LabelCache, reading: CounterSource) -> Table:
    """Return the table of exchanges that are there; counters as the broker counts them, so that they may fall."""
    exchanges = labels.directory.by_slot.get(Kind.EXCHANGE, {})
    slots = labels.placing.ascending(
        frozenset(slot for slot, exchange in exchanges.items() if exchange.gone_ms is None)
    )
    columns: dict[str, NDArray[np.float64]] = {}
    if reading.counters_exposed and scrape.exposed is not None and scrape.asked_counters:
        for name, family in EXCHANGE_COUNTERS.items():
            sums = node_sum(scrape.exposed, labels, Kind.EXCHANGE, (family,), slots)
            if reading.counted:
                sums = np.where(np.isnan(sums), 0.0, sums)
            columns[name] = np.full(len(slots), np.nan) if scrape.silent else sums
    elif scrape.exchanges is not None:
        where = figure_slots(scrape.exchanges, labels, Kind.EXCHANGE)
        for name, values in scrape.exchanges.columns.items():
            columns[name] = summed(slots, [(where, values)], labels.placing)
    return Table(labels.placing.narrow(slots), columns)
