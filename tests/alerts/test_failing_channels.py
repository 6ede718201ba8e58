"""Tests for reporting a failing channel, and its undelivered alerts, through another channel."""

from collections.abc import Callable

import pytest

from brokers.alerts.models import Channel, Notification, Recipient
from brokers.findings.system import SystemKind
from brokers.notifications.channels import services
from dashboard.problems.system.self_check import check_faults
from tests.alerts.rows import NOW, end_alerts, make_alerts, make_rule, make_webhook
from tests.support.builders import make_broker
from tests.support.warren.notifying import queue_notifications

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
SECOND, MINUTE = 1000, 60_000


def notify(at_ms: int) -> int:
    """Return the number of new notifications about alerts and failing channels."""
    before = Notification.objects.count()
    queue_notifications(at_ms)
    check_faults(SystemKind.CHANNEL, at_ms)
    return Notification.objects.count() - before


def test_failing_channel_is_reported_once() -> None:
    failing = make_webhook("on-call", fallback=True)
    make_webhook("mail", fallback=True)
    make_alerts(make_rule("Orders wait", notify=["on-call"]), make_broker("shop"), "q")
    notify(NOW + MINUTE)
    Channel.objects.filter(pk=failing.pk).update(failing_since_ms=NOW + MINUTE, last_error="It refuses connections.")
    assert notify(NOW + 5 * MINUTE) == 0
    assert notify(NOW + 6 * MINUTE) == 1
    assert notify(NOW + 7 * MINUTE) == 0
    found = Notification.objects.last()
    assert found.channel.name == "mail"
    assert found.message["lines"] == [
        "Notifications to on-call keep failing (since 19:34 UTC): It refuses connections.",
        "",
        "Not delivered so far:",
        "Warning: Orders wait (q on shop)",
    ]


@pytest.mark.parametrize("act", [lambda one: services.update_channel(one, enabled=False), services.delete_channel])
def test_disabling_a_channel_reroutes_its_undelivered_alerts(act: Callable[[Channel], object]) -> None:
    pager, _, _ = make_webhook("pager"), make_webhook("team"), make_webhook("mail", fallback=True)
    shop = make_broker("shop")
    make_alerts(make_rule("Orders wait", notify=["pager"]), shop, "q")
    make_alerts(make_rule("Mails wait", notify=["pager", "team"]), shop, "q")
    (over,) = make_alerts(make_rule("Bills wait", notify=["pager"]), shop, "q")
    notify(NOW + MINUTE)
    end_alerts(over, at_ms=NOW + 2 * MINUTE)
    act(pager)
    assert [notify(NOW + minute * MINUTE) for minute in (3, 9)] == [1, 0]
    found = Notification.objects.last()
    assert (found.channel.name, found.message["rule"]) == ("mail", "Orders wait")


def test_failing_channel_is_reported_again_for_new_alerts() -> None:
    make_webhook("on-call", fallback=True)
    make_webhook("mail", fallback=True)
    shop = make_broker("shop")
    make_alerts(make_rule("Orders wait", notify=["on-call"]), shop, "q")
    notify(NOW + MINUTE)
    Channel.objects.filter(name="on-call").update(failing_since_ms=NOW + MINUTE)
    assert [notify(NOW + minute * MINUTE) for minute in (6, 12, 60)] == [1, 0, 0]
    make_alerts(make_rule("Mails wait", notify=["on-call"]), shop, "q", fired_ms=NOW + 70 * MINUTE)
    # One notification for the alert and one for the failing channel.
    assert [notify(NOW + minute * MINUTE) for minute in (71, 72, 77)] == [2, 0, 0]
    found = Notification.objects.last()
    assert (found.channel.name, found.kind) == ("mail", "channel")
    assert found.message["lines"][3] == "Warning: Mails wait (q on shop)"


def test_channel_failure_is_not_reported_again_if_alerts_get_through() -> None:
    failing, _ = make_webhook("on-call", fallback=True), make_webhook("mail", fallback=True)
    shop = make_broker("shop")
    make_alerts(make_rule("Orders wait"), shop, "q")
    notify(NOW + MINUTE)
    Channel.objects.filter(pk=failing.pk).update(failing_since_ms=NOW + MINUTE)
    assert notify(NOW + 6 * MINUTE) == 1
    make_alerts(make_rule("Mails wait"), shop, "q", fired_ms=NOW + 70 * MINUTE)
    assert [notify(NOW + minute * MINUTE) for minute in (71, 72, 77)] == [2, 0, 0]


def test_failures_of_two_channels_are_sent_to_the_fallback() -> None:
    _ = make_webhook("pager"), make_webhook("team"), make_webhook("mail", fallback=True)
    shop = make_broker("shop")
    make_alerts(make_rule("Orders wait", notify=["pager", "team"]), shop, "q")
    notify(NOW + MINUTE)
    Channel.objects.exclude(name="mail").update(failing_since_ms=NOW + MINUTE)
    assert notify(NOW + 6 * MINUTE) == 2
    make_alerts(make_rule("Mails wait", notify=["pager", "team"]), shop, "q", fired_ms=NOW + 70 * MINUTE)
    assert notify(NOW + 71 * MINUTE) == 4
    assert Notification.objects.last().channel.name == "mail"


def test_fallback_channel_replaces_a_disabled_channel() -> None:
    pager, _ = make_webhook("pager"), make_webhook("mail", fallback=True)
    make_alerts(make_rule(notify=["pager"]), make_broker("shop"), "q")
    notify(NOW + MINUTE)
    Recipient.objects.update(due_ms=0)
    services.update_channel(pager, enabled=False)
    assert notify(NOW + 2 * MINUTE) == 1
    assert Notification.objects.last().channel.name == "mail"


def test_failing_channels_do_not_report_each_other(db) -> None:
    for name in ("first", "second"):
        make_webhook(name, fallback=True)
    Channel.objects.update(failing_since_ms=NOW)
    assert [notify(NOW + minute * MINUTE) for minute in (6, 12, 60)] == [0, 0, 0]
