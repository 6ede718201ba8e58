"""Unsafe queues are left untouched, and each remedy works."""

import pytest

from brokers.core import clock
from brokers.messages.follow import budget, safety, scheduler
from brokers.messages.follow.status import get_auto_scan_status
from tests.messages.auto_scans.site import Site
from tests.support.messages.dead_letters import run_job_inline
from tests.support.waiting import wait_until

pytestmark = pytest.mark.slow


def explain(site: Site, queue: str) -> str:
    status = get_auto_scan_status(site.broker, site.vhost, queue)
    return f"{status.reason} {status.remedy}".strip()


def test_unsafe_queues_get_a_reason_and_no_delivery(broker, site: Site, monkeypatch):
    monkeypatch.setattr(budget, "MAX_MESSAGES", 50)
    monkeypatch.setattr(budget, "MAX_MEMORY", 300_000)
    site.declare("limit.dlq", 3, "quorum", **{"x-delivery-limit": 5})
    site.declare("expires.dlq", 3, **{"x-expires": 600_000})
    site.declare("single.dlq", 3, **{"x-single-active-consumer": True})
    site.declare("long.dlq", 51)
    site.declare("large.dlq", 50)
    site.channel.queue_declare("temporary.dlq", durable=True, auto_delete=True)
    site.publish("temporary.dlq", 3)
    expected = {
        "limit.dlq": "delivery limit of 5. A policy can’t",
        "expires.dlq": "from expiring",
        "single.dlq": "single active consumer",
        "long.dlq": "more than 50 messages. Move its messages to the archive.",
        "large.dlq": "broker memory",
        "temporary.dlq": "auto-delete",
    }
    if broker.release >= (4, 3):
        site.declare("delay.dlq", 3, "quorum", **{"x-delayed-retry-type": "failed", "x-delayed-retry-min": 1000})
        expected["delay.dlq"] = "Delayed retry"
    if broker.release == (3, 10):
        site.declare("negative.dlq", 3, "quorum", **{"x-delivery-limit": -1})
        expected["negative.dlq"] = "x-delivery-limit argument. Declare the queue without it."
    site.poll()
    assert set(site.run_due_scans()) == set(expected)
    # A recorded read would hide the failures of real consumers.
    assert not site.broker.objects_seen.exclude(last_read_ms=None).exists()
    for queue, text in expected.items():
        assert text in explain(site, queue)
        assert site.count_scanned(queue) is None
        assert site.channel.basic_get(queue)[0].redelivered is False


def test_a_limit_that_is_set_after_scheduling_blocks_scans_until_it_is_removed(broker, site: Site):
    policy = f"policies/{site.vhost}/limit"
    site.channel.queue_declare("a.dlq", durable=True, arguments={"x-queue-type": "quorum"})
    site.publish("a.dlq", 3)
    site.poll()
    site.run_due_scans()
    assert ("limit of 20. Remove the limit with an operator policy" in explain(site, "a.dlq")) == (
        broker.release >= (4, 0)
    )
    (job,) = site.schedule(clock.DAY_MS)
    broker.api("PUT", policy, {"pattern": "dlq", "definition": {"delivery-limit": 1}})
    assert run_job_inline(job).state == "cancelled"
    assert "limit of 1." in explain(site, "a.dlq")

    if broker.release >= (4, 0):
        broker.api("PUT", policy, {"pattern": "dlq", "definition": {"delivery-limit": -1}})
    else:
        broker.api("DELETE", policy)
    wait_until(lambda: site.run_due_scans(scheduler.UNCHANGED_MS) and not explain(site, "a.dlq"), 30, "scans resume")
    for _ in range(22):
        assert run_job_inline(*site.schedule(clock.DAY_MS)).state == "done"
    site.assert_intact("a.dlq")


def test_a_new_consumer_blocks_the_scan_and_the_previous_scan_stays(broker, site: Site):
    site.declare("a.dlq", 3)
    site.poll()
    site.run_due_scans()
    (job,) = site.schedule(scheduler.UNCHANGED_MS)
    site.channel.basic_qos(prefetch_count=1)
    site.channel.basic_consume("a.dlq", lambda *_: None)
    assert run_job_inline(job).state == "cancelled"
    assert "has consumers" in explain(site, "a.dlq")
    assert site.count_scanned("a.dlq") == 3


def test_delivery_counts_rise_only_after_an_opt_in_and_rarely_while_unchanged(broker, site: Site):
    counts = broker.release < (4, 3)
    site.broker.auto_scan_rules.update(raise_delivery_counts=False)
    site.broker.auto_scan_rules.create(stored_selection={"include": ["other"]}, raise_delivery_counts=True)
    site.declare("a.dlq", 3, "quorum", **{"x-max-length": 100})
    site.poll()
    site.run_due_scans()
    assert explain(site, "a.dlq") == (" ".join(safety.RAISES_COUNTS[:2]) if counts else "")
    site.broker.auto_scan_rules.update(raise_delivery_counts=True)
    assert site.run_due_scans(scheduler.RETRY_MS) == ["a.dlq"]
    assert site.run_due_scans(17 * clock.HOUR_MS) == ([] if counts else ["a.dlq"])
    assert site.run_due_scans(clock.HOUR_MS) == ["a.dlq"]
    site.publish("a.dlq", 1)
    site.poll()
    site.run_due_scans()
    assert site.count_scanned("a.dlq") == 4
    assert site.channel.basic_get("a.dlq")[1].headers.get("x-delivery-count", 0) == (3 if counts else 0)


def test_a_queue_is_pending_until_it_has_been_checked(broker, site: Site):
    site.declare("orders.dlq", 1)
    site.poll()
    [job] = site.schedule()
    assert get_auto_scan_status(site.broker, site.vhost, "orders.dlq").state == "pending"
    run_job_inline(job)
    assert get_auto_scan_status(site.broker, site.vhost, "orders.dlq").state == "enabled"
