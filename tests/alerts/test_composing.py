"""Which alerts become notifications, when, and for whom."""

from __future__ import annotations

import datetime as dt
import threading
from typing import Any

import pytest
from django.db import connections

from brokers.alerts import silences
from brokers.alerts.channels.alertmanager.transport import alerts
from brokers.alerts.channels.apprise.services import incidents_of
from brokers.alerts.evaluate import evaluate
from brokers.alerts.message import message_of
from brokers.alerts.models import Alert, AlertPhase, Notification, Rule, Silence
from brokers.alerts.rule_storage import store
from brokers.leases import now_ms
from brokers.registry.models import Broker
from dashboard import formats
from dashboard.notifying.compose import compose
from dashboard.notifying.due_check import anything_to_tell
from tests.alerts import histories
from tests.alerts.rows import NOW, end_alerts, make_alerts, make_rule, make_webhook, told
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
SECOND, MINUTE = 1000, 60_000


def test_it_tells_of_many_queues_once_and_of_their_end_once(settings: Any) -> None:
    settings.PUBLIC_URL = "https://warren.example.org"
    make_webhook()
    shop = make_broker("shop")
    rule = make_rule("Orders wait", notify=["on-call"], note="See the runbook.")
    assert not anything_to_tell(NOW)
    first = make_alerts(rule, shop, *(f"q{number}" for number in range(300)))
    assert anything_to_tell(NOW)
    assert compose(NOW + 3 * SECOND) == 0
    later = make_alerts(rule, shop, *(f"r{number}" for number in range(200)), fired_ms=NOW + 5 * SECOND)
    assert compose(NOW + 8 * SECOND) == 0
    assert compose(NOW + 10 * SECOND) == 1
    message = Notification.objects.get().message
    assert message["title"] == "Warning: Orders wait (500 queues on shop)"
    assert message["lines"][0] == "q0 on shop: consumer lag 13 min 14 s, above 2 min for 2 min 10 s (since 19:31 UTC)"
    assert message["lines"][10] == "and 490 more"
    assert (message["note"], len(message["objects"])) == ("See the runbook.", 100)
    assert message["link"] == f"https://warren.example.org/brokers/{Broker.objects.get().pk}/problems"
    assert compose(NOW + 20 * SECOND) == 0

    # Those that join are told together, and not at once.
    joined = make_alerts(rule, shop, "s1", "s2", fired_ms=NOW + MINUTE)
    assert compose(NOW + 2 * MINUTE) == 0
    assert compose(NOW + 5 * MINUTE + 10 * SECOND) == 1

    end_alerts(*first, *later, at_ms=NOW + 6 * MINUTE)
    assert compose(NOW + 6 * MINUTE) == 0
    end_alerts(joined[0], at_ms=NOW + 7 * MINUTE)
    end_alerts(joined[1], at_ms=NOW + 7 * MINUTE, ended_by="gone")
    assert compose(NOW + 7 * MINUTE) == 1
    assert told() == [("on-call", "firing", 500), ("on-call", "firing", 2), ("on-call", "resolved", 502)]
    assert Notification.objects.last().message["link"] == "https://warren.example.org/alerts/history"
    assert not anything_to_tell(NOW + 7 * MINUTE)


def test_it_says_what_somebody_wants_to_know_at_night_and_leads_to_the_queue(settings: Any) -> None:
    settings.PUBLIC_URL = "https://warren.example.org"
    make_webhook(fallback=True)
    shop, start = make_broker("shop"), histories.START
    histories.declare(shop, ["orders"])
    histories.make_rule(measure="consumer_state", states=["stopped"], note="Start its consumers.")
    histories.poll(shop, 0, ready=[1234], consumers=[0], consumer_state=[5])
    evaluate(shop.pk)
    compose(start + MINUTE)
    message = message_of(Notification.objects.get().message)
    since = formats.time_of_day(start, dt.UTC, start)
    assert message.lines[0] == (
        f"orders in shop on shop: no consumers for 1 min (since {since} UTC; 1,234 messages ready)"
    )
    assert message.text.endswith(
        f"Start its consumers.\nhttps://warren.example.org/brokers/{shop.pk}/queue?vhost=shop&name=orders"
    )


def test_it_reminds_of_what_still_fires_unless_somebody_looks_after_it() -> None:
    make_webhook(fallback=True)
    shop = make_broker("shop")
    make_alerts(make_rule("Orders wait"), shop, "a", "b")
    make_alerts(make_rule("Mails wait"), shop, "a")
    make_alerts(make_rule("Of little interest", severity="notice"), shop, "a")
    assert compose(NOW + MINUTE) == 3
    Alert.objects.filter(rule__name="Mails wait").update(acknowledged_ms=NOW + 2 * MINUTE)
    assert not anything_to_tell(NOW + 241 * MINUTE)  # it has not arrived yet
    Notification.objects.update(outcome="sent")
    assert not anything_to_tell(NOW + 240 * MINUTE)
    assert anything_to_tell(NOW + 241 * MINUTE)
    assert [compose(NOW + minute * MINUTE) for minute in (241, 242)] == [1, 0]
    Notification.objects.update(outcome="sent")
    assert [compose(NOW + minute * MINUTE) for minute in (480, 481)] == [0, 1]
    assert Notification.objects.latest("pk").message["title"] == ("Still firing: Orders wait (2 queues on shop)")


def test_the_end_of_each_is_told_though_others_still_fire() -> None:
    """A dead-letter queue may fire for weeks: the end of another queue doesn't wait for that."""
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule("Messages wait")
    orders, mails = make_alerts(rule, shop, "orders", "mails")
    compose(NOW + MINUTE)
    (letters,) = make_alerts(rule, shop, "dlq", fired_ms=NOW + 7 * MINUTE)
    compose(NOW + 8 * MINUTE)
    end_alerts(orders, at_ms=NOW + 20 * MINUTE)
    assert [compose(NOW + minute * MINUTE) for minute in (21, 23, 24)] == [0, 1, 0]
    message = message_of(Notification.objects.latest("pk").message)
    assert message.lines[:2] == (
        "orders on shop: resolved after 22 min; peak consumer lag 13 min 14 s",
        "2 queues are still firing.",
    )
    # A pager keeps the incident of both until the other one is over, too.
    assert incidents_of("pagerduty://key@token", message) == ()
    end_alerts(mails, at_ms=NOW + 30 * MINUTE)
    compose(NOW + 40 * MINUTE)
    first, second = Notification.objects.filter(kind="firing").order_by("pk")
    assert Notification.objects.latest("pk").message["incidents"] == first.message["incidents"]
    end_alerts(letters, at_ms=NOW + 41 * MINUTE)
    assert compose(NOW + 41 * MINUTE) == 1
    assert Notification.objects.latest("pk").message["incidents"] == second.message["incidents"]


def test_each_alert_ends_with_the_severity_that_was_told() -> None:
    """Alertmanager knows an alert by its labels: with another severity it would wait for an end that never comes."""
    make_webhook(fallback=True)
    rule, shop = make_rule(), make_broker("shop")
    before = make_alerts(rule, shop, "a")
    compose(NOW + MINUTE)
    rule.severity = "critical"
    store(rule, "anna")
    after = make_alerts(rule, shop, "b", fired_ms=NOW + 2 * MINUTE)
    compose(NOW + 10 * MINUTE)
    end_alerts(*before, *after, at_ms=NOW + 11 * MINUTE)
    compose(NOW + 20 * MINUTE)
    labels = [
        {(one["labels"]["object"], one["labels"]["severity"]) for one in alerts(message_of(row.message), NOW)}
        for row in Notification.objects.order_by("pk")
    ]
    assert labels == [{("a", "warning")}, {("b", "critical")}, {("a", "warning"), ("b", "critical")}]


def test_it_says_nothing_of_what_ended_before_anybody_was_told() -> None:
    make_webhook(fallback=True)
    alerts = make_alerts(make_rule(), make_broker(), "q")
    end_alerts(*alerts, at_ms=NOW + 5 * SECOND)
    assert compose(NOW + MINUTE) == 0
    assert not anything_to_tell(NOW + MINUTE)


def test_it_tells_those_whom_the_rule_names_by_severity_and_else_the_fallback() -> None:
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
    compose(NOW + MINUTE)
    assert [name for name, _, _ in told()] == ["team", "on-call", "team", "mail", "mail"]
    # Nobody was told of the last: it is told as soon as somebody wants to hear of it.
    assert Alert.objects.get(told_ms=None).rule.notify == ["on-call"]


def test_it_holds_back_what_is_silenced_until_the_silence_ends(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(silences, "now_ms", lambda: NOW)
    make_webhook(fallback=True)
    shop = make_broker("shop")
    make_alerts(make_rule(), shop, "orders.paid", "orders[1]", "mails", vhost="shop")
    silences.silence(
        reason="New release", ends_ms=NOW + 10 * MINUTE, by_whom="ann", broker="shop", vhost="sh*", object_="orders.*"
    )
    one = silences.silence(
        reason="Known", ends_ms=NOW + 20 * MINUTE, by_whom="ann", object_=silences.literally("orders[1]")
    )
    compose(NOW + MINUTE)
    assert Notification.objects.get().message["lines"][0].startswith("mails in shop on shop: consumer lag")
    compose(NOW + 12 * MINUTE)
    assert "orders.paid" in Notification.objects.last().message["title"]
    assert not Alert.objects.get(object="orders[1]").told_ms
    monkeypatch.setattr(silences, "now_ms", lambda: NOW + 18 * MINUTE)
    silences.end(one)
    compose(NOW + 18 * MINUTE)
    assert "orders[1]" in Notification.objects.last().message["title"]


def test_it_holds_back_what_somebody_acknowledged_and_what_a_paused_broker_left() -> None:
    make_webhook(fallback=True)
    make_alerts(make_rule(), make_broker(), "q", acknowledged_ms=NOW)
    make_alerts(make_rule(), make_broker(paused=True), "q")
    assert compose(NOW + MINUTE) == 0
    assert not anything_to_tell(NOW + MINUTE)


def test_it_tells_the_end_of_what_is_deleted_with_its_rule_or_broker() -> None:
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule("Orders wait")
    make_alerts(rule, shop, "a", "b")
    make_alerts(make_rule("Mails wait"), shop, "c")
    compose(NOW + MINUTE)
    Notification.objects.update(outcome="sent", next_try_ms=None, tries=1)
    # More of it waits for a channel that is down: the beginning was heard all the same.
    make_alerts(rule, shop, "later", fired_ms=NOW + 7 * MINUTE)
    assert compose(NOW + 9 * MINUTE) == 1
    rule.delete()
    shop.delete()
    assert [one.message["lines"][0] for one in Notification.objects.filter(kind="resolved")] == [
        "a on shop: no longer covered by the rule",
        "c on shop: the broker is no longer monitored",
    ]


def test_nobody_hears_the_end_of_what_they_have_not_heard_of() -> None:
    make_webhook(fallback=True)
    rule = make_rule("Orders wait")
    make_alerts(rule, make_broker("shop"), "a")
    compose(NOW + MINUTE)
    rule.delete()
    assert list(Notification.objects.values_list("kind", "outcome")) == [("firing", "given_up")]


def test_what_still_fires_after_a_silence_is_told_again(monkeypatch: pytest.MonkeyPatch) -> None:
    make_webhook(fallback=True)
    shop = make_broker("shop")
    orders, mails = make_alerts(make_rule(), shop, "orders", "mails")
    compose(NOW + MINUTE)
    monkeypatch.setattr(silences, "now_ms", lambda: NOW + 2 * MINUTE)
    silences.silence(reason="Known", ends_ms=NOW + 20 * MINUTE, by_whom="ann", object_="orders")
    assert not anything_to_tell(NOW + 19 * MINUTE)
    assert anything_to_tell(NOW + 20 * MINUTE)
    assert [compose(NOW + minute * MINUTE) for minute in (20, 21)] == [1, 0]
    assert "orders" in Notification.objects.last().message["title"]
    end_alerts(orders, mails, at_ms=NOW + 30 * MINUTE)
    assert compose(NOW + 30 * MINUTE) == 1
    assert Notification.objects.last().message["count"] == 2


def test_who_was_told_first_hears_the_end_though_a_rule_tells_others_since() -> None:
    make_webhook("one")
    make_webhook("two")
    rule = make_rule(notify=["one"])
    (alert,) = make_alerts(rule, make_broker("shop"), "orders")
    compose(NOW + MINUTE)
    Silence.objects.create(reason="Known", created_ms=NOW, starts_ms=NOW + 2 * MINUTE, ends_ms=NOW + 9 * MINUTE)
    rule.notify = ["two"]
    rule.save()
    compose(NOW + 10 * MINUTE)
    end_alerts(alert, at_ms=NOW + 11 * MINUTE)
    compose(NOW + 11 * MINUTE)
    assert {name for name, kind, _ in told() if kind == "resolved"} == {"one", "two"}


def test_after_a_silence_it_waits_for_a_pause_to_end_and_tells_all_at_once() -> None:
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule()
    make_alerts(rule, shop, "orders")
    compose(NOW + MINUTE)
    Silence.objects.create(reason="Known", created_ms=NOW, starts_ms=NOW + 2 * MINUTE, ends_ms=NOW + 20 * MINUTE)
    make_alerts(rule, shop, "mails", fired_ms=NOW + 10 * MINUTE)
    Broker.objects.update(paused=True)
    assert [compose(NOW + minute * MINUTE) for minute in (11, 20, 30)] == [0, 0, 0]
    Broker.objects.update(paused=False)
    assert [compose(NOW + minute * MINUTE) for minute in (40, 50)] == [1, 0]
    assert told()[-1] == ("on-call", "firing", 2)


def test_an_end_that_waits_is_told_though_its_rule_is_deleted() -> None:
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule()
    (orders,) = make_alerts(rule, shop, "orders")
    compose(NOW + MINUTE)
    Notification.objects.update(outcome="sent", next_try_ms=None, tries=1)
    end_alerts(orders, at_ms=NOW + 2 * MINUTE)
    compose(NOW + 2 * MINUTE)
    make_alerts(rule, shop, "mails", fired_ms=NOW + 8 * MINUTE)
    compose(NOW + 9 * MINUTE)
    # This one is being sent at this moment.
    make_alerts(make_rule("Sent"), shop, "bills", fired_ms=NOW + 8 * MINUTE)
    compose(NOW + 9 * MINUTE)
    Notification.objects.filter(message__rule="Sent").update(claimed_until_ms=now_ms() + 5000)
    Rule.objects.all().delete()
    due = Notification.objects.filter(outcome="due", kind="resolved")
    assert {one.message["lines"][0].split()[0] for one in due} == {"orders", "bills"}


def test_a_broker_that_does_not_answer_is_one_message_and_one_when_it_is_over() -> None:
    make_webhook(fallback=True)
    shop = make_broker("shop")
    queues = make_alerts(make_rule("Orders wait"), shop, *(f"q{number}" for number in range(10_000)))
    silent = make_rule("Broker silent", kind="broker", measure="staleness", severity="critical", above=60)
    away = make_alerts(silent, shop, "shop", state=AlertPhase.PENDING, fired_ms=None, began_ms=NOW, vhost="", value=30)
    make_alerts(make_rule("Elsewhere"), make_broker("mill"), "q")
    compose(NOW + 20 * SECOND)
    assert [one.message["rule"] for one in Notification.objects.order_by("pk")] == ["Elsewhere"]
    Alert.objects.filter(pk=away[0].pk).update(state=AlertPhase.FIRING, fired_ms=NOW + MINUTE, value=60)
    compose(NOW + 2 * MINUTE)
    assert Notification.objects.last().message["lines"][0] == "shop: no response for 3 min (since 19:32 UTC)"
    end_alerts(*away, at_ms=NOW + 9 * MINUTE)
    end_alerts(*queues[1:], at_ms=NOW + 9 * MINUTE)
    compose(NOW + 9 * MINUTE)
    assert [one.message["title"] for one in Notification.objects.order_by("pk")[1:]] == [
        "Critical: Broker silent (shop)",
        "Resolved: Broker silent (shop)",
    ]
    # What is still there two minutes later has a reason of its own.
    compose(NOW + 12 * MINUTE)
    assert Notification.objects.last().message["title"] == "Warning: Orders wait (q0 on shop)"


def test_a_node_that_is_down_explains_what_follows_soon() -> None:
    make_webhook(fallback=True)
    shop, down = make_broker("shop"), make_rule("Node down", kind="node", measure="running", below=1)
    make_alerts(down, shop, "rabbit@a", value=0, vhost="", began_ms=NOW)
    lag = make_rule("Orders wait")
    make_alerts(lag, shop, "soon", began_ms=NOW + MINUTE, fired_ms=NOW + 2 * MINUTE)
    make_alerts(lag, shop, "late", began_ms=NOW + 60 * MINUTE, fired_ms=NOW + 62 * MINUTE)
    compose(NOW + 63 * MINUTE)
    assert [one.message["lines"][0] for one in Notification.objects.order_by("pk")] == [
        "rabbit@a on shop: the node is down, for 1 h 03 min (since 19:33 UTC)",
        "late on shop: consumer lag 13 min 14 s, above 2 min for 3 min (since 20:33 UTC)",
    ]


def test_it_tells_new_alerts_after_the_clock_was_set_back() -> None:
    make_webhook(fallback=True)
    shop, rule = make_broker("shop"), make_rule()
    make_alerts(rule, shop, "orders", fired_ms=NOW + 60 * MINUTE)
    assert compose(NOW + 61 * MINUTE) == 1
    make_alerts(rule, shop, "mails")
    assert compose(NOW + 10 * SECOND) == 1


def test_after_a_silence_it_tells_the_value_of_now() -> None:
    make_webhook(fallback=True)
    shop, start = make_broker("shop"), histories.START
    histories.declare(shop, ["orders"])
    histories.make_rule(above=100)
    histories.poll(shop, 0, ready=[200])
    evaluate(shop.pk)
    compose(start + MINUTE)
    Silence.objects.create(reason="Known", created_ms=start, starts_ms=start + MINUTE, ends_ms=start + 20 * MINUTE)
    # The last value is below the threshold, and the alert still fires.
    for place, ready in ((238, 9000), (239, 7000), (240, 90)):
        histories.poll(shop, place, ready=[ready])
    compose(start + 20 * MINUTE)
    message = Notification.objects.last().message
    assert message["lines"][0].startswith("orders in shop on shop: ready 7,000 messages, above 100 messages for 20 min")
    assert message["objects"][0]["value"] == 7000


@pytest.mark.django_db(transaction=True)
def test_two_that_compose_at_once_tell_each_alert_once() -> None:
    make_webhook(fallback=True)
    shop, problems = make_broker(), []
    for number in range(5):
        make_alerts(make_rule(), shop, *(f"q{number}.{one}" for one in range(50)))
    start = threading.Barrier(3)

    def run() -> None:
        try:
            start.wait()
            compose(NOW + MINUTE)
        except Exception as error:  # noqa: BLE001 - the test shows it
            problems.append(error)
        finally:
            connections.close_all()

    threads = [threading.Thread(target=run) for _ in range(3)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    compose(NOW + 2 * MINUTE)
    assert not problems
    assert [count for _, _, count in told()] == [50] * 5


def test_one_fault_of_a_queue_is_one_message() -> None:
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
    compose(NOW + 26 * MINUTE)
    end_alerts(*gone, at_ms=NOW + 30 * MINUTE)
    # Its consumers are back, and have much to do.
    compose(NOW + 40 * MINUTE)
    titles = sorted(one.message["title"] for one in Notification.objects.filter(kind="firing"))
    assert titles == [
        "Warning: For others (orders on shop)",
        "Warning: Messages wait (mails on shop)",
        "Warning: No consumers (orders on shop)",
    ]


def test_what_a_queue_does_regularly_calls_nobody_until_it_lasts_longer() -> None:
    make_webhook()
    shop, rule = make_broker("shop"), make_rule(measure="consumer_state", states=["stopped"], notify=["on-call"])
    for number in range(4):
        # A job comes every half an hour and empties the queue.
        fired = NOW + number * 30 * MINUTE
        [alert] = make_alerts(rule, shop, "batch", began_ms=fired - 10 * MINUTE, fired_ms=fired, value=5, peak=5)
        Alert.objects.filter(pk=alert.pk).update(slot=7)
        compose(fired + MINUTE)
        if number < 3:
            end_alerts(alert, at_ms=fired + 15 * MINUTE)
            compose(fired + 16 * MINUTE)
    assert told() == [("on-call", kind, 1) for kind in ("firing", "resolved")] * 3
    # It has lasted for 25 minutes each time.
    assert compose(fired + 27 * MINUTE) == 0
    assert compose(fired + 28 * MINUTE) == 1
