"""Destroyed messages are a problem at any share, on the queue that the evidence names."""

import pytest

from brokers.core.text.queue_links import build_queue_url
from brokers.detection.detectors import dead_letter_routes, discards
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.polling.models import BrokerEvent
from brokers.registry.details import QueueDetail, VhostDetail
from dashboard.accounts.models import Role
from tests.problems.loss.support import ScriptedBroker
from tests.support.builders import SnapshotObject, make_user
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.django_db, pytest.mark.gate]


@pytest.fixture
def shop(clock) -> ScriptedBroker:
    return ScriptedBroker(clock, discards.DETECTOR, step_s=60)


def exceed_delivery_limit(shop: ScriptedBroker, queue: dict[str, float]) -> None:
    for name, count in {"published": 101, "acknowledged": 100, "delivered": 121, "redelivered": 20}.items():
        queue[name] += count
    shop.totals["discarded_delivery_limit_quorum"] += 1


@pytest.mark.slow
def test_sporadic_loss_is_one_problem_whose_ending_has_the_count(shop: ScriptedBroker) -> None:
    queue = shop.declare("refunds")
    assert not shop.run(4).findings
    starts = set()
    for _ in range(2):
        exceed_delivery_limit(shop, queue)
        [finding] = shop.run(4).findings
        starts.add(finding.since_ms)
    assert (finding.name, finding.code, finding.messages) == ("refunds", "delivery_limit_loss", 2)
    assert not finding.may_be_intended
    assert len(starts) == 1
    page = signed_in(make_user("maya", Role.VIEWER)).get(build_queue_url(shop.row.pk, "v", "refunds")).text
    assert "The last confirmed loss was 3 min ago." in page
    assert [(one.title, one.messages) for one in shop.run(17).findings] == [("Messages lost", 2)]
    assert shop.endings == ["The loss has stopped. About 2 messages were lost."]


@pytest.mark.parametrize("is_temporary", [False, True])
def test_card_says_lost_only_with_a_finding(shop: ScriptedBroker, is_temporary: bool) -> None:
    queue = shop.declare("refunds", auto_delete=is_temporary)
    findings = shop.run(7, lambda: exceed_delivery_limit(shop, queue)).findings
    client = signed_in(make_user("maya", Role.VIEWER))
    page = client.get(f"/brokers/{shop.row.pk}/queue/rest?vhost=v&name=refunds").text
    assert bool(findings) != is_temporary
    assert f"{'not dead-lettered' if is_temporary else 'lost'} (no dead-letter exchange)" in page


def test_expiry_must_outlast_a_failover_to_notify(shop: ScriptedBroker, clock) -> None:
    queue = shop.declare("quotes", arguments={"x-message-ttl": 3000})
    queue.update(consumers=1)

    def work(expired: int) -> None:
        for name, count in {"published": 300 + expired, "delivered": 300, "acknowledged": 300}.items():
            queue[name] += count
        shop.totals["discarded_expired_quorum"] += expired

    def fail_over() -> None:
        work(10)
        BrokerEvent.objects.create(broker=shop.row, kind="node_down", at_ms=clock.now_ms)

    shop.run(4, lambda: work(0))
    shop.run(3, fail_over)
    assert [one.severity for one in shop.run(2, lambda: work(0)).findings] == ["notice"]
    assert [one.severity for one in shop.run(5, lambda: work(10)).findings] == ["warning"]


@pytest.mark.parametrize("expired", [[1, 1, 20, 1, 0, 0], [0, 0, 10, 10, 0, 0]])
def test_one_or_two_bursts_of_expiry_are_brief(shop: ScriptedBroker, expired) -> None:
    queue = shop.declare("quotes", arguments={"x-message-ttl": 3000})
    queue.update(consumers=1)

    def work(expired: int) -> None:
        for name, count in {"published": 20 + expired, "delivered": 20, "acknowledged": 20}.items():
            queue[name] += count
        shop.totals["discarded_expired_quorum"] += expired

    shop.run(4, lambda: work(0))
    steps = iter(expired)
    assert [one.severity for one in shop.run(6, lambda: work(next(steps))).findings] == ["notice"]
    assert [one.severity for one in shop.run(6, lambda: work(20)).findings] == ["warning"]


@pytest.mark.parametrize(("later", "has_ended"), [([0, 0, 0, 1] * 3, True), ([0, 0, 0, *[1] * 9], False)])
def test_only_a_run_of_small_steps_continues_an_uncounted_steady_loss(clock, later, has_ended) -> None:
    shop = ScriptedBroker(clock, discards.DETECTOR, step_s=20)
    shop.totals = {}
    queue = shop.declare("jobs", arguments={"x-message-ttl": 3000})
    queue.update(consumers=1)
    steps = iter([0, 0, *[40] * 7, *later, 0, 0])

    def work() -> None:
        for name, count in {"published": 20 + next(steps), "delivered": 20, "acknowledged": 20}.items():
            queue[name] += count

    assert shop.run(9, work).findings
    shop.run(14, work)
    assert bool(shop.endings) == has_ended


def test_loss_without_evidence_is_reported_on_the_broker(shop: ScriptedBroker) -> None:
    for name in ("amqp10-a", "amqp10-b"):
        shop.declare(name).update(consumers=1, delivered=float("nan"))
    shop.declare("idle")
    shop.run(3)
    shop.totals["discarded_rejected_quorum"] = 7
    [finding] = shop.run(5).findings
    assert (finding.kind, finding.messages, finding.queues) == ("broker", 7, ())
    assert "amqp10-b" in finding.detail
    assert "idle" not in finding.detail


def test_scan_of_a_dead_letter_queue_is_no_loss(shop: ScriptedBroker) -> None:
    shop.totals.clear()
    shop.declare("work", arguments={"x-dead-letter-exchange": "x"}, dead_letters_to=("parked",))
    parked = shop.declare("parked", 500, dead_letters_of=("work",))
    shop.run(5)
    parked["delivered"] = 500
    assert not shop.run(5).findings


def test_queue_that_rejects_publishes_is_not_advised_to_dead_letter(shop: ScriptedBroker) -> None:
    queue = shop.declare("labels", 85, arguments={"x-max-length": 100, "x-overflow": "reject-publish"})
    [finding] = shop.run(3, lambda: queue.update(published=queue["published"] + 60)).findings
    assert finding.level == 60
    assert finding.detail.endswith("lost, at 1 message/s: new ones rejected at the length limit of 100. No consumers.")
    assert "confirms" in finding.advice
    assert "dead-letter" not in finding.advice + finding.detail


def test_full_temporary_queue_is_no_loss(shop: ScriptedBroker) -> None:
    queue = shop.declare("ticker", 100, arguments={"x-max-length": 100}, exclusive=True)

    def overflow() -> None:
        queue["published"] += 60
        shop.totals["discarded_maxlen_quorum"] += 60

    assert not shop.run(7, overflow).findings


def test_full_queue_without_acks_is_not_advised_to_add_consumers(shop: ScriptedBroker) -> None:
    queue = shop.declare("labels", 100, arguments={"x-max-length": 100})
    queue.update(consumers=1, consumer_state=float(ConsumerState.STALLED))
    [finding] = shop.run(3, lambda: queue.update(published=queue["published"] + 60)).findings
    assert finding.advice.startswith("Find out why the consumers aren’t acking.")


def test_dead_letter_route_is_recommended_once_per_vhost(clock) -> None:
    shop = ScriptedBroker(clock, dead_letter_routes.DETECTOR)
    limit = {"x-delivery-limit": 5}
    for number in range(30):
        shop.declare(f"work-{number}", arguments=limit)
    shop.declare("routed", arguments=limit | {"x-dead-letter-exchange": "x"})
    shop.declare("work.dlq", arguments=limit, named_like_dlq=True)
    [finding] = shop.run(1).findings
    assert (finding.severity, finding.level) == ("notice", 30)


@pytest.mark.parametrize(
    ("name", "acked", "is_lost"), [("jobs", 0, True), ("jobs", 60, False), ("amq.gen-a", 0, False)]
)
def test_queue_churn_does_not_excuse_loss_in_an_unreadable_vhost(shop: ScriptedBroker, name, acked, is_lost) -> None:
    queue = shop.declare(name, 100)
    shop.queues[name] = SnapshotObject("closed", name, queue, QueueDetail())
    shop.other_vhosts = [SnapshotObject("", "closed", {}, VhostDetail(readable=False))]

    def overflow() -> None:
        queue["published"] += 60
        queue["delivered"] += acked
        queue["acknowledged"] += acked
        shop.totals["discarded_maxlen_classic"] += 60
        shop.totals["queues_deleted"] += 1

    found = [(one.kind, "jobs (vhost closed)" in one.detail) for one in shop.run(7, overflow).findings]
    assert found == [("broker", True)] * is_lost
