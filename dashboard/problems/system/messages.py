"""The text of system problems' notifications."""

import datetime as dt
from collections.abc import Sequence

from django.urls import reverse
from msgspec.structs import replace

from brokers.alerts.models import Notification
from brokers.core.text import formats
from brokers.findings.models import Occurrence
from brokers.findings.system import SystemKind
from brokers.notifications.message import AlertedObject, Message
from brokers.notifications.text.layout import MOST_LINES, truncate_lines
from brokers.rabbitmq.errors import truncate_as_single_line
from dashboard.problems.system.channels import get_undelivered_notifications

# Receivers match a resolution by `AlertedObject.alert`. Brokers' problems count down from -1.
_FIRST_ALERT_ID = -1_000_000_000


def build_firing_message(problem: Occurrence, first: Message | None, now_ms: int, *, with_details: bool) -> Message:
    """`first` is the problem's first message, if any. Receivers identify an alert by the names in that message."""
    is_channel = problem.kind == SystemKind.CHANNEL
    lines = _list_details(problem, now_ms) if with_details else ["Contact an administrator of Warren."]
    subject = AlertedObject(
        alert=_FIRST_ALERT_ID - problem.pk,
        kind="system",
        name=first.objects[0].name if first else problem.label,
        line=problem.title,
        fired_ms=problem.started_ms,
        problem=f"system-{problem.pk}",
    )
    return Message(
        status=(Notification.Kind.CHANNEL if is_channel else Notification.Kind.FIRING).value,
        title=problem.title if is_channel else _format_title(problem.severity.capitalize(), problem.title),
        at_ms=now_ms,
        lines=tuple(lines),
        count=1,
        severity=problem.severity,
        rule=first.rule if first else problem.title,
        link=reverse("pages:brokers", fragment="status"),
        objects=(subject,),
        incidents=(f"warren-system-{problem.pk}-{now_ms}",),
        advice=problem.advice if with_details else "",
    )


def build_resolved_message(problem: Occurrence, sent: Sequence[Message], now_ms: int) -> Message:
    """Return the message that resolves what one channel was sent."""
    subject = sent[0].objects[0]
    duration = formats.format_duration(max(0, (problem.ended_ms or now_ms) - (subject.fired_ms or now_ms)) / 1000)
    line = f"Resolved after {duration}."
    if problem.kind == SystemKind.TOKEN:
        line = "The token was revoked, or is no longer in use."
    return replace(
        sent[0],
        status=Notification.Kind.RESOLVED.value,
        title=_format_title("Resolved", problem.title or subject.line),
        at_ms=now_ms,
        lines=(line,),
        objects=(replace(subject, line=line, ended_ms=problem.ended_ms),),
        incidents=tuple(dict.fromkeys(incident for message in sent for incident in message.incidents)),
        recipients=(),
        advice="",
    )


def _format_title(prefix: str, title: str) -> str:
    return truncate_as_single_line(f"{prefix}: {title} (Warren)", 300)


def _list_details(problem: Occurrence, now_ms: int) -> list[str]:
    if problem.kind != SystemKind.CHANNEL:
        return [line for line in (problem.detail, problem.error) if line]
    since = formats.format_time_of_day(problem.started_ms, dt.UTC, now_ms)
    lines = [f"{problem.detail.removesuffix('.')} (since {since} UTC): {problem.error}"]
    undelivered = get_undelivered_notifications(int(problem.code), problem.started_ms)
    if titles := [row.message["title"] for row in undelivered[:MOST_LINES]]:
        lines += ["", "Not delivered so far:", *truncate_lines(titles, undelivered.count())]
    return lines
