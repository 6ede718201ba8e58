"""Alerts that are open during an upgrade are not sent again, escalate on time, and close their incidents."""

import pytest
from django.core.management import call_command
from django.db import connection
from django.db.migrations.executor import MigrationExecutor

from brokers.alerts.models import Alert, Channel, Notification
from tests.alerts.rows import NOW, end_alerts, list_notifications
from tests.install.backup.conftest import use_database
from tests.support.warren.notifying import queue_notifications

MINUTE = 60_000


def store_notified_alerts(apps) -> None:
    def create(model: str, **fields):
        return apps.get_model("alerts", model).objects.create(**fields)

    broker = apps.get_model("registry", "Broker").objects.create(name="shop")
    chat, pager = (create("Channel", name=name, kind="webhook", changed_ms=NOW) for name in ("chat", "pager"))
    common = {"kind": "queue", "severity": "critical"}
    rule = create(
        "Rule", name="Long", measure="ready", above=1, notify=["chat"], escalate_to=["pager"], changed_ms=NOW, **common
    )
    for slot, (at_ms, fields) in enumerate(
        ((NOW - 20 * MINUTE, {"escalated_ms": NOW - 5 * MINUTE}), (NOW, {"escalate_at_ms": NOW + 15 * MINUTE}))
    ):
        times = {"began_ms": at_ms, "fired_ms": at_ms, "told_ms": at_ms}
        create(
            "Alert",
            rule=rule,
            broker=broker,
            slot=slot,
            vhost="/",
            object=f"q{slot}",
            state="firing",
            value=5,
            **common | times | fields,
        )
    for channel, minutes, message in (
        (chat, -20, {}),
        (pager, -5, {"incidents": ["paged"], "escalated": True}),
        (chat, 0, {"incidents": ["second"]}),
    ):
        text = {"status": "firing", "title": "Long", "at_ms": NOW, "rule": "Long", "broker": "shop"}
        about = {"rule": rule, "broker": broker, "message": text | message}
        create(
            "Notification",
            key=minutes,
            channel=channel,
            kind="firing",
            outcome="sent",
            created_ms=NOW + minutes * MINUTE,
            **about,
        )


def store_failed_deliveries(apps) -> None:
    """Both channels are marked as failing, but `chat` has failed only a test."""
    for name, kind in (("chat", "test"), ("pager", "resolved")):
        channels = apps.get_model("alerts", "Channel").objects.filter(name=name)
        channels.update(failing_since_ms=NOW)
        failed = channels.get().notifications.create(key=name, kind=kind, outcome="given_up", message={}, created_ms=0)
        apps.get_model("alerts", "Attempt").objects.create(
            notification_id=failed.pk, at_ms=NOW, took_ms=1, error="HTTP 410"
        )


def migrate_alerts_to(name: str):
    executor = MigrationExecutor(connection)
    return executor.migrate([*executor.loader.graph.leaf_nodes("registry"), ("alerts", name)]).apps


@pytest.mark.slow
def test_upgrade_adopts_ungrouped_notifications_and_forgets_failed_tests(tmp_path, django_db_blocker):
    """1.0 could keep running on the schema of 1.2, and sent these notifications without recipients."""
    with django_db_blocker.unblock(), use_database(f"{tmp_path}/old.sqlite3"):
        apps = migrate_alerts_to("0014_history_indexes")
        store_notified_alerts(apps)
        store_failed_deliveries(apps)
        call_command("migrate", verbosity=0)
        assert Channel.objects.get(failing_since_ms=None).name == "chat"
        assert [queue_notifications(NOW + minute * MINUTE) for minute in (1, 7)] == [0, 0]
        end_alerts(*Alert.objects.all(), at_ms=NOW + 8 * MINUTE)
        queue_notifications(NOW + 8 * MINUTE)
        resolved = Notification.objects.filter(kind="resolved", outcome="due")
        assert {one.channel.name: set(one.message["incidents"]) for one in resolved} == {
            "chat": {"Long on shop", "second"},
            "pager": {"paged"},
        }


@pytest.mark.slow
def test_open_alerts_continue_after_the_upgrade(tmp_path, django_db_blocker):
    with django_db_blocker.unblock(), use_database(f"{tmp_path}/old.sqlite3"):
        store_notified_alerts(migrate_alerts_to("0008_silence_kind"))
        call_command("migrate", verbosity=0)
        assert not Channel.objects.filter(problems=True).exists()
        assert [queue_notifications(NOW + minute * MINUTE) for minute in (14, 15)] == [0, 1]
        assert list_notifications()[-1] == ("pager", "firing", 1)
        [escalation] = Notification.objects.latest("pk").message["incidents"]
        end_alerts(*Alert.objects.all(), at_ms=NOW + 16 * MINUTE)
        queue_notifications(NOW + 16 * MINUTE)
        resolved = Notification.objects.filter(kind="resolved")
        assert {one.channel.name: set(one.message["incidents"]) for one in resolved} == {
            "chat": {"Long on shop", "second"},
            "pager": {"paged", escalation},
        }
