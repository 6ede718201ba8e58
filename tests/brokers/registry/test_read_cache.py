"""The cache for broker reads, with real threads and a fake clock."""

from concurrent.futures import ThreadPoolExecutor
from queue import Empty, SimpleQueue

import pytest

from brokers.core import by_broker
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.registry.models import Broker
from brokers.registry.read_cache import ReadCache
from tests.support.waiting import scale_timeout

BROKER, OTHER = Broker(pk=1), Broker(pk=2)
TIMEOUT_S = scale_timeout(20)


class SlowRead:
    """A read that blocks until the test provides its result."""

    def __init__(self):
        self._calls, self._results = SimpleQueue(), SimpleQueue()
        self.finish = self._results.put

    def __call__(self):
        self._calls.put(None)
        return self._results.get(timeout=TIMEOUT_S)

    def wait_for_call(self, timeout_s=TIMEOUT_S):
        self._calls.get(timeout=timeout_s)

    def assert_no_call(self):
        with pytest.raises(Empty):
            self.wait_for_call(0.05)


def failing_read():
    raise BrokerError(ErrorKind.UNAUTHORISED, "Refused.", "")


@pytest.fixture(autouse=True)
def clock(clock):
    clock.freeze(1_000_000)
    return clock


@pytest.fixture
def cache():
    return ReadCache(fresh_s=lambda _: 10, keep_s=lambda _: 60)


def test_concurrent_threads_load_each_key_once(cache):
    read = SlowRead()
    with ThreadPoolExecutor(4) as pool:
        results = [pool.submit(cache.get, BROKER, read) for _ in range(4)]
        read.wait_for_call()
        assert cache.get(BROKER, lambda: "other key", "key").value == "other key"
        assert cache.get(OTHER, lambda: "other broker").value == "other broker"
        read.finish("shared")
    assert [result.result().value for result in results] == ["shared"] * 4
    read.assert_no_call()


def test_cache_entry_becomes_stale_and_then_expires(cache, clock):
    cache.get(BROKER, lambda: "old")
    clock.advance(10)
    assert cache.get(BROKER, failing_read).value == "old"
    assert cache.refresh(BROKER, failing_read) is None
    clock.advance(1)
    assert cache.get(BROKER, failing_read, fresh_s=lambda _: 30).value == "old"
    with pytest.raises(BrokerError):
        cache.get(BROKER, failing_read)
    cache.refresh(BROKER, failing_read).join(TIMEOUT_S)
    assert cache.peek(BROKER).value == "old"
    clock.advance(50)
    assert cache.peek(BROKER) is None
    assert cache.get(BROKER, lambda: "new").value == "new"


def test_editing_a_broker_invalidates_only_its_entries(cache):
    for broker in (BROKER, OTHER):
        cache.get(broker, lambda: "old")
    assert cache.peek(Broker(pk=1, revision=2)) is None
    cache.invalidate(BROKER.pk)
    assert (cache.peek(BROKER), cache.peek(OTHER).value) == (None, "old")
    cache.invalidate()
    assert cache.peek(OTHER) is None


def test_result_loaded_before_invalidation_is_discarded(cache):
    read = SlowRead()
    with ThreadPoolExecutor(2) as pool:
        before = pool.submit(cache.get, BROKER, read)
        read.wait_for_call()
        cache.invalidate(BROKER.pk)
        after = pool.submit(cache.get, BROKER, read)
        read.assert_no_call()
        read.finish("before")
        read.wait_for_call()
        assert cache.peek(BROKER) is None
        read.finish("after")
    assert before.result().value == "before"
    assert after.result().value == cache.peek(BROKER).value == "after"


def test_background_refresh_restarts_after_invalidation(cache):
    cache.get(BROKER, lambda: "stale")
    cache.invalidate(BROKER.pk, keep_stale=True)
    read = SlowRead()
    thread = cache.refresh(BROKER, read)
    read.wait_for_call()
    cache.invalidate(BROKER.pk, keep_stale=True)
    assert cache.refresh(BROKER, read) is thread
    read.finish("before")
    read.wait_for_call()
    assert cache.peek(BROKER).value == "stale"
    read.finish("after")
    thread.join(TIMEOUT_S)
    assert cache.get(BROKER, failing_read).value == "after"


def test_result_for_a_removed_broker_is_not_cached(cache):
    read = SlowRead()
    thread = cache.refresh(BROKER, read)
    read.wait_for_call()
    by_broker.evict_removed_brokers([OTHER.pk])
    read.finish("removed")
    thread.join(TIMEOUT_S)
    assert not thread.is_alive()
    assert cache.peek(BROKER) is None


def test_oldest_entries_are_evicted_but_never_the_newest(clock):
    cache = ReadCache(fresh_s=lambda _: 60, max_size=5, size_of=len)
    keys = [(BROKER, "aa"), (OTHER, "bb"), (BROKER, "ccc"), (OTHER, "too large")]
    cached = []
    for broker, key in keys:
        clock.advance(1)
        cache.get(broker, key.upper, key)
        cached.append([entry.value for pair in keys if (entry := cache.peek(*pair))])
    assert cached == [["AA"], ["AA", "BB"], ["BB", "CCC"], ["TOO LARGE"]]


def test_storing_an_entry_evicts_expired_ones(cache, clock):
    cache.get(OTHER, lambda: "expired")
    clock.advance(61)
    cache.get(BROKER, lambda: "new")
    assert cache.get(OTHER, lambda: "read again", fresh_s=lambda _: 1000).value == "read again"
