"""Links get their origin when a notification is delivered."""

import pytest

from brokers.alerts.models import Notification
from brokers.core import clock
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import send_due_notifications
from brokers.notifications.message import AlertedObject, Message
from brokers.notifications.outbox import enqueue_notification
from brokers.notifications.text.public_url import store_link_origin
from tests.alerts.receivers import http_receiver
from tests.alerts.rows import make_alerts, make_rule, make_webhook
from tests.support.builders import make_broker
from tests.support.warren.notifying import queue_notifications

pytestmark = [pytest.mark.gate, pytest.mark.django_db]
ORIGIN = "https://warren.example.org"


@pytest.fixture
def receiver(settings):
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.1")
    with http_receiver() as receiver:
        yield receiver


def test_notification_queued_before_the_url_was_known_has_its_link(receiver):
    channel, now = make_webhook(url=receiver.url, fallback=True), clock.now_ms()
    make_alerts(make_rule(), make_broker(), "orders", fired_ms=now - 60_000)
    queue_notifications(now)
    assert Notification.objects.count() == 1
    store_link_origin(ORIGIN)
    send_due_notifications(channel.pk)
    [request] = receiver.requests
    assert request.json["link"].startswith(f"{ORIGIN}/brokers/")
    assert request.json["text"].endswith(request.json["link"])


@pytest.mark.parametrize(
    ("origin", "lines"),
    [
        (ORIGIN, [f"/etc Undo: /x Undo: {ORIGIN}/undo", "", f"{ORIGIN}/p", f"Silence: {ORIGIN}/p/expect"]),
        ("", ["/etc Undo: /x"]),
    ],
)
def test_only_warrens_own_paths_become_links(receiver, origin, lines):
    channel, line = make_webhook(url=receiver.url), "/etc Undo: /x"
    subject = AlertedObject(1, "queue", line, line, links=(("Undo: ", "/undo"),))
    fields = {"lines": (line,), "objects": (subject,), "link": "/p", "expect_link": "/p/expect"}
    enqueue_notification(Message("firing", "Refused", clock.now_ms(), **fields), channel.pk)
    store_link_origin(origin)
    send_due_notifications(channel.pk)
    [request] = receiver.requests
    assert request.json["text"].splitlines() == lines
    assert request.json["objects"] == [{"alert": 1, "kind": "queue", "name": line, "line": lines[0]}]


def test_absolute_links_from_an_older_version_are_sent_unchanged(receiver):
    channel, old = make_webhook(url=receiver.url), "https://old.example.org"
    fields = {"lines": (f"Undo: {old}/undo",), "link": f"{old}/p", "expect_link": f"{old}/p/expect"}
    message = Message("firing", "Refused", clock.now_ms(), **fields)
    enqueue_notification(message, channel.pk)
    store_link_origin(ORIGIN)
    send_due_notifications(channel.pk)
    assert [(one.json["text"], one.json["link"]) for one in receiver.requests] == [(message.text, message.link)]
