"""A consumer whose handler can be broken and fixed, and waits for a replay's outcome."""

import threading
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import pika
from django.db import connections

from brokers.messages.jobs.replay.follow_up import run_due_checks
from brokers.messages.ledger.spec import parse_replay_spec
from brokers.messages.sending.watch.replay_outcome import get_replay_result
from tests.support.waiting import scale_timeout, wait_until


class Application:
    """A pika consumer that rejects the numbers for which `fails` is true. Its prefetch is unlimited by default."""

    def __init__(self, shop, fails=lambda _: False, *, prefetch=0, work_s=0.0, queue="work", requeue=False):
        self.fails, self.processed, self.rejected = fails, Counter(), 0
        self._work_s, self._requeue, self._stopping = work_s, requeue, threading.Event()
        self._connection = shop.broker.connect(shop.vhost)
        channel = self._connection.channel()
        channel.basic_qos(prefetch_count=prefetch)
        channel.basic_consume(queue, self._handle)
        self._thread = threading.Thread(target=self._run)

    def _handle(self, channel, method, _properties, body):
        if self._work_s:
            time.sleep(self._work_s)
        if self.fails(int(body)):
            self.rejected += 1
            channel.basic_reject(method.delivery_tag, requeue=self._requeue)
        else:
            self.processed[int(body)] += 1
            channel.basic_ack(method.delivery_tag)
        if self._stopping.is_set():
            channel.stop_consuming()

    def _run(self):
        while not self._stopping.is_set():
            self._connection.process_data_events(0.1)
        self._connection.close()

    def __enter__(self):
        self._thread.start()
        return self

    def __exit__(self, *_):
        self._stopping.set()
        self._thread.join(scale_timeout(30))


@contextmanager
def repeating(step, interval_s):
    """Call `step` in another thread while the `with` block runs."""
    stopping = threading.Event()

    def run():
        try:
            while not stopping.wait(interval_s):
                step()
        finally:
            connections.close_all()

    with ThreadPoolExecutor(1) as pool:
        future = pool.submit(run)
        try:
            yield
        finally:
            stopping.set()
        future.result()


def expire_numbers(shop, count, queue="work"):
    """Dead-letter the numbers below `count` from a queue without consumers."""
    channel, before = shop.connection.channel(), shop.count("dead")
    for number in range(count):
        channel.basic_publish("", queue, b"%d" % number, pika.BasicProperties(delivery_mode=2, expiration="0"))
    shop.wait("dead", before + count, 120)


def check_result(job):
    """Run the checks that are due, as the jobs worker does, and return the replay's result."""
    run_due_checks()
    job.refresh_from_db()
    return get_replay_result(job, parse_replay_spec(job.params))


def wait_for_headline(job, start, seconds=60):
    def has_headline():
        result = check_result(job)
        assert result.outcome != "succeeded" or result.headline.startswith(start), job.progress
        return result.headline.startswith(start)

    wait_until(has_headline, seconds, f"the headline is {start}", lambda: f"{check_result(job)} {job.progress}")
    return check_result(job)
