"""A count of the whole broker explains each message once."""

import pytest

from brokers.detection.detectors import disappearances, discards
from brokers.metrics.exits.counts import is_expiring
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from tests.problems.loss.support import ScriptedBroker

pytestmark = [pytest.mark.django_db, pytest.mark.gate]

TTL = {"x-message-ttl": 2000}


def consume(*queues, count=10):
    for queue in queues:
        for name in ("published", "delivered", "acknowledged"):
            queue[name] += count


@pytest.fixture
def shop(clock):
    return ScriptedBroker(clock, disappearances.DETECTOR, step_s=30)


@pytest.mark.parametrize("is_expiry_claimed", [True, False])
@pytest.mark.parametrize(("ttl", "is_new"), [(TTL, False), (TTL, True), ({}, False)], ids=["TTL", "new", "own TTLs"])
def test_expiry_on_another_queue_explains_no_purge(shop, ttl, is_new, is_expiry_claimed):
    orders = shop.declare("orders", 3000)
    shop.run(4 * is_new or 1)
    quotes = shop.declare("quotes", arguments=ttl)
    if not is_new:
        shop.run(4)
    orders["ready"] = 0
    quotes["published"] += 3000 * is_expiry_claimed
    shop.totals["discarded_expired_quorum"] += 3000
    assert [(one.name, one.messages) for one in shop.run(4).findings] == [("orders", 3000)] * is_expiry_claimed


def test_burst_that_expires_by_its_own_ttls_is_no_purge(shop):
    quotes = shop.declare("quotes")
    shop.run(4)
    quotes.update(published=3000, ready=3000)
    shop.run(1)
    quotes["ready"] = 0
    shop.totals["discarded_expired_quorum"] += 3000
    assert shop.run(4).findings == []


@pytest.mark.parametrize(("shoveled", "expected"), [(6000, []), (3000, [("vhost", 3000, {"a", "b"})])])
def test_one_problem_names_the_queues_that_a_shovel_may_have_drained(shop, shoveled, expected):
    queues = [shop.declare(name, 3000) for name in "ab"]
    shop.run(4)
    for queue in queues:
        queue["ready"] = 0
    shop.totals["delivered"] += shoveled
    findings = shop.run(4).findings
    assert [(one.kind, one.messages, {name for _, name in one.queues}) for one in findings] == expected
    assert all("uncertain which queue" in one.detail for one in findings)


def test_consumer_that_leaves_with_unacked_messages_is_not_blamed_for_rejections(clock):
    shop = ScriptedBroker(clock, discards.DETECTOR)
    letters = shop.declare("letters")
    letters.update(consumers=1, published=5, delivered=5, unacked=5)
    shop.declare("amqp10").update(consumers=1, delivered=float("nan"))
    shop.run(5, lambda: consume(letters))
    # The depth is older than the counters.
    letters.update(consumers=0, unacked=0, ready=5, published=letters["published"] + 4)
    shop.totals["discarded_rejected_quorum"] += 4
    [finding] = shop.run(12).findings
    assert (finding.kind, finding.messages) == ("broker", 4)
    assert "amqp10" in finding.detail


@pytest.mark.parametrize("has_error_queue", [True, False])
def test_retries_through_queues_that_were_never_read_lose_only_what_no_queue_gained(clock, has_error_queue):
    shop = ScriptedBroker(clock, discards.DETECTOR)
    work = shop.declare("shipping")
    failed = shop.declare("failed", named_like_dlq=True)
    shop.declare("delay_orders_shipping_1093_retry")
    shop.run(1)
    shop.delete("delay_orders_shipping_1093_retry")
    shop.run(4, lambda: consume(work))

    def fail_four_times():
        consume(work)
        work["published"] += 5
        work["delivered"] += 20
        shop.totals["discarded_rejected_quorum"] += 20
        for name in ("published", "ready"):
            failed[name] += 5 * has_error_queue

    shop.run(12, fail_four_times)
    found = [(one.name, one.messages) for one in shop.run(4, lambda: consume(work)).findings]
    assert found == ([] if has_error_queue else [("shipping", pytest.approx(60, rel=0.25))])


@pytest.mark.parametrize("moved", [0, 3, 7, 20])
def test_error_queue_that_gains_another_amount_excuses_no_rejection(clock, moved):
    shop = ScriptedBroker(clock, discards.DETECTOR)
    orders, billing, error = shop.declare("orders"), shop.declare("billing"), shop.declare("error", named_like_dlq=True)
    orders["consumers"] = billing["consumers"] = 1
    shop.run(5, lambda: consume(orders, billing, count=40))

    def reject_and_move():
        consume(orders, billing, count=40)
        for queue, names, count in ((orders, ("published", "delivered"), 5), (error, ("published", "ready"), moved)):
            queue.update({name: queue[name] + count for name in names})
        shop.totals["discarded_rejected_quorum"] += 5

    found = [(one.name, one.messages) for one in shop.run(24, reject_and_move).findings]
    assert found == [("orders", pytest.approx(120, rel=0.2))]


@pytest.mark.parametrize("limit", [{}, {"x-max-length": 100}])
def test_overflow_is_no_expiry(clock, limit):
    shop = ScriptedBroker(clock, discards.DETECTOR)
    jobs = shop.declare("jobs", 100, arguments=limit | {"x-dead-letter-exchange": "spill"})
    shop.run(12, lambda: jobs.update(published=jobs["published"] + 20))
    [queue] = get_latest_snapshot(shop.row.pk).table(Kind.QUEUE).objects
    assert is_expiring(shop.row.pk, clock.now_ms, queue) == (not limit)
