"""Failure detection on a broker without queues."""

from __future__ import annotations

import numpy as np

from brokers.lag.exits.ledger import find_unbalanced_queues
from brokers.lag.exits.readings import _COLUMNS, Reading


def test_broker_without_queues_has_none_that_are_unbalanced():
    readings = [Reading(at_ms, np.zeros(0, np.uint32), np.zeros((len(_COLUMNS), 0))) for at_ms in (0, 10_000, 20_000)]
    assert find_unbalanced_queues(readings).tolist() == []
