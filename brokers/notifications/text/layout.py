"""The layout that all notifications share."""

import dataclasses
import datetime as dt
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence

from msgspec.structs import replace

from brokers.alerts.models import Alert, Notification, Recipient
from brokers.alerts.occurrences import get_problem_identity_for_alert
from brokers.alerts.rules.built_in import GENERIC_NOTES
from brokers.alerts.text import words
from brokers.core.severity import get_highest_severity
from brokers.core.text import formats
from brokers.metrics.series.metrics import Kind
from brokers.notifications.message import MOST_OBJECTS, AlertedObject, Message
from brokers.rabbitmq.errors import truncate_as_single_line

MOST_LINES = 10
_PLURALS = {kind: f"{kind}s" for kind in ("queue", "vhost", "exchange", "node", "client", "group")}


@dataclasses.dataclass(frozen=True, slots=True)
class Subjects:
    """What a message is about: a rule or problem `title`, and the first `objects` of `count`, worst first."""

    title: str
    broker: str
    objects: Sequence[AlertedObject]
    count: int
    severity: str
    path: str
    note: str = ""
    is_incident: bool = False
    # The vhost and name of each failing queue, if the objects are symptoms of queues.
    queues: Collection[tuple[str, str]] = ()
    # The queue in which the messages failed, if the only object is a failure group.
    source_queue: str = ""
    # Shown instead of `title`, which receivers still get as the rule.
    headline: str = ""

    def format_count(self, count: int) -> str:
        kinds = {"group" if one.failure_group else one.kind for one in self.objects}
        kind = kinds.pop() if len(kinds) == 1 else "problem"
        return f"{count:,} {kind if count == 1 else _PLURALS.get(kind, 'problems')}"


def load_alerts(rows: Sequence[Recipient]) -> list[Alert]:
    """Load the alerts of one broker's rows, with the severity that their channel knows.

    They share their broker and rule instances, which avoids a query per alert.
    """
    severities = {row.alert_id: row.severity for row in rows if row.alert_id}
    alerts = sorted(Alert.objects.in_bulk(severities).values(), key=lambda alert: alert.pk)
    if severities and not alerts:
        raise Alert.DoesNotExist
    for own in split_by_rule(alerts):
        for alert in own:
            alert.rule = own[0].rule
            alert.broker = alerts[0].broker
            alert.severity = severities[alert.pk]
    return alerts


def split_by_rule(alerts: Sequence[Alert]) -> list[list[Alert]]:
    by_rule: dict[int, list[Alert]] = defaultdict(list)
    for alert in alerts:
        by_rule[alert.rule_id].append(alert)
    return list(by_rule.values())


def describe_alerts(alerts: Sequence[Alert], describe: Callable[[Alert], str], path: str) -> Subjects:
    """Describe alerts of one rule and broker, those farthest past the threshold first."""
    first = alerts[0]
    objects = [
        AlertedObject(
            alert=alert.pk,
            problem=get_problem_identity_for_alert(alert).key,
            kind=alert.kind,
            vhost=alert.vhost,
            name=alert.object,
            line=describe(alert),
            value=alert.value,
            fired_ms=alert.fired_ms,
            ended_ms=alert.ended_ms,
            ending=words.get_ending(alert),
            severity=alert.severity,
        )
        for alert in sorted(alerts, key=_get_alert_order)[:MOST_OBJECTS]
    ]
    is_alike = all(alert.missing == first.missing for alert in alerts)
    return Subjects(
        first.rule.name,
        first.broker.name,
        objects,
        len(alerts),
        get_highest_severity(alert.severity for alert in alerts),
        path,
        first.rule.note,
        headline=words.get_missing_title(first.rule, first.missing) if is_alike else "",
    )


def describe_problems(
    rows: Sequence[Recipient], describe: Callable[[Recipient], str], title: str, broker: str, path: str
) -> Subjects:
    """Describe problems that Warren detected without a rule."""
    objects = [
        AlertedObject(
            alert=-row.pk,
            problem=row.problem_key,
            kind=row.kind,
            vhost=row.vhost,
            name=broker if row.kind == Kind.BROKER else row.name,
            line=f"{_name_problem_object(broker, row)}: {describe(row)}",
            failure_group=row.failure_group_id,
            fired_ms=row.began_ms,
            ended_ms=row.ended_ms,
            severity=row.severity,
        )
        for row in rows[:MOST_OBJECTS]
    ]
    count, is_incident = len({row.problem_key for row in rows}), rows[0].group.startswith("incident:")
    severity = get_highest_severity(row.severity for row in rows)
    return Subjects(title, broker, objects, count, severity, path, is_incident=is_incident)


def _name_problem_object(broker: str, row: Recipient) -> str:
    name = words.describe_object(broker, row.kind, row.vhost, row.name)
    return f"{name}, group {row.failure_group_id}" if row.failure_group_id else name


def list_source_queues(rows: Sequence[Recipient]) -> set[tuple[str, str]]:
    return {(row.vhost, row.source_queue) for row in rows if row.source_queue}


def join_subjects(parts: Sequence[Subjects], rows: Sequence[Recipient]) -> Subjects:
    """Combine the detected problems and each rule's alerts among `rows`."""
    queues = list_source_queues(rows)
    has_symptoms = len(queues) < len(rows) and all(row.source_queue for row in rows)
    notes = [part.note for part in parts if part.note and part.note not in GENERIC_NOTES]
    return dataclasses.replace(
        parts[0],
        headline=parts[0].headline if len(parts) == 1 else "",
        objects=[one for part in parts for one in part.objects][:MOST_OBJECTS],
        count=sum(part.count for part in parts),
        severity=get_highest_severity(part.severity for part in parts),
        note="\n".join(dict.fromkeys(notes)) or parts[0].note,
        queues=queues if has_symptoms else (),
        source_queue=rows[0].source_queue if len(rows) == 1 and rows[0].failure_group_id else "",
    )


def build_message(
    kind: Notification.Kind, prefix: str, subjects: Subjects, more: Sequence[str], now_ms: int
) -> Message:
    """Return a message that lists the subjects, followed by the lines in `more`."""
    lines = list(dict.fromkeys(one.line for one in subjects.objects))
    place = _describe_place(subjects)
    at = formats.format_time_of_day(now_ms, dt.UTC, now_ms)
    return Message(
        status=kind.value,
        title=truncate_as_single_line(f"{prefix}: {subjects.headline or subjects.title} ({place})", 300),
        at_ms=now_ms,
        lines=(*truncate_lines(lines, subjects.count), *more, "", f"As of {at} UTC."),
        count=subjects.count,
        severity=subjects.severity,
        rule=subjects.title,
        broker=subjects.broker,
        note=subjects.note,
        link=subjects.path,
        objects=tuple(
            replace(one, severity="") if one.severity == subjects.severity else one for one in subjects.objects
        ),
    )


def _describe_place(subjects: Subjects) -> str:
    broker = formats.isolate_bidi_text(subjects.broker)
    if len(subjects.queues) > 1:
        return f"{len(subjects.queues):,} queues on {broker}"
    if subjects.queues:
        [(vhost, queue)] = subjects.queues
        return words.describe_object(subjects.broker, Kind.QUEUE, vhost, queue)
    # An incident is named after its cause, which comes first.
    first = subjects.objects[0]
    is_single = len({(one.vhost, one.name) for one in subjects.objects}) == 1
    if is_single or any(one.kind != first.kind for one in subjects.objects):
        return words.describe_object(subjects.broker, first.kind, first.vhost, subjects.source_queue or first.name)
    return f"{subjects.format_count(subjects.count)} on {broker}"


def truncate_lines(lines: Sequence[str], count: int) -> list[str]:
    more = count - MOST_LINES
    return [*lines[:MOST_LINES], *([f"and {more:,} more"] if more > 0 else [])]


def _get_alert_order(alert: Alert) -> float:
    """Sort the alerts of one rule by how far they are past its threshold, worst first."""
    sign = 1 if alert.rule.below is not None else -1
    value = alert.peak if alert.peak is not None else alert.value
    return float("inf") if value is None else sign * value
