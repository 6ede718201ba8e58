"""From queues and exchanges to the table of vhosts: gauges added up, counters accumulated since the base. Pure.

Where each queue and exchange has counters of its own, a vhost's are what they grew by: deliveries by its queues, and
what publishers sent by its exchanges, as the management API counts it. Else the management API counts by vhost.
"""

from __future__ import annotations

import math

import msgspec
import numpy as np
from numpy.typing import NDArray

from brokers.collect.answers.families import VHOST_BY_EXCHANGE, VHOST_BY_QUEUE, VHOST_COUNTERS
from brokers.collect.answers.types import Scrape
from brokers.collect.frame import counters, growth
from brokers.collect.frame.counter_source import Base, CounterSource
from brokers.collect.frame.counters import Parts
from brokers.collect.frame.labels import LabelCache
from brokers.collect.frame.queues import QueueTable
from brokers.collect.frame.slot_positions import Placing, summed
from brokers.lag.queue_roles import roles_of
from brokers.registry.details import VhostDetail
from brokers.series.codec import Table
from brokers.series.metrics import STOCKS, Kind


def vhost_table(
    scrape: Scrape,
    labels: LabelCache,
    queues: QueueTable,
    exchanges: Table,
    base: Base,
    reading: CounterSource,
    parts: Parts,
    restarted: frozenset[str],
    unavailable: NDArray[np.int64],
) -> Table:
    """Return the table of the vhosts that are there, or in which a queue is.

    `restarted`: nodes, since the base. `unavailable`: slots of queues that make their vhost's message totals unknown.
    """
    vhosts = labels.directory.by_slot.get(Kind.VHOST, {})
    placing = labels.placing
    home = labels.vhosts_of(placing.wide(queues.table.slots))
    existing = {slot for slot, vhost in vhosts.items() if vhost.gone_ms is None} | placing.distinct(home)
    slots = placing.ascending(frozenset(existing))
    columns = {"queues": _counted(slots, home, scrape, placing)}
    # What only the management API tells, and did not now, may be served all the same.
    served = home if queues.reported.all() or scrape.partial else np.where(queues.reported, home, -1)
    streams = roles_of(labels.directory, queues.table.slots).streams
    # What a stream holds waits for nobody.
    backlog = np.where(streams, -1, served) if streams.any() else served
    for name, where in (("ready", backlog), ("unacked", backlog), ("held_back", backlog), ("consumers", served)):
        if name in {"held_back", "consumers"} and name not in queues.table.columns:
            continue  # what is not asked for in this tick holds from the last one
        columns[name] = _added(slots, where, queues.table.column(name), scrape, placing)
    if len(unavailable):
        incomplete = np.isin(slots, home[np.isin(queues.table.slots, unavailable) & ~streams])
        columns |= {name: np.where(incomplete, np.nan, columns[name]) for name in STOCKS if name in columns}
    if scrape.exposed is None:
        blind = np.array([_unreadable(vhosts[slot].detail) for slot in slots.tolist()], dtype=np.bool_)
        columns = {name: np.where(blind, np.nan, values) for name, values in columns.items()}
    if reading.counters_exposed:
        for names, table, kind, where in (
            (VHOST_BY_QUEUE, queues.table, Kind.QUEUE, home),
            (
                VHOST_BY_EXCHANGE,
                exchanges,
                Kind.EXCHANGE,
                labels.vhosts_of(placing.wide(exchanges.slots), Kind.EXCHANGE),
            ),
        ):
            grown = growth.grown(table, kind, names, base, reading, scrape, labels, restarted)
            for name in names:
                before = _before(slots, base, name)
                # A vhost without a queue has counted nothing since.
                sums = summed(slots, [(where, grown[name])], placing, unsaid=0.0)
                columns[name] = np.full(len(slots), np.nan) if scrape.uncounted else before + sums
    else:
        for name in VHOST_COUNTERS:
            before = _before(slots, base, name)
            columns[name] = np.array(
                [
                    _by_management(
                        vhosts[slot].name, name, parts, base.parts, before[i], labels.nodes, anew=bool(restarted)
                    )
                    for i, slot in enumerate(slots.tolist())
                ],
                dtype=np.float64,
            )
    return Table(placing.narrow(slots), columns)


def _before(slots: NDArray[np.int64], base: Base, name: str) -> NDArray[np.float64]:
    """Return the sums at the base, 0 where it has none."""
    if base.frame is None:
        return np.zeros(len(slots))
    table = base.frame.table(Kind.VHOST)
    before = np.array([table.value(slot, name) for slot in slots.tolist()], dtype=np.float64)
    return np.where(np.isnan(before), 0.0, before)


def _by_management(
    vhost: str, counter: str, parts: Parts, base: Parts | None, before: float, nodes: int, *, anew: bool
) -> float:
    """Return a counter that the management API counts by vhost, accumulated since the base.

    `anew`: one of the broker's `nodes` restarted since. One that is alone counts nothing of before.
    """
    now = parts.counts.get(f"{counters.VHOST}{vhost}", {}).get(counter, math.nan)
    if base is not None and base.source != parts.source:
        return math.nan if math.isnan(now) else before
    at_base = base.counts.get(f"{counters.VHOST}{vhost}") if base else None
    # A vhost that is seen for the first time adds all that it has counted.
    if at_base is None or (anew and nodes == 1):
        return before + now
    return before + counters.growth(now, at_base.get(counter), shared=nodes > 1)


def _counted(
    slots: NDArray[np.int64], home: NDArray[np.int64], scrape: Scrape, placing: Placing
) -> NDArray[np.float64]:
    if scrape.silent or scrape.told_nothing:
        return np.full(len(slots), np.nan)
    return placing.place(home, slots).mentions.astype(np.float64)


def _added(
    slots: NDArray[np.int64], served: NDArray[np.int64], values: NDArray[np.float64], scrape: Scrape, placing: Placing
) -> NDArray[np.float64]:
    """Add the queues of each vhost up, `served` by its slot; -1 leaves a queue out."""
    if scrape.silent or scrape.told_nothing:
        return np.full(len(slots), np.nan)
    return summed(slots, [(served, values)], placing, unsaid=0.0)


def _unreadable(detail: bytes) -> bool:
    return msgspec.json.decode(detail, type=VhostDetail).readable is False
