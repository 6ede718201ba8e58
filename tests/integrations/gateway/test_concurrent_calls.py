"""Tests for sharing concurrent gateway requests and limiting pending requests per broker."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from brokers.rabbitmq.http.client import BrokerResponse
from dashboard.integrations.gateway import concurrent_calls
from dashboard.integrations.gateway.concurrent_calls import BusyError, RequestDeduplicator, limit_concurrency
from tests.support.waiting import scale_timeout


def answer(number):
    return BrokerResponse(200, str(number).encode(), "", 0.0, 0, "")


def test_concurrent_requests_share_one_response():
    lists, made, begun, go = RequestDeduplicator(), [], Event(), Event()

    def call():
        made.append(1)
        number = len(made)
        begun.set()
        assert go.wait(scale_timeout(20))
        return answer(number)

    with ThreadPoolExecutor(3) as pool:
        first = pool.submit(lists.get, "queues", call)
        assert begun.wait(scale_timeout(20))
        begun.clear()
        lists.invalidate()
        later = pool.submit(lists.get, "queues", call)
        assert begun.wait(scale_timeout(20))
        same = pool.submit(lists.get, "queues", lambda: pytest.fail("it was asked once more"))
        go.set()
        assert [one.result(scale_timeout(20)).body for one in (first, later, same)] == [b"1", b"2", b"2"]
    assert lists.get("queues", lambda: answer(9)).body == b"9"


def test_failed_request_is_not_cached():
    lists = RequestDeduplicator()
    with pytest.raises(OSError, match="gone"):
        lists.get("queues", lambda: (_ for _ in ()).throw(OSError("gone")))
    assert lists.get("queues", lambda: answer(1)).body == b"1"


def test_pending_requests_are_limited_per_broker(monkeypatch):
    monkeypatch.setattr(concurrent_calls, "MOST_WAITING", 2)
    with limit_concurrency(1), limit_concurrency(1):
        with pytest.raises(BusyError, match="Try again"), limit_concurrency(1):
            pass
        with limit_concurrency(2):
            pass
    with limit_concurrency(1):
        pass
