"""Builds a snapshot's vhost table.

A vhost's delivery counters are summed from its queues, and its publish counters from its exchanges. If those counters
are unavailable, the management API's vhost counters are used.
"""

import math

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.metrics.queue_roles import get_queue_roles
from brokers.metrics.series.codec import Table
from brokers.metrics.series.metrics import STOCKS, Kind
from brokers.polling.responses.families import VHOST_BY_EXCHANGE, VHOST_BY_QUEUE, VHOST_COUNTERS
from brokers.polling.responses.types import Scrape
from brokers.polling.snapshot import counters, growth
from brokers.polling.snapshot.counter_source import CounterBaseline, CounterSource
from brokers.polling.snapshot.counters import RawCounters
from brokers.polling.snapshot.labels import LabelCache
from brokers.polling.snapshot.queues import QueueTable
from brokers.polling.snapshot.slot_positions import IdArrayCache, sum_by_object_id
from brokers.registry.details import VhostDetail


def build_vhost_table(
    scrape: Scrape,
    labels: LabelCache,
    queues: QueueTable,
    exchanges: Table,
    base: CounterBaseline,
    reading: CounterSource,
    parts: RawCounters,
    restarted: frozenset[str],
    unavailable: NDArray[np.int64],
) -> Table:
    """Build the snapshot's table of vhost metrics.

    - `restarted`: the nodes whose counters were reset by a restart since the baseline snapshot.
    - `unavailable`: the IDs of the queues that can't report their depth. The message totals of their vhosts are
      unknown.
    """
    vhosts = labels.directory.by_slot.get(Kind.VHOST, {})
    placing = labels.placing
    home = labels.get_vhost_ids(placing.to_int64(queues.table.slots))
    existing = {slot for slot, vhost in vhosts.items() if vhost.gone_ms is None} | placing.to_set(home)
    slots = placing.to_sorted_array(frozenset(existing))
    columns = {"queues": _count_queues_per_vhost(slots, home, scrape, placing)}
    # In a partial scrape, an unreported queue may still be active, because only the management API reports it.
    served = home if queues.reported.all() or scrape.partial else np.where(queues.reported, home, -1)
    streams = get_queue_roles(labels.directory, queues.table.slots).streams
    # Messages in a stream are not a backlog.
    backlog = np.where(streams, -1, served) if streams.any() else served
    for name, where in (("ready", backlog), ("unacked", backlog), ("held_back", backlog), ("consumers", served)):
        if name in {"held_back", "consumers"} and name not in queues.table.columns:
            continue  # a metric that this poll didn't request keeps its previous value
        columns[name] = _sum_per_vhost(slots, where, queues.table.column(name), scrape, placing)
    if len(unavailable):
        incomplete = np.isin(slots, home[np.isin(queues.table.slots, unavailable) & ~streams])
        columns |= {name: np.where(incomplete, np.nan, columns[name]) for name in STOCKS if name in columns}
    if scrape.exposed is None:
        blind = np.array([_is_vhost_unreadable(vhosts[slot].detail) for slot in slots.tolist()], dtype=np.bool_)
        columns = {name: np.where(blind, np.nan, values) for name, values in columns.items()}
    if reading.counters_exposed:
        exchange_home = labels.get_vhost_ids(placing.to_int64(exchanges.slots), Kind.EXCHANGE)
        for names, table, kind, where in (
            (VHOST_BY_QUEUE, queues.table, Kind.QUEUE, home),
            (VHOST_BY_EXCHANGE, exchanges, Kind.EXCHANGE, exchange_home),
        ):
            grown = growth.compute_counter_increase_per_object(
                table, kind, names, base, reading, scrape, labels, restarted
            )
            for name in names:
                before = _get_previous_vhost_totals(slots, base, name, reading.source)
                # A vhost without queues has an increase of zero.
                sums = sum_by_object_id(slots, [(where, grown[name])], placing, unsaid=0.0)
                columns[name] = np.full(len(slots), np.nan) if scrape.has_missing_counters else before + sums
    else:
        for name in VHOST_COUNTERS:
            before = _get_previous_vhost_totals(slots, base, name, reading.source)
            columns[name] = np.array(
                [
                    _compute_vhost_counter_running_total(
                        vhosts[slot].name, name, parts, base.parts, before[i], labels.node_count, anew=bool(restarted)
                    )
                    for i, slot in enumerate(slots.tolist())
                ],
                dtype=np.float64,
            )
    return Table(placing.to_uint32(slots), columns)


def _get_previous_vhost_totals(
    slots: NDArray[np.int64], base: CounterBaseline, name: str, source: str
) -> NDArray[np.float64]:
    """Return each vhost's running total for a counter in the baseline snapshot, or 0 if it has none from `source`."""
    if base.frame is None or (base.parts is not None and base.parts.source != source):
        return np.zeros(len(slots))
    table = base.frame.table(Kind.VHOST)
    before = np.array([table.value(slot, name) for slot in slots.tolist()], dtype=np.float64)
    return np.where(np.isnan(before), 0.0, before)


def _compute_vhost_counter_running_total(
    vhost: str, counter: str, parts: RawCounters, base: RawCounters | None, before: float, nodes: int, *, anew: bool
) -> float:
    """Add the increase to `before`. `anew` means that a node restarted, which resets a single-node broker's counter."""
    now = parts.counts.get(f"{counters.VHOST}{vhost}", {}).get(counter, math.nan)
    if base is not None and base.source != parts.source:
        return math.nan if math.isnan(now) else 0.0
    at_base = base.counts.get(f"{counters.VHOST}{vhost}") if base else None
    # A newly seen vhost contributes its whole count.
    if at_base is None or (anew and nodes == 1):
        return before + now
    return before + counters.compute_counter_increase(now, at_base.get(counter), shared=nodes > 1)


def _count_queues_per_vhost(
    slots: NDArray[np.int64], home: NDArray[np.int64], scrape: Scrape, placing: IdArrayCache
) -> NDArray[np.float64]:
    if scrape.silent or scrape.lacks_queue_data:
        return np.full(len(slots), np.nan)
    return placing.find_positions(home, slots).mentions.astype(np.float64)


def _sum_per_vhost(
    slots: NDArray[np.int64],
    served: NDArray[np.int64],
    values: NDArray[np.float64],
    scrape: Scrape,
    placing: IdArrayCache,
) -> NDArray[np.float64]:
    """Sum a queue metric for each vhost. `served` holds each queue's vhost ID, or -1 to skip the queue."""
    if scrape.silent or scrape.lacks_queue_data:
        return np.full(len(slots), np.nan)
    return sum_by_object_id(slots, [(served, values)], placing, unsaid=0.0)


def _is_vhost_unreadable(detail: bytes) -> bool:
    return msgspec.json.decode(detail, type=VhostDetail).readable is False
