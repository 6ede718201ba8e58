"""Tests that each alert gets exactly one notification even if processes are killed."""

import os
import subprocess
import sys
import time
from pathlib import Path
from typing import Any

import pytest
from django.db import connection

from brokers.alerts.models import Alert, Notification
from brokers.notifications.channels.address_guard import parse_networks
from brokers.notifications.delivery import send_due_notifications
from tests.alerts.receivers import http_receiver
from tests.alerts.rows import make_alerts, make_rule, make_webhook
from tests.support.builders import make_broker
from tests.support.warren.notifying import queue_notifications

KILLS = int(os.environ.get("WARREN_TEST_KILLS", "12"))
pytestmark = [pytest.mark.faults, pytest.mark.timeout(120 + 20 * KILLS), pytest.mark.django_db(transaction=True)]
ROOT = Path(__file__).resolve().parents[2]


def test_each_alert_is_delivered_despite_killed_processes(settings: Any, tmp_path: Path) -> None:
    settings.WARREN_NOTIFY_NETWORKS = parse_networks("127.0.0.0/8")
    fired_ms = time.time_ns() // 1_000_000 - 60_000
    shop = make_broker("shop")
    names = [f"rule {number:03}" for number in range(3 * KILLS)]
    with http_receiver() as receiver:
        channel = make_webhook(url=receiver.url, fallback=True)
        for name in names:
            make_alerts(make_rule(name), shop, "a", "b", fired_ms=fired_ms)
        # On a database server, tests use a separate database from the one in the URL.
        place = os.environ.get("WARREN_TEST_DATABASE_URL", "sqlite:///").rpartition("/")[0]
        environment = {
            **os.environ,
            "DJANGO_SETTINGS_MODULE": "dashboard.settings",
            "WARREN_DATA_DIR": str(tmp_path),
            "WARREN_DATABASE_URL": f"{place}/{connection.settings_dict['NAME']}",
            "WARREN_SECRET_KEYS": " ".join(settings.WARREN_SECRET_KEYS),
            "WARREN_NOTIFY_NETWORKS": "127.0.0.0/8",
        }
        killing = [sys.executable, "-m", "tests.alerts.killed", str(KILLS)]
        subprocess.run(killing, cwd=ROOT, env=environment, check=True)
        by_killed = len(receiver.requests)
        Notification.objects.update(claimed_until_ms=0)
        queue_notifications()
        send_due_notifications(channel.pk)
    keys = {one.headers["Idempotency-Key"]: one.json["rule"] for one in receiver.requests}
    assert sorted(keys.values()) == names
    assert by_killed > 0
    assert not Alert.objects.filter(recipients__sent_ms=None).exists()
    assert not Notification.objects.exclude(outcome=Notification.Outcome.SENT).exists()
