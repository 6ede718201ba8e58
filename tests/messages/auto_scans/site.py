"""Drives automatic scans step by step, and checks the queues with pika."""

from collections import Counter
from typing import Any

import pika
from django.db.models import F

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.follow import scheduler
from brokers.messages.followed.models import AutoScanQueue, AutoScanRule, AutoScanSchedule
from brokers.messages.index.store import find_latest_scan
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.claims import PollType, claim_poll
from brokers.polling.definitions.refresh import refresh_definitions
from brokers.polling.models import PollState
from tests.support.messages.dead_letters import register_test_broker, run_job_inline
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.polls import fetch_and_store


def build_body(number: int) -> bytes:
    return b'{"order": "%08d", "note": "%s"}' % (number, b"x" * 479)


def poll_now(broker_id: int) -> None:
    for kind, run in (
        (PollType.METRICS, fetch_and_store),
        (PollType.DEFINITIONS, refresh_definitions),
    ):
        PollState.objects.update(next_due_ms=0, definitions_due_ms=0)
        if claim := claim_poll(broker_id, clock.now_ms(), kind):
            run(broker_id, claim.token)


class Site:
    """A vhost whose dead-letter queues are scanned automatically."""

    def __init__(self, server: TestBroker, vhost: str) -> None:
        self.server, self.vhost = server, vhost
        self.broker = register_test_broker(server, "shop")
        self.rule = AutoScanRule.objects.create(broker=self.broker, vhost=vhost, raise_delivery_counts=True)
        self.connection = server.connect(vhost)
        self.channel = self.connection.channel()
        self.published = Counter[str]()

    def declare(self, queue: str, count: int = 0, kind: str = "classic", **arguments: Any) -> None:
        """Declare a queue, by default without a delivery limit, and publish `count` messages."""
        unlimited = {"x-delivery-limit": -1} if kind == "quorum" and self.server.release >= (4, 0) else {}
        self.channel.queue_declare(queue, durable=True, arguments={"x-queue-type": kind, **unlimited, **arguments})
        self.publish(queue, count)
        self.wait_until_ready(queue)

    def publish(self, queue: str, count: int) -> None:
        for number in range(self.published[queue], self.published[queue] + count):
            properties = pika.BasicProperties(delivery_mode=2, message_id=str(number), headers={"x-reason": "Timeout"})
            self.channel.basic_publish("", queue, build_body(number), properties)
        self.published[queue] += count

    def count(self, queue: str) -> tuple[int, int]:
        """Return the numbers of ready messages and consumers."""
        declared = self.channel.queue_declare(queue, passive=True).method
        return declared.message_count, declared.consumer_count

    def wait_until_ready(self, queue: str) -> None:
        expected = self.published[queue], 0
        wait_until(lambda: self.count(queue) == expected, 60, f"{queue} is {expected}", lambda: str(self.count(queue)))

    def assert_intact(self, queue: str) -> None:
        """Consume the queue, and compare it with what was published."""
        self.wait_until_ready(queue)
        channel, found = self.connection.channel(), []
        for _, properties, body in channel.consume(queue, auto_ack=True, inactivity_timeout=scale_timeout(20)):
            found.append((properties.message_id, properties.headers["x-reason"], body))
            if len(found) == self.published[queue]:
                break
        channel.close()
        assert found == [(str(number), "Timeout", build_body(number)) for number in range(len(found))]

    def poll(self) -> None:
        """Poll until Warren's metrics show all published messages."""

        def is_current() -> bool:
            poll_now(self.broker.pk)
            if (snapshot := get_latest_snapshot(self.broker.pk)) is None:
                return False
            table = snapshot.table(Kind.QUEUE)
            rows = zip(table.objects, table.get_metric_values("ready"), strict=True)
            seen = {one.name: ready for one, ready in rows if one.vhost == self.vhost and b'"type"' in one.detail}
            return seen == dict(self.published)

        wait_until(is_current, 60, "the metrics are current")

    def schedule(self, after_ms: int = scheduler.CHANGED_MS + 1) -> list[Job]:
        """Run the scheduler as if `after_ms` had passed and the broker had rested."""
        AutoScanQueue.objects.update(attempted_ms=F("attempted_ms") - after_ms, needed_ms=F("needed_ms") - after_ms)
        self.broker.objects_seen.update(last_read_ms=F("last_read_ms") - after_ms)
        AutoScanSchedule.objects.update(due_ms=0)
        job = scheduler.start_next_scan(self.broker.pk)
        return [job] if job else []

    def run_due_scans(self, after_ms: int = scheduler.CHANGED_MS + 1) -> list[str]:
        """Run all scans that are due after `after_ms`, and return their queues."""
        queues: list[str] = []
        while jobs := self.schedule(0 if queues else after_ms):
            job = run_job_inline(jobs[0])
            assert job.state != "failed", job.detail
            queues.append(job.params["queue"])
        return queues

    def count_scanned(self, queue: str) -> int | None:
        scan = find_latest_scan(self.broker.pk, self.vhost, queue)
        return scan and scan.count
