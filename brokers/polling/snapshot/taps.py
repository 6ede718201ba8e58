"""Accounts for Warren's live taps in a snapshot. Their queues have no IDs, so they are in no table."""

from collections.abc import Sequence

import numpy as np

from brokers.metrics.series.codec import Table
from brokers.metrics.series.metrics import HAS_TAP_QUEUE, Kind
from brokers.polling.responses.families import READY
from brokers.polling.responses.streams import TappedStream
from brokers.polling.responses.types import NO_SAMPLES, Scrape
from brokers.polling.snapshot.labels import LabelCache
from brokers.rabbitmq.own_queues import TAP_PREFIX

_TAP_LABEL = f'queue="{TAP_PREFIX}'.encode()


def flag_tap_queues(broker: Table, scrape: Scrape, labels: LabelCache) -> Table:
    """Return the broker's table, with the column `HAS_TAP_QUEUE` if Prometheus reports a tap's queue."""
    for families in (scrape.exposed or {}).values():
        raw, _ = families.get(READY, NO_SAMPLES)
        without_id = np.flatnonzero(labels.resolve_slots(Kind.QUEUE, raw) < 0).tolist()
        if any(_TAP_LABEL in raw[row] for row in without_id):
            return Table(broker.slots, {**broker.columns, HAS_TAP_QUEUE: np.ones(1)})
    return broker


def subtract_tap_consumers(queues: Table, streams: Sequence[TappedStream]) -> Table:
    """Return the queue table without the taps in each stream's consumer count.

    If a consumer has left since the last listing, it is assumed to be a tap.
    """
    if not streams or "consumers" not in queues.columns:
        return queues
    consumers = queues.column("consumers").copy()
    for stream in streams:
        row = queues.slots == stream.slot
        consumers[row] -= np.clip(consumers[row] - stream.other_consumers, 0, stream.taps)
    return Table(queues.slots, {**queues.columns, "consumers": consumers})
