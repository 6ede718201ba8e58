"""A manual scan's read can be canceled, and outlasts a peek's time limit."""

import threading

import pytest

from brokers.jobs import running_job, worker
from brokers.jobs.running_job import Reason, RunningJob, StopJob
from brokers.jobs.services import cancel_job
from brokers.messages.jobs.peek.job import start_scan
from brokers.messages.jobs.peek.sources import read_queue
from brokers.messages.reading.peek import peeking, queue_read
from brokers.messages.reading.read_decision import PeekRefusedError
from tests.messages.auto_scans.site import Site
from tests.support.messages.dead_letters import replay

pytestmark = pytest.mark.slow


def claim_scan(site: Site) -> RunningJob:
    job = start_scan(site.broker, site.vhost, "a.dlq", 100_000, "maya")
    return RunningJob(job, worker._acquire_job_lease(job.pk), threading.Event())


@pytest.mark.parametrize("kind", ["classic", "quorum"])
def test_canceling_stops_the_read_and_keeps_the_order(broker, site: Site, kind, monkeypatch):
    monkeypatch.setattr(running_job, "SYNC_S", 0)
    site.declare("a.dlq", 8000, kind)
    peeking.peek_queue(site.broker, site.vhost, "a.dlq", 3500)
    running, seen = claim_scan(site), []

    def cancel_early(message):
        seen.append(message)
        if message.position == 500:
            cancel_job(running.job.pk)

    with pytest.raises(StopJob) as stop:
        read_queue(running, site.broker, cancel_early)
    assert stop.value.reason is Reason.CANCELLED
    assert len(seen) < 2000
    site.assert_intact("a.dlq")


def test_only_a_queue_with_consumers_has_the_short_time_limit(any_broker, site: Site, monkeypatch):
    monkeypatch.setattr(queue_read, "READ_AT_MOST_S", 0.0)
    site.declare("a.dlq", 3000)
    running = claim_scan(site)
    assert read_queue(running, site.broker, lambda _: None).count == 3000
    site.channel.basic_qos(prefetch_count=1)
    site.channel.basic_consume("a.dlq", lambda *_: None)
    assert "time limit" in read_queue(running, site.broker, lambda _: None).fewer


def test_a_peek_does_not_delete_an_auto_delete_queue(any_broker, site: Site):
    site.channel.queue_declare("a.dlq", durable=True, auto_delete=True)
    site.publish("a.dlq", 3)
    site.wait_until_ready("a.dlq")
    with pytest.raises(PeekRefusedError, match="auto-delete"):
        peeking.peek_queue(site.broker, site.vhost, "a.dlq", 1)
    assert "auto-delete" in replay(site.broker, site.vhost, "a.dlq").detail
    site.assert_intact("a.dlq")
