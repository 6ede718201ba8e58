"""Builds a snapshot's broker, node, vhost, exchange and queue tables from a poll's responses.

Unreported values are NaN, never zero. If a node doesn't respond, its queues have unknown values, and so does every
total that includes them. Message totals are also unknown if they include a queue on a stopped node.
"""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.queue_roles import get_queue_roles
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.current import get_metric_values_for_objects
from brokers.metrics.series.metrics import DISCARDED, METRICS, Kind
from brokers.polling.responses.families import (
    CHANNELS,
    DEAD_LETTERED,
    EXCHANGE_COUNTERS,
    GLOBAL_COUNTERS,
    NODE_GAUGES,
    UNCONFIRMED,
    VHOST_COUNTERS,
)
from brokers.polling.responses.streams import TappedStream
from brokers.polling.responses.types import NO_SAMPLES, NodeReport, Samples, Scrape
from brokers.polling.snapshot import counters
from brokers.polling.snapshot.counter_source import CounterBaseline, CounterSource
from brokers.polling.snapshot.counters import RawCounters
from brokers.polling.snapshot.events import PolledBroker, PolledNode
from brokers.polling.snapshot.labels import LabelCache
from brokers.polling.snapshot.queues import (
    build_queue_table,
    extract_oldest_message_timestamps,
    resolve_object_ids,
    sum_across_nodes,
)
from brokers.polling.snapshot.slot_positions import sum_by_object_id
from brokers.polling.snapshot.taps import flag_tap_queues, subtract_tap_consumers
from brokers.polling.snapshot.unavailable import UnavailableQueues, find_unavailable_queues
from brokers.polling.snapshot.vhosts import build_vhost_table
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.slots import UNDEFINED

# Larger values are not plausible.
_MOST = 2.0**63
# A node's reported uptime can be as old as the broker's statistics.
_UPTIME_AGE_S = 120
# The maximum age of statistics at the default collection interval.
_STATISTICS_AGE_S = 10


@dataclass(frozen=True, slots=True)
class BuiltSnapshot:
    """A new snapshot with its raw counter values and broker-wide status.

    - `contested`: the queues that more than one node claims to lead.
    - `heads`: the timestamp of each queue's oldest message, in Unix seconds. Only some polls fetch these timestamps,
      and they are not saved to the database.
    - `missing`: whether any queue has stopped reporting metrics.
    """

    frame: Snapshot
    parts: RawCounters
    facts: PolledBroker
    contested: tuple[int, ...] = ()
    heads: Mapping[int, float] = field(default_factory=dict)
    missing: bool = False
    unavailable: UnavailableQueues | None = None


def build_snapshot(
    scrape: Scrape,
    labels: LabelCache,
    base: CounterBaseline,
    reading: CounterSource,
    version: str = "",
    tapped: Sequence[TappedStream] = (),
) -> BuiltSnapshot:
    """Build a snapshot from a poll's responses. Every reported object must already have an ID."""
    scrape = replace(scrape, exposed=_replace_negative_samples_with_nan(scrape.exposed))
    nodes = _list_nodes(scrape)
    down = any(node.running is False for node in nodes)
    all_answered = not scrape.silent and not down and not (scrape.partial and not (scrape.queues or scrape.listed))
    queues = build_queue_table(
        scrape,
        labels,
        base.last,
        all_answered=all_answered,
        counted=reading.counted,
        counters_exposed=reading.counters_exposed,
        release=parse_major_minor_version(version),
    )
    queues = replace(queues, table=subtract_tap_consumers(queues.table, tapped))
    node_table, node_parts = _build_node_table(scrape, labels, nodes, queues.leaders)
    base = _discard_counters_if_broker_replaced(scrape, node_table, base)
    parts = counters.keep_counters_of_absent_nodes(_collect_raw_counters(scrape, reading, node_parts), base.parts)
    exchanges = build_exchange_table(scrape, labels, reading)
    restarted = _find_restarted_nodes(scrape, nodes, node_table, labels, base)
    unavailable = find_unavailable_queues(queues.table, node_table, labels)
    vhosts = build_vhost_table(scrape, labels, queues, exchanges, base, reading, parts, restarted, unavailable.slots)
    tables = {
        Kind.BROKER: _build_broker_table(
            scrape, labels, nodes, vhosts, queues.table, base, parts, restarted, unavailable
        ),
        Kind.NODE: node_table,
        Kind.VHOST: vhosts,
        Kind.EXCHANGE: exchanges,
        Kind.QUEUE: queues.table,
    }
    tables = {kind: _replace_infinite_values_with_nan(table) for kind, table in tables.items()}
    snapshot = Snapshot(scrape.at_ms, tables, complete=not scrape.silent)
    facts = _build_broker_status(nodes, node_table, labels, version, scrape)
    heads = extract_oldest_message_timestamps(scrape, labels)
    labels.prune(scrape.at_ms)
    return BuiltSnapshot(snapshot, parts, facts, queues.contested, heads, queues.missing, unavailable)


def _replace_negative_samples_with_nan(
    exposed: Mapping[str, Mapping[str, Samples]] | None,
) -> Mapping[str, Mapping[str, Samples]] | None:
    """Replace negative samples with NaN, because none of the collected metrics can be negative."""
    if exposed is None:
        return None
    return {
        node: {
            family: (labels, np.where(values < 0, math.nan, values) if (values < 0).any() else values)
            for family, (labels, values) in families.items()
        }
        for node, families in exposed.items()
    }


def sum_metric_family(families: Mapping[str, Samples], name: str) -> float:
    """Return the sum of a metric family's samples, or NaN if it has none."""
    labels, values = families.get(name, NO_SAMPLES)
    if not len(values):
        return math.nan
    if name.startswith(DEAD_LETTERED):
        # The `disabled` strategy means that there was no dead-letter exchange and the message was dropped.
        return float(sum(count for raw, count in zip(labels, values, strict=True) if b'"disabled"' not in raw))
    return float(values.sum())


def _count_discarded_messages(families: Mapping[str, Samples]) -> dict[str, float]:
    """Return a node's counters of messages that were dropped for lack of a dead-letter exchange."""
    return {
        name: float(count)
        for (reason, queue_type), name in DISCARDED.items()
        for raw, count in zip(*families.get(f"{DEAD_LETTERED}{reason}_total", NO_SAMPLES), strict=True)
        if b'"disabled"' in raw and f'"rabbit_{queue_type}_queue"'.encode() in raw
    }


def _list_nodes(scrape: Scrape) -> list[NodeReport]:
    """Return the nodes from the management API, or the scraped nodes if that list is unavailable."""
    if scrape.nodes is not None:
        return list(scrape.nodes)
    answered = [NodeReport(name, running=True) for name in scrape.exposed or {}]
    return answered + [NodeReport(name) for name in scrape.silent]


def _build_node_table(
    scrape: Scrape, labels: LabelCache, nodes: list[NodeReport], leaders: Mapping[str, int]
) -> tuple[Table, dict[str, dict[str, float]]]:
    rows: dict[int, dict[str, float]] = {}
    parts: dict[str, dict[str, float]] = {}
    for node in nodes:
        slot = labels.directory.get_object_id(Kind.NODE, "", node.name)
        if slot is None:
            continue
        families = (scrape.exposed or {}).get(node.name)
        row = rows[slot] = _extract_node_metrics(node)
        if families is not None:
            row |= {
                name: sum_metric_family(families, family) for name, family in NODE_GAUGES.items() if family in families
            }
            # A node that is cut off from its cluster still serves its metrics.
            row["running"] = float(node.running is not False)
            row["leaders"] = float(leaders.get(node.name, 0))
            counts = {
                counter: sum(sum_metric_family(families, family) for family in names)
                for counter, names in GLOBAL_COUNTERS.items()
            }
            parts[node.name] = counts | _count_discarded_messages(families) | {"uptime": row["uptime"]}
            row["received"], row["confirmed"] = counts["published"], counts["confirmed"]
    return _build_table_from_rows(Kind.NODE, rows), parts


def _discard_counters_if_broker_replaced(scrape: Scrape, nodes: Table, base: CounterBaseline) -> CounterBaseline:
    """Return the previous poll's counter values, discarding them if they came from a different broker.

    Node names can't identify a broker, because two brokers can use the same names. Instead, the broker counts as
    replaced if a node's start time has changed and is too long ago to be explained by a restart.
    """
    if base.frame is None or base.parts is None:
        return base
    passed_s = (scrape.at_ms - base.frame.at_ms) / 1000
    uptime = nodes.column("uptime")
    then = get_metric_values_for_objects(base.frame.table(Kind.NODE), nodes.slots, "uptime")
    with np.errstate(invalid="ignore"):
        others = (uptime > passed_s + _UPTIME_AGE_S) & (np.abs(uptime - then - passed_s) > _UPTIME_AGE_S)
    return replace(base, parts=RawCounters()) if others.any() else base


def _find_restarted_nodes(
    scrape: Scrape, nodes: list[NodeReport], table: Table, labels: LabelCache, base: CounterBaseline
) -> frozenset[str]:
    """Return the nodes whose uptime decreased, or that started after the last poll in which every node responded."""
    if base.frame is None:
        return frozenset()
    passed_s = (scrape.at_ms - base.frame.at_ms) / 1000
    before = base.frame.table(Kind.NODE)
    restarted = set()
    for node in nodes:
        exposed = (scrape.exposed or {}).get(node.name)
        if exposed is not None and NODE_GAUGES["uptime"] not in exposed:
            continue  # the fallback uptime from the management API is too old
        slot = labels.directory.get_object_id(Kind.NODE, "", node.name)
        then = (base.parts.get_last_known_counter_values(node.name) if base.parts else None) or {}
        if slot is None:
            continue
        uptime = table.value(slot, "uptime")
        if uptime < then.get("uptime", before.value(slot, "uptime")) or uptime < passed_s - _STATISTICS_AGE_S:
            restarted.add(node.name)
    return frozenset(restarted)


def _extract_node_metrics(node: NodeReport) -> dict[str, float]:
    row = {
        "running": _bool_to_float(node.running),
        "memory_used": node.memory_used,
        "memory_limit": node.memory_limit,
        "disk_free": node.disk_free,
        "disk_limit": node.disk_limit,
        "fd_used": node.fd_used,
        "fd_limit": node.fd_limit,
        "processes_used": node.processes_used,
        "processes_limit": node.processes_limit,
        "memory_alarm": _bool_to_float(node.memory_alarm),
        "disk_alarm": _bool_to_float(node.disk_alarm),
        "uptime": node.uptime_s,
    }
    if node.running is False:  # a stopped node's other values are stale
        return {name: row[name] if name == "running" else math.nan for name in row}
    return row


def _collect_raw_counters(
    scrape: Scrape, reading: CounterSource, node_parts: dict[str, dict[str, float]]
) -> RawCounters:
    # If a node has no Prometheus endpoint, only the overview covers the whole cluster.
    counts = {} if scrape.partial else dict(node_parts)
    if scrape.uses_overview_totals and scrape.overview is not None:
        counts["overview"] = {name: scrape.overview.get(name, math.nan) for name in GLOBAL_COUNTERS}
    if scrape.vhosts is not None:
        for index, (_, name) in enumerate(scrape.vhosts.names):
            counts[f"vhost:{name}"] = {
                counter: float(scrape.vhosts.columns[counter][index])
                for counter in VHOST_COUNTERS
                if counter in scrape.vhosts.columns
            }
    return RawCounters(reading.source, counts)


def _build_broker_table(
    scrape: Scrape,
    labels: LabelCache,
    nodes: list[NodeReport],
    vhosts_told: Table,
    queues: Table,
    base: CounterBaseline,
    parts: RawCounters,
    restarted: frozenset[str],
    unavailable: UnavailableQueues,
) -> Table:
    row: dict[str, float] = dict.fromkeys(("ready", "unacked", "held_back", "consumers", "queues"), math.nan)
    if not scrape.lacks_queue_data:  # without queue data, the totals are unknown rather than zero
        row = {name: float(vhosts_told.column(name).sum()) for name in row}
    vhosts = scrape.vhosts is not None or labels.directory.by_slot.get(Kind.VHOST)
    row["vhosts"] = float(len(vhosts_told.slots)) if vhosts else math.nan
    exchanges = labels.directory.by_slot.get(Kind.EXCHANGE, {}).values()
    # Counters don't reveal unused exchanges, which every vhost has, so the count requires the definitions.
    listed = any(exchange.detail != UNDEFINED for exchange in exchanges)
    row["exchanges"] = float(sum(exchange.gone_ms is None for exchange in exchanges)) if listed else math.nan
    if nodes:
        row["nodes"] = float(len(nodes))
        row["nodes_running"] = float(sum(node.running is True for node in nodes))
    overview = scrape.overview or {}
    if not scrape.uses_overview_totals:
        row["connections"] = _sum_over_nodes(scrape, NODE_GAUGES["connections"])
        row["channels"] = _sum_over_nodes(scrape, CHANNELS)
        row["unconfirmed"], row["unconfirmed_highest"] = _count_unconfirmed_messages(scrape)
    from_overview = ["connections", "channels", "exchanges", "queues", "consumers"]
    # The overview includes stream contents, which are not a backlog, and omits queues that are down.
    outage = unavailable.down or (len(unavailable.slots) and not scrape.lacks_queue_data)
    if not outage and not get_queue_roles(labels.directory, queues.slots).streams.any():
        from_overview += ["ready", "unacked"]
    for name in from_overview:
        if math.isnan(row.get(name, math.nan)) and scrape.uses_overview_totals:
            row[name] = overview.get(name, math.nan)
    previous = base.frame.table(Kind.BROKER) if base.frame else None
    tallies = RawCounters(
        parts.source, {part: counts for part, counts in parts.counts.items() if not part.startswith("vhost:")}
    )
    for counter in (*GLOBAL_COUNTERS, *DISCARDED.values()):
        before = previous.value(0, counter) if previous else math.nan
        row[counter] = (
            math.nan
            if scrape.silent
            else counters.compute_counter_running_total(
                counter, tallies, base.parts, before, restarted, nodes=labels.node_count
            )
        )
    return flag_tap_queues(_build_table_from_rows(Kind.BROKER, {0: row}), scrape, labels)


def _sum_over_nodes(scrape: Scrape, family: str) -> float:
    if scrape.silent or not scrape.exposed:
        return math.nan
    return sum(sum_metric_family(families, family) for families in scrape.exposed.values())


def _count_unconfirmed_messages(scrape: Scrape) -> tuple[float, float]:
    """Return the total and the highest number on one channel: NaN if not fetched, and zero without channels."""
    total, highest = 0.0, 0.0
    for families in (scrape.exposed or {}).values():
        _, values = families.get(UNCONFIRMED, NO_SAMPLES)
        if not len(values) and sum_metric_family(families, CHANNELS) != 0:
            return math.nan, math.nan
        total += float(values.sum())
        highest = max(highest, float(values.max(initial=0.0)))
    return (math.nan, math.nan) if scrape.silent or not scrape.exposed else (total, highest)


def _build_broker_status(
    nodes: list[NodeReport], table: Table, labels: LabelCache, version: str, scrape: Scrape
) -> PolledBroker:
    polled: dict[str, PolledNode] = {}
    for node in nodes:
        slot = labels.directory.get_object_id(Kind.NODE, "", node.name)
        row = -1 if slot is None else slot
        polled[node.name] = PolledNode(
            running=node.running,
            memory_alarm=_float_to_bool(table.value(row, "memory_alarm") if row >= 0 else math.nan),
            disk_alarm=_float_to_bool(table.value(row, "disk_alarm") if row >= 0 else math.nan),
            partitions=node.partitions,
            started_ms=None if math.isnan(node.uptime_s) else scrape.at_ms - int(node.uptime_s * 1000),
            said_ms=scrape.at_ms,
        )
    return PolledBroker(version, polled, listed=scrape.nodes is not None, lacks_queues=scrape.lacks_queue_data)


def _build_table_from_rows(kind: Kind, rows: Mapping[int, Mapping[str, float]]) -> Table:
    slots = sorted(rows)
    columns = {
        metric.name: np.array([rows[slot].get(metric.name, math.nan) for slot in slots], dtype=np.float64)
        for metric in METRICS[kind]
    }
    return Table(np.array(slots, dtype=np.uint32), columns)


def _replace_infinite_values_with_nan(table: Table) -> Table:
    """Replace infinite or implausibly large values, such as an unset limit, with NaN."""
    endless = {name: np.abs(values) > _MOST for name, values in table.columns.items()}
    if not any(where.any() for where in endless.values()):
        return table
    columns = {name: np.where(endless[name], math.nan, values) for name, values in table.columns.items()}
    return Table(table.slots, columns)


def _bool_to_float(truth: bool | None) -> float:
    return math.nan if truth is None else float(truth)


def _float_to_bool(flag: float) -> bool | None:
    return None if math.isnan(flag) else flag > 0


def build_exchange_table(scrape: Scrape, labels: LabelCache, reading: CounterSource) -> Table:
    """Counters are kept exactly as the broker reports them, so they can decrease between polls."""
    exchanges = labels.directory.by_slot.get(Kind.EXCHANGE, {})
    slots = labels.placing.to_sorted_array(
        frozenset(slot for slot, exchange in exchanges.items() if exchange.gone_ms is None)
    )
    columns: dict[str, NDArray[np.float64]] = {}
    if reading.counters_exposed and scrape.exposed is not None and scrape.asked_counters:
        for name, family in EXCHANGE_COUNTERS.items():
            sums = sum_across_nodes(scrape.exposed, labels, Kind.EXCHANGE, (family,), slots)
            if reading.counted:
                sums = np.where(np.isnan(sums), 0.0, sums)
            columns[name] = np.full(len(slots), np.nan) if scrape.silent else sums
    elif scrape.exchanges is not None:
        where = resolve_object_ids(scrape.exchanges, labels, Kind.EXCHANGE)
        for name, values in scrape.exchanges.columns.items():
            columns[name] = sum_by_object_id(slots, [(where, values)], labels.placing)
    return Table(labels.placing.to_uint32(slots), columns)
