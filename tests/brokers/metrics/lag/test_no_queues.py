"""Failure detection on a broker without queues."""

import numpy as np

from brokers.metrics.exits.ledger import find_unbalanced_queues
from brokers.metrics.exits.readings import COUNTERS, extract_reading
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind


def test_broker_without_queues_has_none_that_are_unbalanced():
    tables = {Kind.QUEUE: Table(np.zeros(0, np.uint32), dict.fromkeys(COUNTERS, np.zeros(0)))}
    readings = [extract_reading(Snapshot(at_ms, tables)) for at_ms in (0, 10_000, 20_000)]
    assert find_unbalanced_queues(readings).tolist() == []
