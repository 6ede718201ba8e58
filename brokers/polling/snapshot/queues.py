"""Builds a snapshot's queue table, taking gauges from each queue's leader and summing counters."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.current import build_reorder_function, get_metric_values_for_objects
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.families import (
    MESSAGES,
    QUEUE_COUNTERS,
    QUEUE_GAUGES,
    QUEUE_HEAD,
    QUEUE_SELDOM,
    READY,
    STREAM_LAG,
)
from brokers.polling.responses.management_metrics import count_messages_neither_ready_nor_unacked
from brokers.polling.responses.types import NO_SAMPLES, ObjectMetrics, Samples, Scrape
from brokers.polling.snapshot.labels import LabelCache
from brokers.polling.snapshot.slot_positions import sum_by_object_id
from brokers.registry.details import decode_queue_detail
from brokers.registry.slots import ObjectName

# From this release on, quorum queues always report a consumer capacity of 0 (measured on 4.3.6).
_NO_CAPACITY = (4, 3)


@dataclass(frozen=True, slots=True)
class QueueTable:
    """The metrics of all queues in one poll.

    - `reported`: a mask of the queues that the broker reported.
    - `contested`: the queues that several nodes claim to lead.
    - `leaders`: the number of queues that each node leads.
    - `missing`: True if the reported queues differ from the expected ones, because a queue has stopped reporting
      metrics or a deleted queue is still reporting them. Temporary queues don't count.
    """

    table: Table
    reported: NDArray[np.bool_]
    contested: tuple[int, ...] = ()
    missing: bool = False
    leaders: Mapping[str, int] = field(default_factory=dict)


def build_queue_table(
    scrape: Scrape,
    labels: LabelCache,
    last: Snapshot | None,
    *,
    all_answered: bool,
    counted: bool,
    counters_exposed: bool,
    release: tuple[int, ...] = (),
) -> QueueTable:
    """Build a snapshot's table of queue metrics. An existing queue that wasn't reported has unknown values.

    - `all_answered`: True if every node responded, which makes it safe to drop queues that no longer exist.
    - `counted`: True if a missing counter means zero instead of unknown.
    - `counters_exposed`: True if counters come from Prometheus instead of the management API.
    """
    queues = _build_table_from_scrape(
        scrape, labels, last, all_answered=all_answered, counted=counted, counters_exposed=counters_exposed
    )
    slots, columns = queues.table.slots, dict(queues.table.columns)
    if release >= _NO_CAPACITY and "capacity" in columns:
        # A queue whose definition hasn't been read yet may be a quorum queue too.
        maybe_quorum = np.isin(slots, labels.get_quorum_queue_ids()) | ~np.isin(slots, labels.get_declared_queue_ids())
        nothing = (columns["capacity"] == 0) & maybe_quorum
        columns["capacity"] = np.where(nothing, np.nan, columns["capacity"])
    return replace(
        queues,
        table=Table(slots, columns),
        missing=queues.missing or _has_any_queue_stopped_reporting(queues, labels, last),
    )


def _has_any_queue_stopped_reporting(queues: QueueTable, labels: LabelCache, last: Snapshot | None) -> bool:
    if last is None or queues.reported.all():
        return False
    unreported = labels.select_lasting_queue_ids(queues.table.slots[~queues.reported]).astype(np.uint32)
    return not np.isnan(get_metric_values_for_objects(last.table(Kind.QUEUE), unreported, "ready")).all()


def _build_table_from_scrape(
    scrape: Scrape,
    labels: LabelCache,
    last: Snapshot | None,
    *,
    all_answered: bool,
    counted: bool,
    counters_exposed: bool,
) -> QueueTable:
    if scrape.exposed is None:
        return _build_table_from_management_api(scrape.queues, labels, last)
    gauges, reported, contested, led = _collect_gauges(scrape.exposed, labels)
    if "consumers" in gauges:
        gauges["prefetch"] = _get_current_prefetch(labels, reported, gauges["consumers"])
    expected = labels.get_expected_queue_ids() if all_answered else labels.get_declared_queue_ids()
    slots = labels.placing.merge_sorted(reported, expected)
    figures = scrape.queues or scrape.listed
    listed = _build_table_from_management_api(figures, labels, None) if figures is not None else None
    if listed is not None and scrape.partial:
        slots = labels.placing.merge_sorted(slots, listed.table.slots.astype(np.int64))
    if not all_answered:
        slots = labels.placing.merge_sorted(slots, _find_queues_missing_from_scrape(labels, last, reported))
    stale = labels.get_recently_deleted_queue_ids(scrape.at_ms)
    deleted = np.intersect1d(slots, stale) if len(stale) else stale
    if len(deleted):
        slots = np.setdiff1d(slots, deleted)
    columns = {name: _reorder_values_by_object_id(reported, values, slots) for name, values in gauges.items()}
    if _has_metric_family(scrape.exposed, STREAM_LAG):
        columns["stream_lag"] = _compute_max_across_nodes(slots, scrape.exposed, labels, STREAM_LAG)
    is_reported = np.ones(len(slots), dtype=np.bool_) if slots is reported else np.isin(slots, reported)
    if counters_exposed and scrape.asked_counters:
        for name, families in QUEUE_COUNTERS.items():
            counts = sum_across_nodes(scrape.exposed, labels, Kind.QUEUE, families, slots)
            is_zero = np.isnan(counts) & is_reported & counted
            counts = np.where(is_zero, 0.0, counts)
            # Any node may contribute to any queue's counter.
            columns[name] = np.full(len(slots), np.nan) if scrape.silent else counts
    elif listed is not None:
        is_reported = _merge_management_api_metrics(columns, is_reported, listed.table, slots, scrape)
    leaders = {node: int((own >= 0).sum()) - int(np.isin(own, deleted).sum()) for node, own in led.items()}
    is_redeclared = bool(len(labels.select_lasting_queue_ids(deleted)))
    return QueueTable(Table(labels.placing.to_uint32(slots), columns), is_reported, contested, is_redeclared, leaders)


def _merge_management_api_metrics(
    columns: dict[str, NDArray[np.float64]],
    is_reported: NDArray[np.bool_],
    listed: Table,
    slots: NDArray[np.int64],
    scrape: Scrape,
) -> NDArray[np.bool_]:
    """Add the queue counters from the management API to `columns`.

    For queues on nodes without Prometheus, add the gauges (such as queue depth) too. Return a mask of the queues that
    were reported by Prometheus or the management API.
    """
    their = listed.slots.astype(np.int64)
    from_list = {name: _reorder_values_by_object_id(their, values, slots) for name, values in listed.columns.items()}
    if scrape.queues is not None:
        columns |= {name: from_list[name] for name in QUEUE_COUNTERS}
    if not scrape.partial:
        return is_reported
    nothing = np.full(len(slots), np.nan)
    for name in from_list.keys() - set(QUEUE_COUNTERS):
        columns[name] = np.where(is_reported, columns.get(name, nothing), from_list[name])
    return is_reported | ~np.isnan(columns["ready"])


def _collect_gauges(
    exposed: Mapping[str, Mapping[str, Samples]], labels: LabelCache
) -> tuple[dict[str, NDArray[np.float64]], NDArray[np.int64], tuple[int, ...], dict[str, NDArray[np.int64]]]:
    """Return the gauges by metric name, and the IDs of the queues: reported, contested, and led by each node."""
    by_node = {
        node: labels.resolve_slots(Kind.QUEUE, families.get(READY, NO_SAMPLES)[0]) for node, families in exposed.items()
    }
    reported, contested = labels.placing.find_union_and_overlap(list(by_node.values()))
    columns: dict[str, NDArray[np.float64]] = {}
    owners = _choose_one_reporting_node_per_queue(labels, contested, by_node)
    gauges = {**QUEUE_GAUGES, "messages": MESSAGES, **QUEUE_SELDOM}
    present = {name: family for name, family in gauges.items() if _has_metric_family(exposed, family)}
    for metric, family in present.items():
        parts = []
        for node, families in exposed.items():
            raw, values = families.get(family, NO_SAMPLES)
            where = by_node[node] if family == READY else labels.resolve_slots(Kind.QUEUE, raw)
            if len(contested):
                elsewhere = np.setdiff1d(contested, owners[node])
                where = np.where(np.isin(where, elsewhere), -1, where)
            parts.append((where, values))
        columns[metric] = sum_by_object_id(reported, parts, labels.placing)
    if "messages" in columns:
        columns["held_back"] = count_messages_neither_ready_nor_unacked(
            columns.pop("messages"), columns["ready"], columns["unacked"]
        )
    if not len(contested):
        return columns, reported, (), by_node
    led = {node: np.setdiff1d(own, np.setdiff1d(contested, owners[node])) for node, own in by_node.items()}
    return columns, reported, tuple(contested.tolist()), led


def _has_metric_family(exposed: Mapping[str, Mapping[str, Samples]], family: str) -> bool:
    return any(family in families for families in exposed.values())


def _get_current_prefetch(
    labels: LabelCache, slots: NDArray[np.int64], consumers: NDArray[np.float64]
) -> NDArray[np.float64]:
    """Return each queue's prefetch limit at the last refresh, or NaN if its consumer count is 0 or has changed."""
    limits, then = labels.get_prefetch_limits(slots)
    return np.where((then == consumers) & (consumers > 0), limits, np.nan)


def extract_oldest_message_timestamps(scrape: Scrape, labels: LabelCache) -> dict[int, float]:
    """Return the timestamp of each queue's oldest message in Unix seconds, keyed by queue ID.

    Only classic queues are included, and only if the message has a `timestamp` property. The result is empty if this
    poll didn't fetch timestamps.
    """
    timestamps: dict[int, float] = {}
    for families in (scrape.exposed or {}).values():
        raw, values = families.get(QUEUE_HEAD, NO_SAMPLES)
        good = np.isfinite(values) & (values > 0)
        if good.any():
            slots = labels.resolve_slots(Kind.QUEUE, raw)
            good &= slots >= 0
            timestamps |= dict(zip(slots[good].tolist(), values[good].tolist(), strict=True))
    return timestamps


def _compute_max_across_nodes(
    slots: NDArray[np.int64], exposed: Mapping[str, Mapping[str, Samples]], labels: LabelCache, family: str
) -> NDArray[np.float64]:
    """Return the highest value that any node reports for each queue, or NaN if none reports one."""
    most = np.full(len(slots), np.nan)
    for families in exposed.values():
        raw, values = families.get(family, NO_SAMPLES)
        for slot, value in zip(labels.resolve_slots(Kind.QUEUE, raw).tolist(), values.tolist(), strict=True):
            at = int(np.searchsorted(slots, slot))
            if at < len(slots) and slots[at] == slot:
                so_far: float = most[at]
                most[at] = np.fmax(so_far, value)
    return most


_NONE: NDArray[np.int64] = np.empty(0, dtype=np.int64)


def _choose_one_reporting_node_per_queue(
    labels: LabelCache, contested: NDArray[np.int64], by_node: Mapping[str, NDArray[np.int64]]
) -> dict[str, NDArray[np.int64]]:
    """Choose which node's metrics to use for each queue that several nodes report.

    After a leader change, the old leader keeps reporting the queue for a while. To avoid counting messages twice, only
    the leader named in the queue's stored definition is used.
    """
    owned: dict[str, list[int]] = {node: [] for node in by_node}
    for slot in contested.tolist():
        queue = labels.directory.get_object(Kind.QUEUE, slot)
        leader = decode_queue_detail(queue.detail).node if queue else None
        if leader in owned and slot in by_node[leader]:
            owned[leader].append(slot)
    return {node: np.array(slots, dtype=np.int64) for node, slots in owned.items()}


def sum_across_nodes(
    exposed: Mapping[str, Mapping[str, Samples]],
    labels: LabelCache,
    kind: Kind,
    families: Sequence[str],
    slots: NDArray[np.int64],
) -> NDArray[np.float64]:
    """Sum the given Prometheus metrics over all nodes for each object. Unreported objects get NaN."""
    parts = []
    for node_families in exposed.values():
        for family in families:
            raw, values = node_families.get(family, NO_SAMPLES)
            parts.append((labels.resolve_slots(kind, raw), values))
    return sum_by_object_id(slots, parts, labels.placing)


def _find_queues_missing_from_scrape(
    labels: LabelCache, last: Snapshot | None, reported: NDArray[np.int64]
) -> NDArray[np.int64]:
    """Return the previous snapshot's queues that were not reported and are not known to be deleted."""
    if last is None:
        return _NONE
    absent = np.setdiff1d(last.table(Kind.QUEUE).slots.astype(np.int64), reported)
    queues = labels.directory.by_slot.get(Kind.QUEUE, {})
    kept = [slot for slot in absent.tolist() if slot in queues and queues[slot].gone_ms is None]
    return np.array(kept, dtype=np.int64)


def _build_table_from_management_api(
    figures: ObjectMetrics | None, labels: LabelCache, last: Snapshot | None
) -> QueueTable:
    if figures is None:
        slots = _find_queues_missing_from_scrape(labels, last, _NONE)
        return QueueTable(Table(slots.astype(np.uint32), {}), np.zeros(len(slots), dtype=np.bool_))
    row_slots = resolve_object_ids(figures, labels, Kind.QUEUE)
    # A paginated list can repeat a name if it changes during the fetch.
    reported, order = np.unique(row_slots, return_index=True)
    reported, order = reported[reported >= 0], order[reported >= 0]
    slots = labels.placing.merge_sorted(reported, labels.get_expected_queue_ids())
    columns = {
        name: _reorder_values_by_object_id(reported, values[order], slots) for name, values in figures.columns.items()
    }
    if "consumers" in columns:
        columns["prefetch"] = _get_current_prefetch(labels, slots, columns["consumers"])
    return QueueTable(Table(slots.astype(np.uint32), columns), np.isin(slots, reported))


def resolve_object_ids(figures: ObjectMetrics, labels: LabelCache, kind: Kind) -> NDArray[np.int64]:
    """Return the object ID for each row of management API data, or -1 if the object has no ID."""
    by_name = labels.directory.by_name.get(kind, {})
    return np.fromiter(
        (by_name.get(ObjectName(*name), -1) for name in figures.names), dtype=np.int64, count=len(figures.names)
    )


def _reorder_values_by_object_id(
    reported: NDArray[np.int64], values: NDArray[np.float64], slots: NDArray[np.int64]
) -> NDArray[np.float64]:
    if reported is slots or np.array_equal(reported, slots):
        return values
    return build_reorder_function(reported, slots)(values, np.nan)
