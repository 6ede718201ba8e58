"""From a tick's answers to the table of queues: gauges added over the nodes that lead them, counters over all. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.collect.answers.families import (
    MESSAGES,
    QUEUE_COUNTERS,
    QUEUE_GAUGES,
    QUEUE_HEAD,
    QUEUE_SELDOM,
    READY,
    STREAM_LAG,
)
from brokers.collect.answers.figures import held_back
from brokers.collect.answers.types import NO_SAMPLES, Figures, Samples, Scrape
from brokers.collect.frame.labels import LabelCache
from brokers.collect.frame.slot_positions import summed
from brokers.registry.details import QueueDetail
from brokers.registry.slots import ObjectName
from brokers.series.codec import Frame, Table
from brokers.series.current import aligned, aligner
from brokers.series.metrics import Kind

# From this release on quorum queues don't measure their consumers' capacity, and tell 0 [measured on 4.3.6].
_NO_CAPACITY = (4, 3)


@dataclass(frozen=True, slots=True)
class QueueTable:
    """`table` and, by row, whether the queue was told of in this tick.

    `contested`: slots that several nodes claim. `missing`: a queue had figures in the last snapshot and has none now,
    since it was deleted or its leader moved; or a node tells of one that the definitions lately found gone. `leaders`:
    how many queues each node leads.
    """

    table: Table
    reported: NDArray[np.bool_]
    contested: tuple[int, ...] = ()
    missing: bool = False
    leaders: Mapping[str, int] = field(default_factory=dict)


def queue_table(
    scrape: Scrape,
    labels: LabelCache,
    last: Frame | None,
    *,
    all_answered: bool,
    counted: bool,
    counters_exposed: bool,
    release: tuple[int, ...] = (),
) -> QueueTable:
    """Return the table of queues: those that were told of, and those that the definitions have, unknown.

    `all_answered`: every node answered, so a queue that neither the nodes nor the definitions have is gone.
    `counted`: the broker counts per queue, so a queue without a count has none, and zero is true.
    `counters_exposed`: counters come from Prometheus; else from the management API, where it was asked.
    """
    queues = _from_answers(
        scrape, labels, last, all_answered=all_answered, counted=counted, counters_exposed=counters_exposed
    )
    slots, columns = queues.table.slots, dict(queues.table.columns)
    if release >= _NO_CAPACITY and "capacity" in columns:
        nothing = (columns["capacity"] == 0) & np.isin(slots, labels.quorum_queues())
        columns["capacity"] = np.where(nothing, np.nan, columns["capacity"])
    return replace(queues, table=Table(slots, columns), missing=queues.missing or _missing(queues, last))


def _missing(queues: QueueTable, last: Frame | None) -> bool:
    if last is None or queues.reported.all():
        return False
    return not np.isnan(aligned(last.table(Kind.QUEUE), queues.table.slots[~queues.reported], "ready")).all()


def _from_answers(
    scrape: Scrape, labels: LabelCache, last: Frame | None, *, all_answered: bool, counted: bool, counters_exposed: bool
) -> QueueTable:
    if scrape.exposed is None:
        return _from_figures(scrape.queues, labels, last)
    gauges, reported, contested, led = _gauges(scrape.exposed, labels)
    if "consumers" in gauges:
        gauges["prefetch"] = _prefetch(labels, reported, gauges["consumers"])
    slots = labels.placing.either(reported, labels.declared())
    figures = scrape.queues or scrape.listed
    listed = _from_figures(figures, labels, None) if figures is not None else None
    if listed is not None and scrape.partial:
        slots = labels.placing.either(slots, listed.table.slots.astype(np.int64))
    if not all_answered:
        slots = labels.placing.either(slots, _kept(labels, last, reported))
    stale = labels.stale(scrape.at_ms)
    deleted = np.intersect1d(slots, stale) if len(stale) else stale
    if len(deleted):
        slots = np.setdiff1d(slots, deleted)
    columns = {name: _spread(reported, values, slots) for name, values in gauges.items()}
    if _has_family(scrape.exposed, STREAM_LAG):
        columns["stream_lag"] = _highest(slots, scrape.exposed, labels, STREAM_LAG)
    is_reported = np.ones(len(slots), dtype=np.bool_) if slots is reported else np.isin(slots, reported)
    if counters_exposed and scrape.asked_counters:
        for name, families in QUEUE_COUNTERS.items():
            counts = node_sum(scrape.exposed, labels, Kind.QUEUE, families, slots)
            # Any node may hold a share of any queue's count.
            columns[name] = (
                np.full(len(slots), np.nan) if scrape.silent else _counted(counts, is_reported if counted else None)
            )
    elif listed is not None:
        is_reported = _add_listed(columns, is_reported, listed.table, slots, scrape)
    leaders = {node: len(own) - int(np.isin(own, deleted).sum()) for node, own in led.items()}
    return QueueTable(Table(labels.placing.narrow(slots), columns), is_reported, contested, bool(len(deleted)), leaders)


def _add_listed(
    columns: dict[str, NDArray[np.float64]],
    is_reported: NDArray[np.bool_],
    listed: Table,
    slots: NDArray[np.int64],
    scrape: Scrape,
) -> NDArray[np.bool_]:
    """Add the counters that the management API told now, and return which queues were told of.

    Where not every node's Prometheus is there, it tells the other figures of its queues, too; they hold until the next
    reading.
    """
    their = listed.slots.astype(np.int64)
    from_list = {name: _spread(their, values, slots) for name, values in listed.columns.items()}
    if scrape.queues is not None:
        columns |= {name: from_list[name] for name in QUEUE_COUNTERS}
    if not scrape.partial:
        return is_reported
    nothing = np.full(len(slots), np.nan)
    for name in from_list.keys() - set(QUEUE_COUNTERS):
        columns[name] = np.where(is_reported, columns.get(name, nothing), from_list[name])
    return is_reported | ~np.isnan(columns["ready"])


def _counted(counts: NDArray[np.float64], is_reported: NDArray[np.bool_] | None) -> NDArray[np.float64]:
    """Return counts with zero where a queue that was `is_reported` has none; None: the broker may not count."""
    return counts if is_reported is None else np.where(np.isnan(counts) & is_reported, 0.0, counts)


def _gauges(
    exposed: Mapping[str, Mapping[str, Samples]], labels: LabelCache
) -> tuple[dict[str, NDArray[np.float64]], NDArray[np.int64], tuple[int, ...], dict[str, NDArray[np.int64]]]:
    """Return gauges by name, the slots that they are of, those that several nodes claim, and those that each leads."""
    by_node = {node: labels.slots(Kind.QUEUE, families.get(READY, NO_SAMPLES)[0]) for node, families in exposed.items()}
    reported, contested = labels.placing.union(list(by_node.values()))
    columns: dict[str, NDArray[np.float64]] = {}
    owners = _owners(labels, contested, by_node)
    gauges = {**QUEUE_GAUGES, "messages": MESSAGES, **QUEUE_SELDOM}
    present = {name: family for name, family in gauges.items() if _has_family(exposed, family)}
    for metric, family in present.items():
        parts = []
        for node, families in exposed.items():
            raw, values = families.get(family, NO_SAMPLES)
            where = by_node[node] if family == READY else labels.slots(Kind.QUEUE, raw)
            if len(contested):
                elsewhere = np.setdiff1d(contested, owners[node])
                where = np.where(np.isin(where, elsewhere), -1, where)
            parts.append((where, values))
        columns[metric] = summed(reported, parts, labels.placing)
    if "messages" in columns:
        columns["held_back"] = held_back(columns.pop("messages"), columns["ready"], columns["unacked"])
    if not len(contested):
        return columns, reported, (), by_node
    led = {node: np.setdiff1d(own, np.setdiff1d(contested, owners[node])) for node, own in by_node.items()}
    return columns, reported, tuple(contested.tolist()), led


def _has_family(exposed: Mapping[str, Mapping[str, Samples]], family: str) -> bool:
    """Tell whether any node told of a family: one that this tick did not ask for has no column in it."""
    return any(family in families for families in exposed.values())


def _prefetch(labels: LabelCache, slots: NDArray[np.int64], consumers: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return what the consumers may hold, as the definitions last told; unknown where their number is another now."""
    limits, then = labels.prefetch_of(slots)
    return np.where((then == consumers) & (consumers > 0), limits, np.nan)


def head_timestamps(scrape: Scrape, labels: LabelCache) -> dict[int, float]:
    """Return by slot the time that the publisher wrote into the queue's oldest message, Unix seconds.

    Only classic queues tell it, and only where publishers set it; empty in a tick that did not ask.
    """
    timestamps: dict[int, float] = {}
    for families in (scrape.exposed or {}).values():
        raw, values = families.get(QUEUE_HEAD, NO_SAMPLES)
        good = np.isfinite(values) & (values > 0)
        if good.any():
            slots = labels.slots(Kind.QUEUE, raw)
            good &= slots >= 0
            timestamps |= dict(zip(slots[good].tolist(), values[good].tolist(), strict=True))
    return timestamps


def _highest(
    slots: NDArray[np.int64], exposed: Mapping[str, Mapping[str, Samples]], labels: LabelCache, family: str
) -> NDArray[np.float64]:
    """Return the highest that any node tells of each slot; NaN where none tells anything."""
    most = np.full(len(slots), np.nan)
    for families in exposed.values():
        raw, values = families.get(family, NO_SAMPLES)
        for slot, value in zip(labels.slots(Kind.QUEUE, raw).tolist(), values.tolist(), strict=True):
            at = int(np.searchsorted(slots, slot))
            if at < len(slots) and slots[at] == slot:
                most[at] = np.fmax(most[at], value)
    return most


_NONE: NDArray[np.int64] = np.empty(0, dtype=np.int64)


def _owners(
    labels: LabelCache, contested: NDArray[np.int64], by_node: Mapping[str, NDArray[np.int64]]
) -> dict[str, NDArray[np.int64]]:
    """Return by node the contested slots that it leads by the definitions.

    For a while after a queue's leader moved, the node it left goes on telling its last figures: adding them up
    would count messages twice.
    """
    owned: dict[str, list[int]] = {node: [] for node in by_node}
    for slot in contested.tolist():
        queue = labels.directory.known(Kind.QUEUE, slot)
        leader = msgspec.json.decode(queue.detail, type=QueueDetail).node if queue else None
        if leader in owned and slot in by_node[leader]:
            owned[leader].append(slot)
    return {node: np.array(slots, dtype=np.int64) for node, slots in owned.items()}


def node_sum(
    exposed: Mapping[str, Mapping[str, Samples]],
    labels: LabelCache,
    kind: Kind,
    families: Sequence[str],
    slots: NDArray[np.int64],
) -> NDArray[np.float64]:
    """Add up what nodes tell of objects in several families; NaN where none tells anything."""
    parts = []
    for node_families in exposed.values():
        for family in families:
            raw, values = node_families.get(family, NO_SAMPLES)
            parts.append((labels.slots(kind, raw), values))
    return summed(slots, parts, labels.placing)


def _kept(labels: LabelCache, last: Frame | None, reported: NDArray[np.int64]) -> NDArray[np.int64]:
    """Return the queues of the last snapshot that nobody told of now and that are not known to be gone."""
    if last is None:
        return _NONE
    absent = np.setdiff1d(last.table(Kind.QUEUE).slots.astype(np.int64), reported)
    queues = labels.directory.by_slot.get(Kind.QUEUE, {})
    kept = [slot for slot in absent.tolist() if slot in queues and queues[slot].gone_ms is None]
    return np.array(kept, dtype=np.int64)


def _from_figures(figures: Figures | None, labels: LabelCache, last: Frame | None) -> QueueTable:
    if figures is None:
        slots = _kept(labels, last, _NONE)
        return QueueTable(Table(slots.astype(np.uint32), {}), np.zeros(len(slots), dtype=np.bool_))
    row_slots = figure_slots(figures, labels, Kind.QUEUE)
    # Pages of a list that changes meanwhile can repeat a name.
    reported, order = np.unique(row_slots, return_index=True)
    reported, order = reported[reported >= 0], order[reported >= 0]
    slots = labels.placing.either(reported, labels.declared())
    columns = {name: _spread(reported, values[order], slots) for name, values in figures.columns.items()}
    if "consumers" in columns:
        columns["prefetch"] = _prefetch(labels, slots, columns["consumers"])
    return QueueTable(Table(slots.astype(np.uint32), columns), np.isin(slots, reported))


def figure_slots(figures: Figures, labels: LabelCache, kind: Kind) -> NDArray[np.int64]:
    """Return the slot of each row of management figures, -1 where its name has none."""
    by_name = labels.directory.by_name.get(kind, {})
    return np.fromiter(
        (by_name.get(ObjectName(*name), -1) for name in figures.names), dtype=np.int64, count=len(figures.names)
    )


def _spread(reported: NDArray[np.int64], values: NDArray[np.float64], slots: NDArray[np.int64]) -> NDArray[np.float64]:
    if reported is slots or np.array_equal(reported, slots):
        return values
    return aligner(reported, slots)(values, np.nan)
