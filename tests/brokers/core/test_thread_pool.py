"""The thread pool whose idle threads end."""

import threading
from functools import partial

import pytest

from brokers.core.thread_pool import ThreadPool
from tests.support.waiting import scale_timeout, wait_until


def list_threads(name):
    return [thread for thread in threading.enumerate() if thread.name == name]


def test_threads_of_a_burst_end_while_light_work_continues():
    pool, together = ThreadPool(4, "burst", idle_s=0.3), threading.Barrier(4)
    assert sorted(pool.map(together.wait, [scale_timeout(10)] * 4)) == [0, 1, 2, 3]
    wait_until(lambda: pool.submit(list_threads, "burst").result()[1:] == [], 10, "one thread is left")
    wait_until(lambda: not list_threads("burst"), 10, "the last thread ends")
    assert pool.submit(int, "7").result(scale_timeout(10)) == 7


def test_no_work_is_lost_while_threads_end():
    pool = ThreadPool(3, "brief", idle_s=0)
    futures = [pool.submit(int, number) for number in range(2000)]
    assert [future.result(scale_timeout(10)) for future in futures] == list(range(2000))


def test_urgent_work_starts_first_and_keeps_its_order():
    pool, proceed, order = ThreadPool(1, "urgent"), threading.Event(), []
    pool.enqueue(lambda: proceed.wait(scale_timeout(10)), is_urgent=True)
    for name in ("text", "first", "second"):
        pool.enqueue(partial(order.append, name), is_urgent=name != "text")
    proceed.set()
    pool.shutdown()
    assert order == ["first", "second", "text"]


def test_shutdown_finishes_running_work_and_cancels_the_rest():
    pool, started, proceed = ThreadPool(1, "closing"), threading.Event(), threading.Event()
    running = pool.submit(lambda: (started.set(), proceed.wait(scale_timeout(10)), 1 / 0))
    queued = pool.submit(int)
    assert started.wait(scale_timeout(10))
    queued.add_done_callback(lambda _: proceed.set())
    pool.shutdown(cancel_futures=True)
    assert queued.cancelled()
    assert isinstance(running.exception(0), ZeroDivisionError)
    with pytest.raises(RuntimeError):
        pool.submit(int)
