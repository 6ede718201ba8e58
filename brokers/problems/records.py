"""Writes the records of problems, for the tracker and for acknowledgments."""

from collections.abc import Iterable, Sequence
from itertools import batched

from brokers.alerts.models import Alert
from brokers.detection.registry import get_source
from brokers.findings.models import Occurrence
from brokers.problems.merge import set_severity_and_status
from brokers.problems.problem import MEASURED, Problem
from brokers.problems.sources import load_stored_problems
from brokers.registry.slots import BATCH

_TEXT = ("detail", "advice", "links", "queues", "caused_by", "is_event", "label", "error")


def open_records(problems: Sequence[Problem], now_ms: int, *, after_gap: bool) -> None:
    """Record problems, unless another process just has. `after_gap` means that they may be older than they seem."""
    rows = [
        Occurrence(
            key=problem.fault.key,
            **problem.fault._asdict() | {"broker_id": problem.fault.broker_id or None},
            **describe_worst_symptom(problem, now_ms),
            needs_action=problem.belongs_in_history,
            started_ms=problem.since_ms or now_ms,
            started_before=problem.since_before or (after_gap and problem.since_ms is None),
            symptom=problem.finding.title if problem.finding else "",
            detected_ms=now_ms,
        )
        for problem in problems
    ]
    Occurrence.objects.bulk_create(rows, ignore_conflicts=True, batch_size=BATCH)
    reload_records(problems)


def describe_worst_symptom(problem: Problem, now_ms: int) -> dict[str, object]:
    """Return the columns that history shows. The text of a measured problem changes too often to store."""
    finding = problem.finding
    columns = {"source": problem.source, "severity": problem.severity.value, "title": problem.title}
    if finding and problem.is_named_by_finding:
        columns |= {"source": get_source(finding), "title": finding.title}
    has_text = finding and (finding.is_event or columns["source"] not in MEASURED)
    text = {name: getattr(finding, name) for name in _TEXT if has_text}
    return {**columns, **text, "since_ms": problem.title_since_ms or now_ms}


def update_records(ids: Iterable[int], **values: object) -> None:
    """Update the records that are still open."""
    for batch in batched(ids, BATCH, strict=False):
        Occurrence.objects.filter(pk__in=batch, ended_ms=None).update(**values)


def reload_records(problems: Sequence[Problem]) -> None:
    """Bring problems up to date after their records have changed."""
    records = load_stored_problems([problem.fault for problem in problems])
    for problem in problems:
        problem.stored = records.get(problem.fault)
        set_severity_and_status(problem)


def link_alerts(problems: Sequence[Problem]) -> None:
    """Link each alert that has fired to its problem's record. If a user has acknowledged it earlier, link it then."""
    linked = []
    for problem in problems:
        with_pending = problem.finding is None and all(alert.is_pending for alert in problem.alerts)
        for index, alert in enumerate(problem.alerts):
            if problem.stored and alert.occurrence_id != problem.stored.id and (with_pending or not alert.is_pending):
                problem.alerts[index] = alert._replace(occurrence_id=problem.stored.id)
                linked.append(Alert(pk=alert.id, occurrence_id=problem.stored.id))
        set_severity_and_status(problem)
    Alert.objects.bulk_update(linked, ["occurrence"], batch_size=BATCH)
