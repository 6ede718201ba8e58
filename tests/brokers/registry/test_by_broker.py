"""Tests for per-broker in-memory caches."""

import pytest

from brokers.core import by_broker
from brokers.core.by_broker import BrokerCache


def test_entry_is_dropped_when_its_broker_is_removed():
    ended = []
    held = BrokerCache(lambda broker_id: [broker_id], end=ended.append)
    first = held[1]
    assert held[1] is first
    held[2].append("news")
    by_broker.evict_removed_brokers([2, 3])
    assert list(held) == [2]
    assert ended == [[1]]
    by_broker.clear_broker_caches()
    assert (list(held), ended) == ([], [[1], [2, "news"]])


def test_missing_entry_without_factory_raises_key_error():
    held = BrokerCache()
    with pytest.raises(KeyError):
        held[1]
    held[1] = "seen"
    by_broker.clear_broker_caches(1)
    assert held.get(1) is None
