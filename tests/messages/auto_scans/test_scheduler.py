"""Which queues are scanned automatically, and when."""

import pytest

from brokers.core import clock
from brokers.jobs.models import Job
from brokers.messages.follow import budget, scheduler
from brokers.messages.follow.due_check import list_due_broker_ids
from brokers.messages.followed.models import AutoScanQueue, AutoScanRule
from dashboard.accounts.models import AuditEntry
from tests.messages.auto_scans.site import Site
from tests.support.messages.dead_letters import enqueue_replay, run_job_inline

pytestmark = pytest.mark.slow


def test_covered_queues_are_scanned_once_and_again_after_a_change(any_broker, site: Site):
    AutoScanRule.objects.update(stored_selection={"include": ["orders*"]})
    for queue, count in ("orders", 3), ("orders.dlq", 5), ("orders.empty.dlq", 0), ("other.dlq", 2):
        site.declare(queue, count)
    site.poll()
    assert site.run_due_scans() == ["orders.dlq", "orders.empty.dlq"]
    assert [site.count_scanned(queue) for queue in site.published] == [None, 5, 0, None]
    assert site.run_due_scans() == []

    site.publish("orders.empty.dlq", 1)
    site.poll()
    assert "orders.empty.dlq" in site.run_due_scans()
    assert site.count_scanned("orders.empty.dlq") == 1
    assert not Job.objects.exists()
    assert not AuditEntry.objects.exists()


def test_queues_whose_metrics_are_unchanged_are_rechecked(any_broker, site: Site):
    site.declare("full.dlq", 3, **{"x-max-length": 3})
    site.declare("plain.dlq", 3)
    site.declare("empty.dlq")
    site.poll()
    site.run_due_scans()
    assert site.run_due_scans(scheduler.RETRY_MS) == ["full.dlq"]
    assert site.run_due_scans(scheduler.UNCHANGED_MS) == ["full.dlq", "plain.dlq"]
    assert "empty.dlq" in site.run_due_scans(6 * clock.HOUR_MS)


def test_a_queue_is_left_alone_during_a_replay_and_rescanned_afterward(any_broker, site: Site):
    site.declare("a.dlq", 3)
    site.poll()
    replay = enqueue_replay(site.broker, site.vhost, "a.dlq")
    site.run_due_scans()
    assert site.count_scanned("a.dlq") is None
    assert "replay" in AutoScanQueue.objects.get().reason
    assert not run_job_inline(replay).is_live
    assert site.run_due_scans() == ["a.dlq"]
    assert not AutoScanQueue.objects.get().reason
    run_job_inline(enqueue_replay(site.broker, site.vhost, "a.dlq"))
    assert site.run_due_scans() == ["a.dlq"]


def test_queues_take_turns_and_the_broker_rests_in_between(any_broker, site: Site):
    for queue in "a.dlq", "b.dlq", "c.dlq":
        site.declare(queue, 1000)
    site.poll()
    order = []
    for _ in range(6):
        AutoScanQueue.objects.update(fingerprint="changed")
        (job,) = site.schedule()
        assert site.schedule() == []
        began_ms = clock.now_ms()
        order.append(run_job_inline(job).params["queue"])
        assert not list_due_broker_ids(began_ms + budget.compute_pause_ms(1000, 512_000))
        assert list_due_broker_ids(clock.now_ms() + 7_000)
    assert order == ["a.dlq", "b.dlq", "c.dlq"] * 2
