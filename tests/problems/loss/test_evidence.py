"""A wrong depth is no loss, and routine work is no problem."""

import pytest

from brokers.detection.detectors import consumers, disappearances, discards
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.polling.models import BrokerEvent, PollState
from brokers.timeline.models import ObservedChange
from tests.problems.loss.support import ScriptedBroker
from tests.support.builders import SnapshotObject

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


@pytest.fixture
def shop(clock) -> ScriptedBroker:
    return ScriptedBroker(clock, disappearances.DETECTOR, step_s=30)


def report_depths(shop: ScriptedBroker, queue: dict[str, float], *depths: int) -> list:
    for depth in depths:
        queue["ready"] = depth
        findings = shop.run(1).findings
    return findings


def rejoin(shop: ScriptedBroker, clock) -> None:
    shop.other_nodes = [SnapshotObject("", "rabbit@b", {"uptime": 10_000})]
    BrokerEvent.objects.create(broker=shop.row, at_ms=clock.now_ms, kind="node_up")


@pytest.mark.parametrize("depths", [(60, 60, 30, 30, 30, 30), (60, 30, 0, 30, 30, 30)])
def test_doubled_or_briefly_empty_queue_loses_nothing(shop, depths):
    assert not report_depths(shop, shop.declare("orders", 30), *depths)


def test_old_backlog_of_a_node_that_rejoins_loses_nothing(shop, clock):
    queue = shop.declare("orders")
    shop.run(3)
    rejoin(shop, clock)
    assert not report_depths(shop, queue, 600, 600, 600, 600, 0, 0, 0, 0)


@pytest.mark.parametrize("last_read", [0, 105, 450])
def test_consumed_backlog_that_returns_with_a_node_is_no_purge(clock, last_read):
    shop = ScriptedBroker(clock, disappearances.DETECTOR, step_s=20)
    queue = shop.declare("orders", 600)
    shop.run(2)
    queue.update(ready=last_read, delivered=600 - last_read, acknowledged=600 - last_read)
    shop.run(1)
    queue.update(ready=600, delivered=600, acknowledged=600)
    shop.run(1)
    rejoin(shop, clock)
    assert not report_depths(shop, queue, *[600] * 6, *[0] * 5)


@pytest.mark.parametrize(("published", "expected"), [(900, [900]), (0, [])])
def test_backlog_that_was_published_after_a_rejoin_can_be_purged(shop, clock, published, expected):
    queue = shop.declare("orders")
    shop.run(3)
    rejoin(shop, clock)
    shop.run(2)
    queue["published"] = published
    assert [one.messages for one in report_depths(shop, queue, 900, 0, 0, 0, 0)] == expected


def test_new_node_brings_no_old_backlog_that_could_hide_a_purge(shop, clock):
    queue = shop.declare("orders")
    shop.run(3)
    shop.other_nodes = [SnapshotObject("", "rabbit@b", {"uptime": 10})]
    for kind in ("node_joined", "node_down", "node_up"):
        BrokerEvent.objects.create(broker=shop.row, at_ms=clock.now_ms, kind=kind, node="rabbit@b")
    queue["published"] = 900
    assert [one.messages for one in report_depths(shop, queue, 900, 900, 0, 0, 0, 0)] == [900]


@pytest.mark.parametrize("final", [0, 30])
def test_missing_backlog_is_read_again_once_the_cluster_is_healthy(shop, clock, final):
    queue = shop.declare("orders", 30)
    shop.run(2)
    rejoin(shop, clock)
    assert not report_depths(shop, queue, 0, 0, 0, 0)
    findings = report_depths(shop, queue, final, final)
    assert [one.detail.partition(".")[0] for one in findings] == ([] if final else ["About 30 messages disappeared"])
    assert not any("publish" in one.advice for one in findings)


def test_deletion_during_a_failover_needs_a_later_queue_list(shop, clock):
    shop.declare("orders", 30)
    shop.run(2)
    rejoin(shop, clock)
    shop.delete("orders")
    assert not shop.run(6).findings
    PollState.objects.update(definitions_ms=clock.now_ms)
    assert shop.run(1).findings[0].detail.startswith("About 30 messages were lost")


def test_depth_that_was_older_than_the_counter_is_no_purge(shop):
    queue = shop.declare("orders", 114, last_clients=("worker",))
    queue.update(unacked=1, delivered=192, acknowledged=191)
    shop.run(2)
    hidden = shop.queues.pop("orders")
    shop.run(4)
    shop.queues["orders"] = hidden
    queue.update(ready=0, unacked=0, delivered=300, acknowledged=300)
    assert not shop.run(4).findings


@pytest.mark.parametrize(("name", "age_s"), [("build-7", 0), ("mqtt-subscription-7qos1", 7200)])
def test_deleting_a_new_queue_or_a_session_is_only_a_timeline_entry(shop, name, age_s):
    shop.declare(name, 40, age_s=age_s, arguments={"x-expires": 60_000})
    shop.run(2)
    shop.delete(name)
    assert not shop.run(3).findings
    assert ObservedChange.objects.get().detail == "About 40 messages lost"


@pytest.mark.parametrize(("consumers", "severity", "events"), [(0, "warning", 1), (1, "critical", 2)])
def test_old_queue_warns_once_a_day_unless_it_is_in_use(shop, consumers, severity, events):
    queue = shop.declare("orders", 50)
    queue["consumers"] = consumers
    findings = [one for _ in range(2) for one in report_depths(shop, queue, 50, 50, 0, 0, 0)]
    assert {one.severity for one in findings} == {severity}
    assert len({one.since_ms for one in findings}) == events
    assert ObservedChange.objects.count() == 2


@pytest.mark.parametrize(
    ("detail", "severity"),
    [({}, "notice"), ({"last_clients": ("worker",)}, "warning"), ({"named_like_dlq": True}, "warning")],
)
def test_expiry_notifies_after_a_consumer_outage_or_for_dead_letters(clock, detail, severity):
    shop = ScriptedBroker(clock, discards.DETECTOR, step_s=60)
    queue = shop.declare("orders", 30, arguments={"x-message-ttl": 30_000}, **detail)

    def expire() -> None:
        queue["published"] += 60
        shop.totals["discarded_expired_quorum"] += 60

    assert [one.severity for one in shop.run(7, expire).findings] == [severity]


@pytest.mark.parametrize(
    ("ttl_ms", "clients", "expected"),
    [(60_000, (), []), (60_000, ("worker",), ["No consumers"]), (3_600_000, (), ["No consumers"])],
)
def test_offline_device_needs_no_consumer_even_if_its_expiry_is_unmeasured(clock, ttl_ms, clients, expected):
    shop = ScriptedBroker(clock, consumers.DETECTOR)
    queue = shop.declare("phone", 12, arguments={"x-message-ttl": ttl_ms}, last_clients=clients)
    queue["consumer_state"] = ConsumerState.STOPPED
    assert [one.title for one in shop.run(2).findings] == expected


def test_purge_of_a_busy_queue_outlasts_a_rolling_restart(shop, clock):
    queue = shop.declare("orders", 1000)
    queue["consumers"] = 1

    def work() -> None:
        for name in ("published", "delivered", "acknowledged"):
            queue[name] += 150

    shop.run(3, work)
    queue["ready"] = 0
    for _ in range(4):
        assert not shop.run(1, work).findings
        rejoin(shop, clock)
        assert not shop.run(3, work).findings
    assert [(one.title, one.severity) for one in shop.run(2, work).findings] == [("Queue emptied", "critical")]


def test_cleanup_during_a_rolling_restart_is_no_wipe(shop, clock):
    for name in "abc":
        shop.declare(name, age_s=0)
    shop.run(2)
    shop.uptime_s = 0
    rejoin(shop, clock)
    for name in "abc":
        shop.delete(name)
    shop.run(4)
    shop.other_nodes[0].figures["uptime"] = 5
    PollState.objects.update(definitions_ms=clock.now_ms + 60_000)
    assert not shop.run(4).findings


def test_redeliveries_that_were_acked_are_no_loss_at_the_delivery_limit(clock):
    """A new leader's counters appear before its depth, so 15 messages seem to leave without an ack."""
    shop = ScriptedBroker(clock, discards.DETECTOR, step_s=10)
    shop.totals = {}
    queue = shop.declare("orders", arguments={"x-delivery-limit": 20})
    queue.update(consumers=1, unacked=600, delivered=25, redelivered=25, acknowledged=15)
    shop.run(3)
    queue.update(ready=575, unacked=10)

    def work() -> None:
        queue["ready"] -= 50
        for name in ("delivered", "redelivered", "acknowledged"):
            queue[name] += 50

    assert [one.title for _ in range(11) for one in shop.run(1, work).findings] == []
