"""Tests for vhost and exchange counters that omit AMQP 1.0 and MQTT traffic."""

import math

import numpy as np

from brokers.metrics.counters.uncounted import MissedTraffic
from brokers.metrics.counters.uncounted_sums import (
    CounterHistory,
    discard_incomplete_exchange_counters,
    discard_incomplete_vhost_counters,
)
from brokers.metrics.series.codec import Table

SLOTS = np.array([3, 4], dtype=np.uint32)


def make_vhost_table(published: float, delivered: float) -> Table:
    """Return a table of two vhosts with the same counts."""
    counts = {"published": published, "confirmed": published, "delivered": delivered, "returned": 1.0}
    return Table(SLOTS, {name: np.full(2, value) for name, value in counts.items()})


def test_vhost_totals_are_unknown_if_counters_miss_most_traffic() -> None:
    """AMQP 1.0 carries 150 messages/s that RabbitMQ attributes to no vhost. Only two per second are counted."""
    sums = CounterHistory()
    for poll in range(5):
        told, publishers = discard_incomplete_vhost_counters(
            sums,
            make_vhost_table(10.0 * poll, 10.0 * poll),
            5_000 * poll,
            {MissedTraffic.ENTERING: [3, -1], MissedTraffic.LEAVING: [3]},
            {MissedTraffic.ENTERING: 150.0, MissedTraffic.LEAVING: 150.0},
        )
        for name in ("published", "confirmed", "delivered"):
            assert math.isnan(told.value(3, name))
            assert told.value(4, name) == 10 * poll
        assert told.value(3, "returned") == 1
        assert publishers == {3}


def test_vhost_totals_are_kept_if_counters_miss_little_traffic() -> None:
    """A thousand messages a second are counted, and one by MQTT is not."""
    sums, found = CounterHistory(), []
    for poll in range(30):
        told, _ = discard_incomplete_vhost_counters(
            sums,
            make_vhost_table(5_000.0 * poll, 0.0),
            5_000 * poll,
            {MissedTraffic.ENTERING: [3]},
            {MissedTraffic.ENTERING: 1.0},
        )
        found.append(told.value(3, "published"))
    assert found[5:] == [5_000 * tick for tick in range(5, 30)]


def test_exchange_total_is_unknown_if_its_publishers_are_not_tracked() -> None:
    sums, where = CounterHistory(), np.array([True, True, False])
    for poll in range(5):
        table = Table(np.arange(3, dtype=np.uint32), {"published": np.array([0.0, 7.0 * poll, 0.0])})
        found = discard_incomplete_exchange_counters(sums, table, 5_000 * poll + 1_000_000, where).column("published")
    assert math.isnan(found[0])
    assert found[1:].tolist() == [28, 0]
