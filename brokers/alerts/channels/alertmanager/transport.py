"""Posts the objects of a message as alerts.

Alertmanager tells alerts by their labels, so these have nothing in them that changes while an alert fires. It takes an
alert for resolved at its `endsAt`, which lies a few minutes ahead and is moved on as long as it fires.
"""

from __future__ import annotations

import datetime as dt
import time
from base64 import b64encode
from collections.abc import Iterator

import msgspec

from brokers.alerts.channels.alertmanager.settings import Alertmanager
from brokers.alerts.channels.outgoing import check, post
from brokers.alerts.message import Message, Object

REPEAT_MS = 60_000
HOLDS_MS = 5 * REPEAT_MS


def send(settings: Alertmanager, message: Message, key: str) -> str:
    """Post a message. Raises DeliveryError."""
    headers = {"Content-Type": "application/json", "Idempotency-Key": key}
    if settings.username:
        pair = f"{settings.username}:{settings.password}".encode()
        headers["Authorization"] = f"Basic {b64encode(pair).decode()}"
    url = f"{settings.url.rstrip('/').removesuffix('/api/v2')}/api/v2/alerts"
    content = msgspec.json.encode(list(alerts(message, time.time_ns() // 1_000_000)))
    return check(url, post(url, content, headers, settings.ca_pem))


def alerts(message: Message, now_ms: int) -> Iterator[dict[str, object]]:
    """Yield what Alertmanager is to know: an alert an object, and one for those that the message does not name."""
    shared = {"alertname": message.rule or message.title, "severity": message.severity, "broker": message.broker}
    for subject in message.objects:
        severity = subject.severity or message.severity
        labels = {**shared, "severity": severity, "kind": subject.kind, "vhost": subject.vhost, "object": subject.name}
        yield _alert(message, labels, subject.line, _ends_ms(message, subject, now_ms), subject.fired_ms)
    if not message.objects:
        yield _alert(message, shared, message.title, _ends_ms(message, None, now_ms), None)
    elif message.count > len(message.objects):
        text = f"{message.count - len(message.objects):,} more"
        yield _alert(message, {**shared, "object": "(more)"}, text, _ends_ms(message, None, now_ms), None)


def _ends_ms(message: Message, subject: Object | None, now_ms: int) -> int:
    if message.is_over:
        return min(subject.ended_ms if subject and subject.ended_ms else message.at_ms, now_ms)
    return now_ms + HOLDS_MS


def _alert(
    message: Message, labels: dict[str, str], summary: str, ends_ms: int, fired_ms: int | None
) -> dict[str, object]:
    annotations = {"summary": summary, "note": message.note}
    return {
        # An empty label is one that is not there.
        "labels": {name: text for name, text in labels.items() if text},
        "annotations": {name: text for name, text in annotations.items() if text},
        "endsAt": _time(ends_ms),
        # Without it Alertmanager takes the end, which may lie ahead.
        "startsAt": _time(min(fired_ms or message.at_ms, ends_ms)),
        **({"generatorURL": message.link} if message.link else {}),
    }


def _time(at_ms: int) -> str:
    return dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC).isoformat()
