"""Tests against a real Prometheus Alertmanager (Debian's package) on 127.0.0.1."""

import shutil
import subprocess
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
import requests

from brokers.alerts.models import Alert, Channel, Notification, Recipient, Rule
from brokers.notifications.channels import services
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import send_due_notifications, send_test
from brokers.registry.models import Broker
from brokers.teams.models import Team
from tests.alerts.receivers import Receiver, http_receiver
from tests.alerts.rows import end_alerts, make_alerts, make_rule
from tests.support.builders import make_broker
from tests.support.installs.downloads import UNAVAILABLE
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import free_port
from tests.support.warren.notifying import queue_notifications

PROGRAM = shutil.which("prometheus-alertmanager")
pytestmark = [
    pytest.mark.gate,
    pytest.mark.django_db,
    pytest.mark.skipif(
        PROGRAM is None, reason=f"{UNAVAILABLE}Debian's package prometheus-alertmanager is not installed"
    ),
]


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    """The webhook that Alertmanager notifies."""
    with http_receiver() as found:
        yield found


@pytest.fixture
def alertmanager(receiver: Receiver, tmp_path: Path, settings: Any) -> Iterator[str]:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")
    (tmp_path / "config.yml").write_text(
        f"""
        route:
          receiver: test
          group_by: [alertname, broker]
          group_wait: 100ms
          group_interval: 100ms
          routes:
            - {{receiver: gold, matchers: [tier="gold"]}}
            - {{receiver: checkout, matchers: [team="Checkout"]}}
            - {{receiver: legacy, matchers: [team="payments"]}}
        receivers:
          - {{name: test, webhook_configs: &webhook [{{url: "{receiver.url}"}}]}}
          - {{name: gold, webhook_configs: *webhook}}
          - {{name: checkout, webhook_configs: *webhook}}
          - {{name: legacy, webhook_configs: *webhook}}
        """
    )
    url = f"http://127.0.0.1:{free_port()}"
    options = [
        f"--config.file={tmp_path / 'config.yml'}",
        f"--storage.path={tmp_path / 'data'}",
        f"--web.listen-address={url.removeprefix('http://')}",
        "--cluster.listen-address=",
    ]
    with (tmp_path / "log").open("wb") as log:
        process = subprocess.Popen([str(PROGRAM), *options], stdout=log, stderr=log)
        try:
            wait_until(lambda: _is_ready(url), 60, "Alertmanager answers", (tmp_path / "log").read_text)
            yield url
        finally:
            process.kill()
            process.wait(scale_timeout(20))


def _is_ready(url: str) -> bool:
    try:
        return requests.get(f"{url}/-/ready", timeout=2).ok
    except requests.RequestException:
        return False


def test_alerts_fire_and_resolve_in_alertmanager(alertmanager: str, receiver: Receiver) -> None:
    channel = services.create_channel("prometheus", "alertmanager", {"url": alertmanager}, fallback=True)
    now = time.time_ns() // 1_000_000
    alerts = make_alerts(make_rule("Orders wait"), make_broker("shop"), "a", "b", vhost="shop", fired_ms=now - 60_000)

    def get_last_notified() -> set[tuple[str, str]]:
        """Return the status and object of each alert in Alertmanager's latest notification."""
        last = receiver.requests[-1:]
        return {(one["status"], one["labels"]["object"]) for body in last for one in body.json["alerts"]}

    queue_notifications()
    send_due_notifications(channel.pk)
    wait_until(lambda: get_last_notified() == {("firing", "a"), ("firing", "b")}, 30, "both fire")
    held = requests.get(f"{alertmanager}/api/v2/alerts", timeout=scale_timeout(5)).json()
    assert {one["labels"]["vhost"] for one in held} == {"shop"}
    assert held[0]["annotations"]["summary"].startswith(
        f"{held[0]['labels']['object']} in shop on shop: consumer lag 13 min 14 s"
    )

    end_alerts(*alerts, at_ms=time.time_ns() // 1_000_000)
    queue_notifications()
    send_due_notifications(channel.pk)
    wait_until(lambda: get_last_notified() == {("resolved", "a"), ("resolved", "b")}, 30, "both are over")
    assert send_test(channel).detail == f"{alertmanager.removeprefix('http://')} returned 200 OK."


def deliver(channel: Channel, alertmanager: str) -> dict[str, dict[str, str]]:
    """Send what is due, repeat what is firing, and return the labels of Alertmanager's active alerts by object."""
    queue_notifications()
    Notification.objects.exclude(next_try_ms=None).update(next_try_ms=0)
    send_due_notifications(channel.pk)
    active = requests.get(f"{alertmanager}/api/v2/alerts", timeout=scale_timeout(5)).json()
    by_object = {one["labels"]["object"]: one["labels"] for one in active}
    assert len(by_object) == len(active), "An object has two alerts."
    return by_object


def list_routed(receiver: Receiver, status: str) -> set[tuple[str, str]]:
    """Return the receiver and object of each alert that Alertmanager has notified about."""
    bodies = [request.json for request in receiver.requests]
    alerts = [(body["receiver"], one) for body in bodies for one in body["alerts"]]
    return {(name, one["labels"]["object"]) for name, one in alerts if one["status"] == status}


def test_alerts_are_routed_by_team_and_rule_labels(alertmanager: str, receiver: Receiver) -> None:
    channel = services.create_channel("prometheus", "alertmanager", {"url": alertmanager}, fallback=True)
    Team.objects.create(name="Checkout", queues=[{"name": "orders.*"}])
    shop, fired_ms = make_broker("shop"), time.time_ns() // 1_000_000 - 60_000
    reserved = dict.fromkeys(("alertname", "severity", "broker", "kind", "vhost", "object", "failure_group"), "x")
    make_alerts(make_rule("Plain"), shop, "orders.owned", "unowned", fired_ms=fired_ms)
    make_alerts(make_rule("Gold", labels={"tier": "gold", **reserved}), shop, "orders.gold", fired_ms=fired_ms)
    make_alerts(make_rule("Imported", labels={"team": "payments"}), shop, "orders.imported", fired_ms=fired_ms)

    assert deliver(channel, alertmanager)["orders.gold"] == {
        "alertname": "Gold",
        "severity": "warning",
        "broker": "shop",
        "kind": "queue",
        "vhost": "/",
        "object": "orders.gold",
        "team": "Checkout",
        "tier": "gold",
    }
    routed = {("checkout", "orders.owned"), ("test", "unowned"), ("gold", "orders.gold"), ("legacy", "orders.imported")}
    wait_until(lambda: list_routed(receiver, "firing") == routed, 30, "each route gets its alert")
    end_alerts(*Alert.objects.all(), at_ms=time.time_ns() // 1_000_000)
    assert deliver(channel, alertmanager) == {}
    wait_until(lambda: list_routed(receiver, "resolved") == routed, 30, "each route gets its resolution")


@pytest.mark.parametrize("has_labels", [False, True])
def test_firing_alert_keeps_its_labels(alertmanager: str, has_labels: bool) -> None:
    channel = services.create_channel("prometheus", "alertmanager", {"url": alertmanager}, fallback=True)
    rule = make_rule(severity="critical", escalate_to=["prometheus"], escalate_after_ms=3_600_000)
    if has_labels:
        Team.objects.create(name="Checkout", queues=[{"name": "orders.*"}])
        Rule.objects.update(labels={"tier": "gold"})
    shop, fired_ms = make_broker("shop"), time.time_ns() // 1_000_000 - 60_000
    make_alerts(rule, shop, "orders.old", fired_ms=fired_ms)
    before = deliver(channel, alertmanager)
    assert before["orders.old"].get("team") == ("Checkout" if has_labels else None)

    Team.objects.all().delete()
    Team.objects.create(name="Billing", queues=[{"name": "orders.*"}])
    Rule.objects.update(labels={"tier": "silver"}, name="Renamed")
    Broker.objects.update(name="renamed")
    assert deliver(channel, alertmanager) == before
    Recipient.objects.filter(escalation=True).update(due_ms=fired_ms)
    assert deliver(channel, alertmanager) == before
    assert Notification.objects.latest("pk").message["title"].startswith("Escalated")
    Recipient.objects.update(sent_ms=fired_ms - 5 * 3_600_000)
    assert deliver(channel, alertmanager) == before
    assert Notification.objects.latest("pk").message["title"].startswith("Still firing")

    Recipient.objects.update(sent_ms=fired_ms - 5 * 3_600_000)
    make_alerts(rule, shop, "orders.new", fired_ms=fired_ms)
    after = deliver(channel, alertmanager)
    assert after["orders.old"] == before["orders.old"]
    assert (after["orders.new"]["team"], after["orders.new"]["tier"]) == ("Billing", "silver")
    assert (after["orders.new"]["alertname"], after["orders.new"]["broker"]) == ("Renamed", "renamed")
    end_alerts(*Alert.objects.all(), at_ms=time.time_ns() // 1_000_000)
    assert deliver(channel, alertmanager) == {}
