"""From a tick's answers to the table of exchanges: published to each, confirmed, returned, dropped. Pure."""

from __future__ import annotations

import numpy as np
from numpy.typing import NDArray

from brokers.collect.answers.families import EXCHANGE_COUNTERS
from brokers.collect.answers.types import Scrape
from brokers.collect.frame.counter_source import CounterSource
from brokers.collect.frame.labels import LabelCache
from brokers.collect.frame.placing import summed
from brokers.collect.frame.queues import figure_slots, node_sum
from brokers.series.codec import Table
from brokers.series.metrics import Kind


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
