"""Builds the message that is sent if the detailed one fails. It shares no formatting with that message."""

from collections.abc import Sequence

from django.urls import reverse

from brokers.alerts.models import Notification, Recipient
from brokers.core.severity import get_highest_severity
from brokers.metrics.series.metrics import Kind
from brokers.notifications.message import DETAILS_UNAVAILABLE, MOST_OBJECTS, AlertedObject, Message, to_plain_line
from brokers.notifications.text.layout import MOST_LINES


def build_plain_message(
    kind: Notification.Kind, prefix: str, title: str, broker: str, rows: Sequence[Recipient], now_ms: int
) -> Message:
    """Return a message that only names the objects. Receivers match it with a detailed one about the same rows."""
    # An alert that escalated can have two rows.
    distinct = list({row.alert_id or -row.pk: row for row in rows}.values())
    objects = tuple(_build_object(row, broker) for row in distinct[:MOST_OBJECTS])
    count = len({row.evidence_id for row in rows})
    lines = [one.line for one in objects[:MOST_LINES]]
    if count > MOST_LINES:
        lines.append(f"and {count - MOST_LINES:,} more")
    path = reverse("pages:broker_problems", args=[rows[0].broker_id])
    return Message(
        status=kind.value,
        title=to_plain_line(f"{prefix}: {title} ({broker})"),
        at_ms=now_ms,
        lines=(*lines, "", DETAILS_UNAVAILABLE),
        count=count,
        severity=get_highest_severity(row.severity for row in rows),
        rule=title,
        broker=broker,
        link=path,
        objects=objects,
    )


def _build_object(row: Recipient, broker: str) -> AlertedObject:
    name = broker if row.kind == Kind.BROKER else row.name
    # An alert on a vhost has the vhost only as its name.
    vhost = "" if row.alert_id and row.kind == Kind.VHOST else row.vhost
    place = f" in {vhost}" if vhost not in {"", "/"} else ""
    return AlertedObject(
        alert=row.alert_id or -row.pk,
        problem=row.problem_key,
        kind=row.kind,
        vhost=vhost,
        name=name,
        line=to_plain_line(f"{row.kind.capitalize()} {name}{place}: {row.title}"),
        failure_group=row.failure_group_id,
        fired_ms=row.began_ms,
        ended_ms=row.ended_ms,
        severity=row.severity,
    )
