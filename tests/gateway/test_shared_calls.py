"""What many tools do at once costs a broker little, and a slow broker harms no other."""

from concurrent.futures import ThreadPoolExecutor
from threading import Event

import pytest

from brokers.rabbitmq.http import Answer
from dashboard.gateway import concurrent_calls
from dashboard.gateway.concurrent_calls import BusyError, SharedCalls, waiting


def answer(number):
    return Answer(200, str(number).encode(), "", 0.0, 0, "")


def test_who_asks_meanwhile_gets_the_same_answer_and_after_a_change_a_new_one():
    lists, made, begun, go = SharedCalls(), [], Event(), Event()

    def call():
        made.append(1)
        number = len(made)
        begun.set()
        assert go.wait(20)
        return answer(number)

    with ThreadPoolExecutor(3) as pool:
        first = pool.submit(lists.get, "queues", call)
        assert begun.wait(20)
        begun.clear()
        lists.changed()
        later = pool.submit(lists.get, "queues", call)
        assert begun.wait(20)
        same = pool.submit(lists.get, "queues", lambda: pytest.fail("it was asked once more"))
        go.set()
        assert [one.result(20).body for one in (first, later, same)] == [b"1", b"2", b"2"]
    assert lists.get("queues", lambda: answer(9)).body == b"9"


def test_a_call_that_fails_fails_for_each_and_is_made_anew():
    lists = SharedCalls()
    with pytest.raises(OSError, match="gone"):
        lists.get("queues", lambda: (_ for _ in ()).throw(OSError("gone")))
    assert lists.get("queues", lambda: answer(1)).body == b"1"


def test_a_broker_that_does_not_answer_holds_no_more_calls_than_it_may(monkeypatch):
    monkeypatch.setattr(concurrent_calls, "MOST_WAITING", 2)
    with waiting(1), waiting(1):
        with pytest.raises(BusyError, match="Try again"), waiting(1):
            pass
        with waiting(2):
            pass
    with waiting(1):
        pass
