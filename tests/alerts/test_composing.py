"""Tests for which alerts become notifications, when, and on which channels."""

import datetime as dt
import threading
from typing import Any

import pytest
from django.db import connections

from brokers.alerts.evaluation.evaluate import evaluate_rules
from brokers.alerts.models import Alert, AlertPhase, Notification, Rule
from brokers.alerts.rules.rule_storage import save_rule
from brokers.core.clock import now_ms
from brokers.core.text import formats
from brokers.core.units.patterns import escape_glob
from brokers.findings.silences import periods
from brokers.findings.silences.models import Silence
from brokers.metrics.series.metrics import Kind
from brokers.notifications.channels.alertmanager import build_alerts
from brokers.notifications.channels.apprise.services import list_incident_keys
from brokers.notifications.due_check import has_pending_notifications
from brokers.notifications.message import deserialize_notification
from brokers.notifications.text.public_url import add_link_origin
from brokers.problems.links import get_alerts_url
from brokers.registry.details import QueueDetail
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection
from tests.alerts import histories
from tests.alerts.rows import NOW, end_alerts, list_notifications, make_alerts, make_rule, make_webhook
from tests.support.builders import append_snapshot, make_broker, snapshot_queue
from tests.support.warren.notifying import acknowledge, queue_notifications

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
SECOND, MINUTE = 1000, 60_000


def test_many_alerts_are_grouped_into_one_notification(settings: Any) -> None:
    settings.PUBLIC_URL = "https://warren.example.org"
    make_webhook()
    shop = make_broker("shop")
    rule = make_rule("Orders wait", notify=["on-call"], note="See the runbook.")
    assert not has_pending_notifications(NOW)
    first = make_alerts(rule, shop, *(f"q{number}" for number in range(300)))
    assert has_pending_notifications(NOW)
    assert queue_notifications(NOW + 3 * SECOND) == 0
    later = make_alerts(rule, shop, *(f"r{number}" for number in range(200)), fired_ms=NOW + 5 * SECOND)
    assert queue_notifications(NOW + 8 * SECOND) == 0
    assert queue_notifications(NOW + 10 * SECOND) == 1
    message = Notification.objects.get().message
    assert message["title"] == "Warning: Orders wait (500 queues on shop)"
    assert message["lines"][0] == "q0 on shop: consumer lag 13 min 14 s, above 2 min for 2 min 10 s (since 19:31 UTC)"
    assert message["lines"][10] == "and 490 more"
    assert (message["note"], len(message["objects"])) == ("See the runbook.", 100)
    assert message["link"] == f"/brokers/{Broker.objects.get().pk}/problems?rule={rule.pk}"
    assert queue_notifications(NOW + 20 * SECOND) == 0

    # Alerts that join the group later are batched and sent after a delay.
    joined = make_alerts(rule, shop, "s1", "s2", fired_ms=NOW + MINUTE)
    assert queue_notifications(NOW + 2 * MINUTE) == 0
    assert queue_notifications(NOW + 5 * MINUTE + 10 * SECOND) == 1

    end_alerts(*first, *later, at_ms=NOW + 6 * MINUTE)
    assert queue_notifications(NOW + 6 * MINUTE) == 0
    end_alerts(joined[0], at_ms=NOW + 7 * MINUTE)
    end_alerts(joined[1], at_ms=NOW + 7 * MINUTE, ended_by="gone")
    assert queue_notifications(NOW + 7 * MINUTE) == 1
    assert list_notifications() == [("on-call", "firing", 500), ("on-call", "firing", 2), ("on-call", "resolved", 502)]
    assert Notification.objects.last().message["link"].startswith(f"/brokers/{Broker.objects.get().pk}/history?from=")
    assert not has_pending_notifications(NOW + 7 * MINUTE)


def test_notification_includes_details_note_and_link(settings: Any) -> None:
    settings.PUBLIC_URL = "https://warren.example.org"
    make_webhook(fallback=True)
    shop, start = make_broker("shop"), histories.START
    histories.declare(shop, ["orders"])
    histories.make_rule(measure="consumer_state", states=["stopped"], note="Start its consumers.")
    histories.poll(shop, 0, ready=[1234], consumers=[0], consumer_state=[5])
    evaluate_rules(shop.pk)
    queue_notifications(start + MINUTE)
    message = add_link_origin(deserialize_notification(Notification.objects.get().message))
    since = formats.format_time_of_day(start, dt.UTC, start)
    assert message.lines[0] == (
        f"orders in shop on shop: no consumers for 1 min (since {since} UTC; 1,234 messages ready)"
    )
    assert message.text.endswith(
        f"Start its consumers.\nhttps://warren.example.org{get_alerts_url([Alert.objects.get()])}"
    )


def test_reminders_are_sent_unless_alert_is_acknowledged() -> None:
    make_webhook(fallback=True)
    shop = make_broker("shop")
    make_alerts(make_rule("Orders wait"), shop, "a", "b")
    make_alerts(make_rule("Mails wait"), shop, "c")
    make_alerts(make_rule("Of little interest", severity="notice"), shop, "a")
    assert queue_notifications(NOW + MINUTE) == 3
    acknowledge(*Alert.objects.filter(rule__name="Mails wait"))
    assert not has_pending_notifications(NOW + 241 * MINUTE)  # the first notification is still undelivered
    Notification.objects.update(outcome="sent")
    assert not has_pending_notifications(NOW + 240 * MINUTE)
    assert has_pending_notifications(NOW + 241 * MINUTE)
    assert [queue_notifications(NOW + minute * MINUTE) for minute in (241, 242)] == [1, 0]
    Notification.objects.update(outcome="sent")
    assert [queue_notifications(NOW + minute * MINUTE) for minute in (480, 481)] == [0, 1]
    assert Notification.objects.latest("pk").message["title"] == ("Still firing: Orders wait (2 queues on shop)")


def test_resolved_alert_is_reported_while_others_still_fire() -> None:
    """A dead-letter queue may fire for weeks, which must not delay another queue's resolution."""
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule("Messages wait")
    orders, mails = make_alerts(rule, shop, "orders", "mails")
    queue_notifications(NOW + MINUTE)
    (messages,) = make_alerts(rule, shop, "dlq", fired_ms=NOW + 7 * MINUTE)
    queue_notifications(NOW + 8 * MINUTE)
    end_alerts(orders, at_ms=NOW + 20 * MINUTE)
    assert [queue_notifications(NOW + minute * MINUTE) for minute in (21, 23, 24)] == [0, 1, 0]
    message = deserialize_notification(Notification.objects.latest("pk").message)
    assert message.lines[:2] == (
        "orders on shop: resolved after 22 min; peak consumer lag 13 min 14 s",
        "2 queues are still firing.",
    )
    # The shared incident stays open until both alerts are resolved.
    assert list_incident_keys("pagerduty://key@token", message) == ()
    end_alerts(mails, at_ms=NOW + 30 * MINUTE)
    queue_notifications(NOW + 40 * MINUTE)
    first, second = Notification.objects.filter(kind="firing").order_by("pk")
    assert Notification.objects.latest("pk").message["incidents"] == first.message["incidents"]
    end_alerts(messages, at_ms=NOW + 41 * MINUTE)
    assert queue_notifications(NOW + 41 * MINUTE) == 1
    assert Notification.objects.latest("pk").message["incidents"] == second.message["incidents"]


@pytest.mark.parametrize(
    ("before", "after", "sent"),
    [
        ("warning", "critical", ["Warning", "Critical", "Resolved"]),
        ("critical", "warning", ["Critical", "Resolved"]),
    ],
)
def test_only_a_rise_in_severity_is_sent(before, after, sent) -> None:
    """Alertmanager identifies an alert by its labels, so a different severity would never resolve it."""
    make_webhook(fallback=True)
    rule = make_rule(severity=before)
    alerts = make_alerts(rule, make_broker("shop"), "a")
    queue_notifications(NOW + MINUTE)
    rule.severity = after
    save_rule(rule, "anna")
    for minutes in (2, 3):
        queue_notifications(NOW + minutes * MINUTE)
    end_alerts(*alerts, at_ms=NOW + 11 * MINUTE)
    queue_notifications(NOW + 20 * MINUTE)
    messages = [deserialize_notification(row.message) for row in Notification.objects.order_by("pk")]
    assert [message.title.partition(":")[0] for message in messages] == sent
    assert [next(build_alerts(one, NOW))["labels"]["severity"] for one in messages[-2:]] == ["critical"] * 2
    assert len({message.incidents for message in messages[:-1]}) == len(sent) - 1


def test_alert_resolved_before_notification_sends_nothing() -> None:
    make_webhook(fallback=True)
    alerts = make_alerts(make_rule(), make_broker(), "q")
    end_alerts(*alerts, at_ms=NOW + 5 * SECOND)
    assert queue_notifications(NOW + MINUTE) == 0
    assert not has_pending_notifications(NOW + MINUTE)


def test_alerts_are_routed_to_the_right_channels() -> None:
    make_webhook("on-call", least="critical")
    make_webhook("team")
    make_webhook("mail", fallback=True)
    make_webhook("off", enabled=False)
    shop = make_broker("shop")
    for severity, names in (
        ("warning", ["on-call", "team"]),
        ("critical", ["on-call", "team"]),
        ("warning", []),
        ("notice", ["off", "gone"]),
        ("notice", ["on-call"]),
    ):
        make_alerts(make_rule(severity=severity, notify=names), shop, "q")
    queue_notifications(NOW + MINUTE)
    assert [name for name, _, _ in list_notifications()] == ["team", "on-call", "team", "mail", "mail"]
    # The last alert matched no channel. It is sent as soon as a channel accepts it.
    assert Alert.objects.get(recipients=None).rule.notify == ["on-call"]


def test_silenced_alerts_are_sent_after_the_silence_ends(clock) -> None:
    clock.freeze(NOW)
    make_webhook(fallback=True)
    shop = make_broker("shop")
    make_alerts(make_rule(), shop, "orders.paid", "orders[1]", "mails", vhost="shop")
    periods.create_silence(
        reason="New release",
        ends_ms=NOW + 10 * MINUTE,
        by_whom="ann",
        broker=Broker.objects.get(),
        vhost="shop",
        selection=NameSelection.from_fields("orders.*"),
    )
    one = periods.create_silence(
        reason="Known",
        ends_ms=NOW + 20 * MINUTE,
        by_whom="ann",
        selection=NameSelection.from_fields(escape_glob("orders[1]")),
    )
    queue_notifications(NOW + MINUTE)
    assert Notification.objects.get().message["lines"][0].startswith("mails in shop on shop: consumer lag")
    queue_notifications(NOW + 12 * MINUTE)
    assert "orders.paid" in Notification.objects.last().message["title"]
    assert not Alert.objects.get(object="orders[1]").recipients.get().sent_ms
    clock.freeze(NOW + 18 * MINUTE)
    periods.end_silence(one)
    queue_notifications(NOW + 18 * MINUTE)
    assert "orders[1]" in Notification.objects.last().message["title"]


def test_acknowledged_alerts_and_paused_brokers_send_nothing() -> None:
    make_webhook(fallback=True)
    acknowledge(*make_alerts(make_rule(), make_broker(), "q"))
    make_alerts(make_rule(), make_broker(paused=True), "q")
    assert queue_notifications(NOW + MINUTE) == 0
    assert not has_pending_notifications(NOW + MINUTE)


def test_deleting_a_rule_sends_a_resolved_notification() -> None:
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule("Orders wait")
    make_alerts(rule, shop, "a", "b")
    make_alerts(make_rule("Mails wait"), shop, "c")
    queue_notifications(NOW + MINUTE)
    Notification.objects.update(outcome="sent", next_try_ms=None, tries=1)
    # A later notification is still undelivered, but the first one arrived.
    make_alerts(rule, shop, "later", fired_ms=NOW + 7 * MINUTE)
    assert queue_notifications(NOW + 9 * MINUTE) == 1
    rule.delete()
    shop.delete()
    assert [one.message["lines"][0] for one in Notification.objects.filter(kind="resolved")] == [
        "a on shop: the rule was deleted",
        "c on shop: the broker is no longer monitored",
    ]


def test_undelivered_alert_gets_no_resolved_notification() -> None:
    make_webhook(fallback=True)
    rule = make_rule("Orders wait")
    make_alerts(rule, make_broker("shop"), "a")
    queue_notifications(NOW + MINUTE)
    rule.delete()
    assert list(Notification.objects.values_list("kind", "outcome")) == [("firing", "given_up")]


def test_firing_alert_is_resent_when_its_silence_expires(clock) -> None:
    make_webhook(fallback=True)
    shop = make_broker("shop")
    orders, mails = make_alerts(make_rule(), shop, "orders", "mails")
    queue_notifications(NOW + MINUTE)
    clock.freeze(NOW + 2 * MINUTE)
    periods.create_silence(
        reason="Known", ends_ms=NOW + 20 * MINUTE, by_whom="ann", selection=NameSelection.from_fields("orders")
    )
    assert [queue_notifications(NOW + minute * MINUTE) for minute in (19, 20, 21)] == [0, 1, 0]
    assert "orders" in Notification.objects.last().message["title"]
    end_alerts(orders, mails, at_ms=NOW + 30 * MINUTE)
    assert queue_notifications(NOW + 30 * MINUTE) == 1
    assert Notification.objects.last().message["count"] == 2


def test_resolved_notification_goes_to_the_original_channel() -> None:
    make_webhook("one")
    make_webhook("two")
    rule = make_rule(notify=["one"])
    (alert,) = make_alerts(rule, make_broker("shop"), "orders")
    queue_notifications(NOW + MINUTE)
    Silence.objects.create(reason="Known", created_ms=NOW, starts_ms=NOW + 2 * MINUTE, ends_ms=NOW + 9 * MINUTE)
    rule.notify = ["two"]
    rule.save()
    queue_notifications(NOW + 10 * MINUTE)
    end_alerts(alert, at_ms=NOW + 11 * MINUTE)
    queue_notifications(NOW + 11 * MINUTE)
    assert {name for name, kind, _ in list_notifications() if kind == "resolved"} == {"one", "two"}


def test_notifications_are_postponed_while_the_broker_is_paused() -> None:
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule()
    make_alerts(rule, shop, "orders")
    queue_notifications(NOW + MINUTE)
    Silence.objects.create(reason="Known", created_ms=NOW, starts_ms=NOW + 2 * MINUTE, ends_ms=NOW + 20 * MINUTE)
    make_alerts(rule, shop, "mails", fired_ms=NOW + 10 * MINUTE)
    Broker.objects.update(paused=True)
    assert [queue_notifications(NOW + minute * MINUTE) for minute in (11, 20, 30)] == [0, 0, 0]
    Broker.objects.update(paused=False)
    assert [queue_notifications(NOW + minute * MINUTE) for minute in (40, 50)] == [1, 0]
    assert list_notifications()[-1] == ("on-call", "firing", 2)


def test_resolution_notice_is_sent_for_a_deleted_rule() -> None:
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule()
    (orders,) = make_alerts(rule, shop, "orders")
    queue_notifications(NOW + MINUTE)
    Notification.objects.update(outcome="sent", next_try_ms=None, tries=1)
    end_alerts(orders, at_ms=NOW + 2 * MINUTE)
    queue_notifications(NOW + 2 * MINUTE)
    make_alerts(rule, shop, "mails", fired_ms=NOW + 8 * MINUTE)
    queue_notifications(NOW + 9 * MINUTE)
    # This one is being sent at this moment.
    make_alerts(make_rule("Sent"), shop, "bills", fired_ms=NOW + 8 * MINUTE)
    queue_notifications(NOW + 9 * MINUTE)
    Notification.objects.filter(message__rule="Sent").update(claimed_until_ms=now_ms() + 5000)
    Rule.objects.all().delete()
    due = Notification.objects.filter(outcome="due", kind="resolved")
    assert {one.message["lines"][0].split()[0] for one in due} == {"orders", "bills"}


@pytest.mark.slow
def test_unreachable_broker_suppresses_its_queue_alerts() -> None:
    make_webhook(fallback=True)
    shop = make_broker("shop")
    queues = make_alerts(make_rule("Orders wait"), shop, *(f"q{number}" for number in range(10_000)))
    silent = make_rule("Broker silent", kind="broker", measure="staleness", severity="critical", above=60)
    away = make_alerts(silent, shop, "shop", state=AlertPhase.PENDING, fired_ms=None, began_ms=NOW, vhost="", value=30)
    make_alerts(make_rule("Elsewhere"), make_broker("mill"), "q")
    queue_notifications(NOW + 20 * SECOND)
    assert [one.message["rule"] for one in Notification.objects.order_by("pk")] == ["Elsewhere"]
    Alert.objects.filter(pk=away[0].pk).update(state=AlertPhase.FIRING, fired_ms=NOW + MINUTE, value=60)
    queue_notifications(NOW + 2 * MINUTE)
    assert Notification.objects.last().message["lines"][0] == "shop: no response for 3 min (since 19:32 UTC)"
    end_alerts(*away, at_ms=NOW + 9 * MINUTE)
    end_alerts(*queues[1:], at_ms=NOW + 9 * MINUTE)
    queue_notifications(NOW + 9 * MINUTE)
    assert [one.message["title"] for one in Notification.objects.order_by("pk")[1:]] == [
        "Critical: Broker silent (shop)",
        "Resolved: Broker silent (shop)",
    ]
    # An alert that still fires two minutes later has a different cause.
    queue_notifications(NOW + 12 * MINUTE)
    assert Notification.objects.last().message["title"] == "Warning: Orders wait (q0 on shop)"


def test_down_node_suppresses_only_the_alerts_of_its_own_queues() -> None:
    make_webhook(fallback=True)
    shop, down = make_broker("shop"), make_rule("Node down", kind="node", measure="running", below=1)
    make_alerts(down, shop, "rabbit@a", value=0, vhost="", began_ms=NOW)
    lag = make_rule("Orders wait")
    queues = [snapshot_queue("/", f"on-{node}", detail=QueueDetail(node=f"rabbit@{node}"), ready=0) for node in "ab"]
    append_snapshot(shop, {Kind.QUEUE: queues}, at_ms=NOW)
    make_alerts(lag, shop, "on-a", "on-b", began_ms=NOW + MINUTE, fired_ms=NOW + 2 * MINUTE)
    queue_notifications(NOW + 63 * MINUTE)
    assert [one.message["lines"][0] for one in Notification.objects.order_by("pk")] == [
        "rabbit@a on shop: the node is down, for 1 h 03 min (since 19:33 UTC)",
        "on-b on shop: consumer lag 13 min 14 s, above 2 min for 1 h 02 min (since 19:34 UTC; 0 messages ready)",
    ]


def test_new_alerts_are_sent_after_clock_moves_back() -> None:
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule()
    make_alerts(rule, shop, "orders", fired_ms=NOW + 60 * MINUTE)
    assert queue_notifications(NOW + 61 * MINUTE) == 1
    make_alerts(rule, shop, "mails")
    assert queue_notifications(NOW + 10 * SECOND) == 1


def test_delayed_notification_shows_the_current_value() -> None:
    make_webhook(fallback=True)
    shop, start = make_broker("shop"), histories.START
    histories.declare(shop, ["orders"])
    histories.make_rule(above=100)
    histories.poll(shop, 0, ready=[200])
    evaluate_rules(shop.pk)
    queue_notifications(start + MINUTE)
    Silence.objects.create(reason="Known", created_ms=start, starts_ms=start + MINUTE, ends_ms=start + 20 * MINUTE)
    queue_notifications(start + 2 * MINUTE)
    # The last value is below the threshold, and the alert still fires.
    for place, ready in ((238, 9000), (239, 7000), (240, 90)):
        histories.poll(shop, place, ready=[ready])
    queue_notifications(start + 20 * MINUTE)
    message = Notification.objects.last().message
    assert message["lines"][0].startswith("orders in shop on shop: ready 7,000 messages, above 100 messages for 20 min")
    assert message["objects"][0]["value"] == 7000


@pytest.mark.django_db(transaction=True)
def test_concurrent_workers_create_one_notification_per_alert() -> None:
    make_webhook(fallback=True)
    shop, problems = make_broker(), []
    for number in range(5):
        make_alerts(make_rule(), shop, *(f"q{number}.{one}" for one in range(50)))
    start = threading.Barrier(3)

    def run() -> None:
        try:
            start.wait()
            queue_notifications(NOW + MINUTE)
        except Exception as error:  # noqa: BLE001 - the test shows it
            problems.append(error)
        finally:
            connections.close_all()

    threads = [threading.Thread(target=run) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    queue_notifications(NOW + 2 * MINUTE)
    assert not problems
    assert [count for _, _, count in list_notifications()] == [50] * 5


def test_related_queue_alerts_send_one_notification() -> None:
    """Its consumers are gone, so its backlog grows, so its messages wait."""
    make_webhook(fallback=True)
    make_webhook("pager")
    shop, stopped = make_broker("shop"), make_rule("No consumers", measure="consumer_state", states=["stopped"])
    gone = make_alerts(stopped, shop, "orders", value=5, began_ms=NOW - 10 * MINUTE)
    grows, lag = make_rule("Backlog grows", measure="growth", above=60), make_rule("Messages wait")
    make_alerts(grows, shop, "orders", fired_ms=NOW + 5 * MINUTE, began_ms=NOW - 10 * MINUTE)
    make_alerts(lag, shop, "orders", "mails", fired_ms=NOW + 25 * MINUTE, began_ms=NOW + 20 * MINUTE)
    others = make_rule("For others", notify=["pager"])
    make_alerts(others, shop, "orders", fired_ms=NOW + 25 * MINUTE, began_ms=NOW + 20 * MINUTE)
    queue_notifications(NOW + 26 * MINUTE)
    end_alerts(*gone, at_ms=NOW + 30 * MINUTE)
    # The consumers are back and working through the backlog.
    queue_notifications(NOW + 40 * MINUTE)
    titles = sorted(one.message["title"] for one in Notification.objects.filter(kind="firing"))
    assert titles == [
        "Warning: For others (orders on shop)",
        "Warning: Messages wait (mails on shop)",
        "Warning: No consumers (orders on shop)",
    ]


def test_regularly_recurring_alert_is_muted() -> None:
    make_webhook()
    shop, rule = make_broker("shop"), make_rule(measure="consumer_state", states=["stopped"], notify=["on-call"])
    for number in range(4):
        # A job comes every half an hour and empties the queue.
        fired = NOW + number * 30 * MINUTE
        [alert] = make_alerts(rule, shop, "batch", began_ms=fired - 10 * MINUTE, fired_ms=fired, value=5, peak=5)
        Alert.objects.filter(pk=alert.pk).update(slot=7)
        queue_notifications(fired + MINUTE)
        if number < 3:
            end_alerts(alert, at_ms=fired + 15 * MINUTE)
            queue_notifications(fired + 16 * MINUTE)
    assert list_notifications() == [("on-call", kind, 1) for kind in ("firing", "resolved")] * 3
    # It has lasted for 25 minutes each time.
    assert queue_notifications(fired + 27 * MINUTE) == 0
    assert queue_notifications(fired + 28 * MINUTE) == 1
