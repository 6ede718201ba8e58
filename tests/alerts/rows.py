"""Factories for rules, alerts and channels."""

import secrets
from collections.abc import Mapping
from typing import Any

from brokers.alerts.models import Alert, AlertPhase, Channel, Notification, Recipient, Rule
from brokers.notifications.channels import services
from brokers.registry.models import Broker
from brokers.registry.selection import NameSelection

# A fixed time in the past, for tests that control the clock.
NOW = 1_766_000_000_000


def make_rule(name: str | None = None, **fields: Any) -> Rule:
    """Create a rule. The default condition is consumer lag above 120 s."""
    fields.setdefault("selection", NameSelection.from_fields(fields.pop("object", "")))
    usual = {"measure": "time_lag", "kind": "queue", "severity": "warning", "changed_ms": NOW}
    if not {"below", "states"} & set(fields):
        usual["above"] = 120
    return Rule.objects.create(name=name or f"rule-{secrets.token_hex(4)}", **{**usual, **fields})


def make_alerts(rule: Rule, broker: Broker, *names: str, fired_ms: int | None = NOW, **fields: Any) -> list[Alert]:
    """Create firing alerts for the named objects of a broker."""
    first = Alert.objects.filter(rule=rule, broker=broker).count()
    usual = {
        "state": AlertPhase.FIRING,
        "vhost": "/",
        "value": 794.0,
        "peak": 794.0,
        "began_ms": (fired_ms or NOW) - 120_000,
    }
    rows = [
        Alert(
            rule=rule,
            broker=broker,
            kind=rule.kind,
            slot=first + number,
            object=name,
            severity=rule.severity,
            fired_ms=fired_ms,
            **{**usual, **fields},
        )
        for number, name in enumerate(names)
    ]
    return Alert.objects.bulk_create(rows)


def end_alerts(*alerts: Alert, at_ms: int, **fields: Any) -> None:
    """Mark alerts as resolved."""
    ids = [alert.pk for alert in alerts]
    Alert.objects.filter(pk__in=ids).update(state=AlertPhase.ENDED, ended_ms=at_ms, **fields)


def make_webhook(name: str = "on-call", url: str = "http://127.0.0.1:9/", **fields: Any) -> Channel:
    """Create a webhook channel. The default URL uses the discard port, which refuses connections."""
    settings: Mapping[str, Any] = {"url": url, **fields.pop("settings", {})}
    return services.create_channel(name, "webhook", settings, **fields)


def make_recipient(alert: Alert, notification: Notification, **fields: Any) -> Recipient:
    """Record that an alert was included in a notification."""
    at_ms = notification.created_ms
    defaults = {"began_ms": at_ms, "first_sent_ms": at_ms, "sent_ms": at_ms, "group": notification.group}
    return Recipient.objects.create(
        alert=alert,
        notification=notification,
        broker_id=alert.broker_id,
        channel_id=notification.channel_id,
        **defaults | fields,
    )


def list_notifications() -> list[tuple[str, str, int]]:
    """Return channel, kind and number of objects of each notification, oldest first."""
    rows = Notification.objects.order_by("pk").select_related("channel")
    return [(one.channel.name, one.kind, one.message.get("count", 0)) for one in rows]
