"""Builds the message about problems and alerts that are over. It says "Resolved" only if they recovered."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import replace

from django.urls import reverse
from msgspec import structs

from brokers.alerts.models import Alert, Hold, Notification, Recipient
from brokers.alerts.text import words
from brokers.core.text import formats
from brokers.findings.endings import TURNED_INTO, End, find_endings
from brokers.findings.models import Occurrence
from brokers.notifications.message import MOST_OBJECTS, Message
from brokers.notifications.text import layout
from brokers.problems.links import get_alerts_url
from brokers.registry.slots import BATCH

_EVENT_ENDING = "This was a one-time event. Closing it doesn’t undo it."


def build_resolved_message(
    rows: Sequence[Recipient], alerts: Sequence[Alert], still: Sequence[Recipient], now_ms: int, ending: str
) -> Message:
    """Describe the end of `rows`, while `still` others of their group are open. `ending` is for rows without an end."""
    detected = [row for row in rows if row.alert_id is None]
    endings = _find_endings(detected, ending) if detected else {}
    parts = [_describe_problems(detected, endings, still)] if detected else []
    parts += [
        layout.describe_alerts(own, words.describe_resolved_alert, _get_alerts_path(own))
        for own in layout.split_by_rule(alerts)
    ]
    subjects = layout.join_subjects(parts, rows)
    if subjects.queues or (len(rows) == 1 and _was_sent_alone(rows[0])):
        last = max(rows, key=lambda row: row.sent_ms or 0).notification
        subjects = replace(subjects, title=last.message["rule"] if last else subjects.title)
    elif subjects.is_incident and _has_outlasted_outage(rows, now_ms):
        titles = Occurrence.objects.filter(key=rows[0].problem_key).order_by("pk").values_list("title", flat=True)
        subjects = replace(subjects, headline=titles.last() or "")
    # A row that has ended is only waiting for another one.
    others = [row for row in still if row.hold != Hold.SILENCED and row.ended_ms is None]
    symptoms = others if all(map(is_leftover, rows)) else [row for row in others if not is_leftover(row)]
    is_partial = bool(others) and (subjects.is_incident or bool(_list_open_symptoms(rows, symptoms)))
    if all(row.is_event for row in rows):
        prefix = "Closed"
    elif any(endings.values()) or any(map(words.get_ending, alerts)):
        prefix = "Ended"
    else:
        prefix = "Partly resolved" if is_partial else "Resolved"
    more = [_describe_others(subjects, rows, others)] if others else []
    return layout.build_message(Notification.Kind.RESOLVED, prefix, subjects, more, now_ms)


def _get_history_path(broker_id: int, ended: Sequence[Alert | Recipient]) -> str:
    """Return History for the time in which these were open."""
    period = {"from": min(one.began_ms for one in ended), "to": max(one.ended_ms or 0 for one in ended) or None}
    query = {name: at for name, at in period.items() if at}
    return reverse("pages:broker_alert_history", args=[broker_id], query=query)


def _get_alerts_path(alerts: Sequence[Alert]) -> str:
    return get_alerts_url(alerts) if len(alerts) == 1 else _get_history_path(alerts[0].broker_id, alerts)


def is_leftover(row: Recipient) -> bool:
    """Return whether a row is about dead letters, which stay after their source has recovered."""
    return bool(row.failure_group_id or (row.alert_id and row.source_queue not in {"", row.name}))


def _has_outlasted_outage(rows: Sequence[Recipient], now_ms: int) -> bool:
    """Return whether the channel already knows that the outage behind these queues' problems is over."""
    first = rows[0]
    closed = Recipient.objects.filter(broker_id=first.broker_id, closed_ms__range=(first.began_ms, now_ms))
    outage = closed.filter(channel_id=first.channel_id, group=first.group, vhost="")
    return all(row.vhost for row in rows) and outage.exists()


def _was_sent_alone(row: Recipient) -> bool:
    """Return whether a queue's detected problem had its own notification, whose title the resolution repeats."""
    sent = row.notification if row.source_queue else None
    return sent is not None and [one["alert"] for one in sent.message.get("objects", ())] == [-row.pk]


def _list_open_symptoms(rows: Sequence[Recipient], others: Sequence[Recipient]) -> list[str]:
    queues = layout.list_source_queues(rows)
    return sorted({row.title for row in others if (row.vhost, row.source_queue) in queues})


def _describe_others(subjects: layout.Subjects, rows: Sequence[Recipient], others: Sequence[Recipient]) -> str:
    if titles := _list_open_symptoms(rows, others):
        return f"Still open: {', '.join(titles[: layout.MOST_LINES])}."
    count = len({(row.vhost, row.source_queue or row.evidence_id) for row in others})
    if subjects.is_incident:
        return f"{count:,} {'problem is' if count == 1 else 'problems are'} still open."
    return f"{subjects.format_count(count)} {'is' if count == 1 else 'are'} still firing."


def _find_endings(rows: Sequence[Recipient], default: str) -> dict[int, str]:
    """Return what ended each row's problem, by row ID. The text is empty if the problem recovered."""
    stored = _load_stored_endings(rows)
    # A recovering alert keeps the occurrence open after the detected fault is gone.
    ends = {
        row.pk: End(row.kind, row.vhost, row.name, row.ended_ms)
        for row in rows
        if row.ended_ms is not None and row.pk not in stored
    }
    removals = find_endings(rows[0].broker_id, set(ends.values()))
    endings = {}
    for row in rows:
        if row.ended_ms is None:
            endings[row.pk] = default
        elif row.is_event:
            endings[row.pk] = stored.get(row.pk) or _EVENT_ENDING
        else:
            endings[row.pk] = stored[row.pk] if row.pk in stored else removals.get(ends[row.pk], "")
    # If the worse problem is in the same message, its end is also the end of the problem that it replaced.
    final = {(row.vhost, row.name): endings[row.pk] for row in rows if not endings[row.pk].startswith(TURNED_INTO)}
    for row in rows:
        if endings[row.pk].startswith(TURNED_INTO):
            endings[row.pk] = final.get((row.vhost, row.name), endings[row.pk])
    return endings


def _load_stored_endings(rows: Sequence[Recipient]) -> dict[int, str]:
    """Return the ending of each row whose occurrence has ended or already has an ending, by row ID."""
    endings = {}
    for first in range(0, len(rows), BATCH):
        batch = rows[first : first + BATCH]
        occurrences = Occurrence.objects.filter(key__in=[row.problem_key for row in batch])
        recent = occurrences.exclude(ended_ms__lt=min(row.began_ms for row in batch)).exclude(ended_ms=None, ending="")
        latest = {one.key: one for one in recent.order_by("pk").only("key", "ended_ms", "ending")}
        for row in batch:
            occurrence = latest.get(row.problem_key)
            if occurrence and (occurrence.ended_ms or row.began_ms) >= row.began_ms:
                endings[row.pk] = occurrence.ending
    return endings


def _describe_problems(
    rows: Sequence[Recipient], endings: Mapping[int, str], still: Sequence[Recipient]
) -> layout.Subjects:
    # Several rows share a line if their problem got worse or escalated, or if they are symptoms on one queue.
    by_line: dict[tuple[str, str], list[Recipient]] = defaultdict(list)
    for row in rows:
        by_line[_get_line_key(row)].append(row)
    first = rows[0]
    listed = sorted(
        rows, key=lambda row: (bool(row.vhost), not endings[row.pk], bool(row.failure_group_id), not row.topic)
    )
    others = Recipient.objects.filter(broker_id=first.broker_id, closed_ms=None, ended_ms=None, alert=None)
    others = others.filter(name__in={row.name for row in listed[:MOST_OBJECTS]}).exclude(hold=Hold.SILENCED)
    remaining = {(one.kind, one.vhost, one.name): one for one in others.filter(is_event=False).order_by("level")}
    reported = layout.list_source_queues(still)

    def describe(row: Recipient) -> str:
        ending = endings[row.pk]
        own = by_line[_get_line_key(row)]
        lasted_ms = max(one.ended_ms or 0 for one in own) - min(one.onset_ms or one.began_ms for one in own)
        text = ending or f"resolved after {formats.format_duration(max(0, lasted_ms) / 1000)}"
        if row.failure_group_id:
            details = Occurrence.objects.filter(key=row.problem_key).order_by("pk").values_list("detail", flat=True)
            return ending or details.last() or text
        other = remaining.get((row.kind, row.vhost, row.name))
        if other is None or row.ended_ms is None or (row.vhost, row.source_queue) in reported:
            return text
        return f"{text.removesuffix('.')}. Still open: {other.title} ({other.severity})"

    path = _get_history_path(first.broker_id, rows)
    if len(by_line) == 1 or len(layout.list_source_queues(rows)) == 1:
        path = reverse("pages:problem", args=[first.broker_id, first.problem_key])
    subjects = layout.describe_problems(listed, describe, first.title, first.broker.name, path)
    objects = [structs.replace(one, ending=endings[-one.alert]) for one in subjects.objects]
    return replace(subjects, objects=objects)


def _get_line_key(row: Recipient) -> tuple[str, str]:
    return row.vhost, row.name if row.source_queue else row.problem_key
