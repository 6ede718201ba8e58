"""The messages about a group of alerts."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Callable, Mapping, Sequence

from django.conf import settings
from django.urls import reverse

from brokers.alerts.compiled_rule import STALENESS
from brokers.alerts.message import MOST_OBJECTS, Message, Object
from brokers.alerts.models import Alert, AlertSeverity, Channel, Notification
from brokers.collect.models import PollState
from brokers.rabbitmq.errors import clipped
from brokers.series.latest_snapshot import present
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.queries.alerts import words
from dashboard.queries.alerts.addresses import object_url
from dashboard.queries.alerts.current_values import value_now

MOST_LINES = 10
_PLURALS = {Kind.QUEUE: "queues", Kind.VHOST: "vhosts", Kind.EXCHANGE: "exchanges", Kind.NODE: "nodes"}


def firing(alerts: Sequence[Alert], now_ms: int, figures: Mapping[int, str] | None = None) -> Message:
    """Say what fires, the worst first. All alerts are of one rule and one broker.

    `figures` has what else is to be said of alerts, by their ids.
    """
    first = alerts[0]
    ordered = sorted(alerts, key=_worst_first(first))
    is_told = all(alert.told_ms is not None for alert in alerts)
    title = f"{'Still firing' if is_told else _worst(alerts).label}: {first.rule.name} ({_what(ordered)})"
    # Each has an incident of its own: a pager calls nobody for what joins an incident that is open.
    incidents = (f"warren-{first.rule_id}-{first.broker_id}-{now_ms}",)
    more = figures or {}

    def line(alert: Alert) -> str:
        since = f"since {formats.time_of_day(_began_ms(alert), dt.UTC, now_ms)} UTC"
        return f"{words.line(alert, now_ms)} ({'; '.join(filter(None, (since, more.get(alert.pk))))})"

    return _message(Notification.Kind.FIRING, title, ordered, now_ms, line, incidents)


def resolved(alerts: Sequence[Alert], now_ms: int, incidents: Sequence[str] = (), still: int = 0) -> Message:
    """Say what is over, the worst first. `incidents` are those that it closes; so many other objects `still` fire."""
    ordered = sorted(alerts, key=_worst_first(alerts[0]))
    title = f"Resolved: {alerts[0].rule.name} ({_what(ordered)})"
    return _message(Notification.Kind.RESOLVED, title, ordered, now_ms, words.end_line, incidents, still)


def channel_fails(channel: Channel, waiting: Sequence[str], count: int, now_ms: int) -> Message:
    """Say that a channel can't be reached, and what it was to tell: titles, of `count` messages."""
    since = formats.time_of_day(channel.failing_since_ms, dt.UTC, now_ms)
    lines = [f"Notifications to {channel.name} have failed since {since} UTC: {channel.last_error}"]
    if waiting:
        lines += ["", "Not delivered so far:", *_shortened(waiting, count)]
    return Message(
        status=Notification.Kind.CHANNEL.value,
        title=f"Notification channel {channel.name} is failing",
        at_ms=now_ms,
        lines=tuple(lines),
        severity=AlertSeverity.WARNING.value,
    )


def _message(
    kind: Notification.Kind,
    title: str,
    alerts: Sequence[Alert],
    now_ms: int,
    line: Callable[[Alert], str],
    incidents: Sequence[str],
    still: int = 0,
) -> Message:
    first, named, worst = alerts[0], alerts[:MOST_OBJECTS], _worst(alerts)
    lines = [line(alert) for alert in named]
    at = formats.time_of_day(now_ms, dt.UTC, now_ms)
    others = [f"{_count(first, still)} {'is' if still == 1 else 'are'} still firing."] if still else []
    return Message(
        status=kind.value,
        title=clipped(title, 300),
        at_ms=now_ms,
        lines=(*_shortened(lines, len(alerts)), *others, "", f"As of {at} UTC."),
        count=len(alerts),
        severity=worst.value,
        rule=first.rule.name,
        broker=first.broker.name,
        note=first.rule.note,
        link=_link(kind, alerts),
        incidents=tuple(incidents),
        still=still,
        objects=tuple(
            Object(
                alert=alert.pk,
                kind=alert.kind,
                vhost=alert.vhost,
                name=alert.object,
                line=text,
                value=alert.value,
                fired_ms=alert.fired_ms,
                ended_ms=alert.ended_ms,
                severity="" if alert.severity == worst else alert.severity,
            )
            for alert, text in zip(named, lines, strict=True)
        ),
    )


def _began_ms(alert: Alert) -> int:
    """Return since when it is so: a broker was silent for as long as its rule allows before the alert began."""
    silent_ms = (alert.rule.above or 0) * 1000 if alert.rule.measure == STALENESS else 0
    return int(alert.began_ms - silent_ms)


def _shortened(lines: Sequence[str], count: int) -> list[str]:
    more = count - MOST_LINES
    return [*lines[:MOST_LINES], *([f"and {more:,} more"] if more > 0 else [])]


def _what(alerts: Sequence[Alert]) -> str:
    first = alerts[0]
    if len(alerts) == 1:
        return words.where(first)
    return f"{_count(first, len(alerts))} on {formats.isolated(first.broker.name)}"


def _count(first: Alert, count: int) -> str:
    return f"{count:,} {first.kind if count == 1 else _PLURALS.get(Kind(first.kind), 'objects')}"


def _worst(alerts: Sequence[Alert]) -> AlertSeverity:
    ranks = AlertSeverity.values
    return AlertSeverity(max((alert.severity for alert in alerts), key=ranks.index))


def _worst_first(first: Alert) -> Callable[[Alert], float]:
    """Order by what was furthest beyond the threshold."""
    sign = 1 if first.rule.below is not None else -1

    def key(alert: Alert) -> float:
        value = alert.peak if alert.peak is not None else alert.value
        return float("inf") if value is None else sign * value

    return key


def _link(kind: Notification.Kind, alerts: Sequence[Alert]) -> str:
    """Return the address of the one object that fires, of the page with all that do, or with what did.

    It is empty where nobody said how people reach Warren.
    """
    if not settings.PUBLIC_URL:
        return ""
    if kind == Notification.Kind.FIRING and len(alerts) == 1:
        return f"{settings.PUBLIC_URL}{object_url(alerts[0])}"
    if kind == Notification.Kind.FIRING:
        return f"{settings.PUBLIC_URL}{reverse('pages:broker_problems', args=[alerts[0].broker_id])}"
    return f"{settings.PUBLIC_URL}{reverse('pages:alert_history')}"


def context_of(alerts: Sequence[Alert]) -> dict[int, str]:
    """Return, by alert id, what helps beside the compared figure. All alerts are of one rule and one broker.

    That is how many messages wait and how many consumers there are, or why the broker does not answer, if known.
    """
    first = alerts[0]
    if first.rule.measure == STALENESS:
        state = PollState.objects.filter(broker=first.broker_id).first()
        return {first.pk: clipped(state.error_sentence.rstrip("."), 300)} if state and state.error_sentence else {}
    snapshot = present(first.broker_id) if first.kind == Kind.QUEUE else None
    if snapshot is None:
        return {}

    def describe(alert: Alert) -> str:
        ready, consumers = (value_now(snapshot, Kind.QUEUE, alert.slot, name) for name in ("ready", "consumers"))
        is_repeated = first.rule.measure == "consumer_state" and consumers == 0
        parts = (
            "" if first.rule.measure in {"ready", "total"} else _ready(ready),
            "" if first.rule.dead_letters or is_repeated else _consumers(consumers),
        )
        return ", ".join(filter(None, parts))

    # More are not named one by one.
    return {alert.pk: describe(alert) for alert in alerts} if len(alerts) <= MOST_OBJECTS else {}


def _ready(count: float) -> str:
    if math.isnan(count):
        return ""
    return "1 message ready" if count == 1 else f"{formats.count(count)} messages ready"


def _consumers(count: float) -> str:
    if math.isnan(count):
        return ""
    return "no consumers" if count == 0 else f"{formats.count(count)} consumer{'' if count == 1 else 's'}"
