"""The broker's totals restart at zero when polling switches between Prometheus and the management API."""

import numpy as np

from brokers.detection.detectors.limits.refusals import add_totals, find_ceiling
from brokers.detection.detectors.limits.state import Resource
from brokers.metrics.exits.frames import measure_broker_count
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from tests.problems.limits.simulation import Shop


def test_restart_does_not_make_steady_churn_look_like_refusals():
    history = []
    for check in range(12):
        closed = 50_000 + 30 * check if check < 3 else 30 * (check - 3)
        shop = Shop(channels=99 if check < 6 else 100, refused=closed)
        history = add_totals(history, shop.build_snapshot(1, 30_000 * check), 30_000 * check)
    assert find_ceiling(history, Resource.CHANNELS) is None


def test_restart_does_not_hide_later_deliveries():
    def build_table(delivered):
        return Table(np.zeros(1, np.uint32), {"delivered": np.array([float(delivered)])})

    frames = [
        Snapshot(5000 * poll, {Kind.BROKER: build_table(total), Kind.QUEUE: build_table(0)})
        for poll, total in enumerate([9000, 9000, 0, 900, 900])
    ]
    assert measure_broker_count(frames, "delivered", 0, 25_000) == (900, 900)
