"""The recorded start and end of problems."""

import pytest

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert, AlertPhase
from brokers.core.clock import HOUR_MS, now_ms
from brokers.findings.models import Occurrence
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.polling.models import BrokerEvent, PollState
from brokers.problems.links import get_alerts_url
from brokers.problems.tracking import GRACE_MS, track_problems
from brokers.registry.slots import ObjectName, assign_object_ids
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import Role
from dashboard.problems.actions.problems import acknowledge_problems
from tests.alerts.rows import make_rule
from tests.problems.support import (
    fire_alert,
    get_problem_statuses,
    list_problem_rows,
    queue_without_consumers,
    store_poll,
)
from tests.support.builders import make_broker, make_user, snapshot_queue
from tests.support.warren.pages import Page, signed_in

pytestmark = pytest.mark.django_db(transaction=True)
HEALTHY = snapshot_queue("a", "orders", ready=0, unacked=0, consumers=1)


def test_start_time_of_a_preexisting_problem_is_marked_inexact() -> None:
    broker = make_broker("shop")
    # The queue is as old as Warren's knowledge of its vhost.
    assign_object_ids(broker, "queue", [ObjectName("a", "old")], now_ms() - HOUR_MS - 1000)
    store_poll(queue_without_consumers("a", "old", 50), HEALTHY, broker=broker)
    first_ms, now = get_latest_snapshot(broker.pk).at_ms, now_ms()
    track_problems(now)
    store_poll(queue_without_consumers("a", "old", 50), queue_without_consumers("a", "orders"), broker=broker)
    track_problems(now + 15_000)
    starts = [(row.object, row.since_ms, row.since_before) for row in list_problem_rows()]
    assert starts == [("old", first_ms, True), ("orders", get_latest_snapshot(broker.pk).at_ms, False)]


def test_recorded_problem_keeps_its_highest_severity() -> None:
    broker = store_poll(HEALTHY)
    fire_alert(make_rule("Long", measure="ready", above=100), broker, "a", "orders")
    recorded = []
    for severity in ("warning", "critical", "warning"):
        Alert.objects.update(severity=severity)
        track_problems(now_ms())
        recorded.append(Occurrence.objects.get().severity)
    assert recorded == ["warning", "critical", "critical"]


def test_acknowledgment_survives_a_brief_recovery() -> None:
    broker, now = store_poll(queue_without_consumers("a", "orders")), now_ms()
    acknowledge_problems(get_command_line_actor(), [list_problem_rows()[0].problem])
    for healthy_ms, status in ((GRACE_MS // 2, "acknowledged"), (GRACE_MS, "unacknowledged")):
        store_poll(HEALTHY, broker=broker)
        track_problems(now)
        track_problems(now + healthy_ms)
        store_poll(queue_without_consumers("a", "orders"), broker=broker)
        track_problems(now + healthy_ms)
        assert get_problem_statuses() == {"No consumers on orders": status}
    assert list(Occurrence.objects.order_by("pk").values_list("ended_ms", flat=True)) == [now, None]


def test_consumer_that_appears_in_a_failover_is_no_recovery_yet() -> None:
    broker, now = store_poll(queue_without_consumers("a", "orders")), now_ms()
    track_problems(now)
    store_poll(HEALTHY, broker=broker)
    failover = BrokerEvent.objects.create(broker=broker, at_ms=get_latest_snapshot(broker.pk).at_ms, kind="node_up")
    for later_ms in (0, GRACE_MS):
        track_problems(now + later_ms)
    assert Occurrence.objects.get().ended_ms is None
    failover.delete()
    track_problems(now + GRACE_MS)
    assert Occurrence.objects.get().ended_ms == now


def test_problem_is_not_resolved_while_its_broker_is_unreachable() -> None:
    broker, now = store_poll(queue_without_consumers("a", "orders")), now_ms()
    track_problems(now)
    PollState.objects.filter(broker=broker).update(failures=5, failing_since_ms=now)
    for later_ms in (1_000, 2 * GRACE_MS):
        track_problems(now + later_ms)
    assert get_problem_statuses() == {
        "Broker unreachable on ": "unacknowledged",
        "No consumers on orders": "suppressed",
    }
    assert Occurrence.objects.filter(ended_ms=None, missing_ms=None).count() == 2
    url = f"/brokers/{broker.pk}/problems/{Occurrence.objects.get(kind='queue').key}"
    text = Page.open(signed_in(make_user(None, Role.OPERATOR)), url).text
    assert ("may still be open" in text, "Resolved" in text) == (True, False)


def test_notification_link_works_after_the_problem_is_resolved() -> None:
    broker = store_poll(snapshot_queue("a", "orders", ready=500, unacked=1, consumers=1))
    make_rule("Long", measure="ready", above=100)
    evaluate_rules(broker.pk)
    url, client = get_alerts_url([Alert.objects.get()]), signed_in(make_user(None, Role.OPERATOR))
    assert "Threshold 100" in Page.open(client, url).text
    track_problems(now_ms())
    Alert.objects.update(state=AlertPhase.ENDED, ended_ms=now_ms())
    now = now_ms()
    for later_ms in (0, GRACE_MS):
        track_problems(now + later_ms)
    text = Page.open(client, url).text
    assert "Threshold 100" in text
    assert "Resolved at" in text
    assert "Acknowledge" not in text
    assert "Long orders" in Page.open(client, "/problems", status="resolved").text
    assert client.post(f"{url}/acknowledge").status_code == 302
    assert Occurrence.objects.get().acknowledged_ms is None
