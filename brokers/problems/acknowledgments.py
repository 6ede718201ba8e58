"""Stores acknowledgments, extends them to the symptoms that join an incident, and ends them on further loss."""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import NamedTuple

from django.db import transaction

from brokers.alerts.models import OPEN, Alert
from brokers.core.severity import RANKS
from brokers.findings.models import INCIDENT_SCOPES, AcknowledgmentScope, Occurrence
from brokers.problems.problem import Problem, ProblemStatus
from brokers.problems.queue_incidents import RELATED_MS, is_aftermath, is_loss
from brokers.registry.slots import BATCH

# Loss is clearly worse at this multiple of what was acknowledged.
_WORSE_FACTOR = 2


@dataclass(frozen=True, slots=True)
class Acknowledgment:
    """When and by whom a problem was acknowledged."""

    at_ms: int
    by: str
    comment: str
    scope: AcknowledgmentScope = AcknowledgmentScope.INCIDENT


class _Loss(NamedTuple):
    """The columns of `Occurrence` that record how much loss was acknowledged."""

    acknowledged_level: float | None = None
    acknowledged_messages: int | None = None


@transaction.atomic
def store_acknowledgment(problems: Sequence[Problem], given: Acknowledgment, severity: str, now_ms: int) -> None:
    """Acknowledge recorded problems and their alerts, up to `severity`."""
    values = {"acknowledged_ms": given.at_ms, "acknowledged_by": given.by, "comment": given.comment}
    keys_by_loss: dict[_Loss, list[str]] = defaultdict(list)
    for problem in problems:
        keys_by_loss[_measure_loss(problem)].append(problem.fault.key)
    for loss, keys in keys_by_loss.items():
        for batch in _split_into_batches(keys):
            Occurrence.objects.filter(key__in=batch, ended_ms=None).update(
                **values,
                **loss._asdict(),
                acknowledged_severity=severity,
                acknowledged_scope=given.scope,
                confirmed_ms=now_ms,
                missing_ms=None,
            )
    alerts = [alert for problem in problems for alert in problem.notifying]
    for ids in _split_into_batches([alert.id for alert in alerts if RANKS[alert.severity] >= RANKS[severity]]):
        Alert.objects.filter(pk__in=ids, state__in=OPEN).update(**values)


@transaction.atomic
def remove_acknowledgment(problems: Sequence[Problem]) -> None:
    values = {"acknowledged_ms": None, "acknowledged_by": "", "comment": ""}
    for ids in _split_into_batches([problem.stored.id for problem in problems if problem.stored]):
        rows = Occurrence.objects.filter(pk__in=ids, ended_ms=None)
        rows.update(**values, **dict.fromkeys(_Loss._fields), acknowledged_severity="", acknowledged_scope="")
    for ids in _split_into_batches([alert.id for problem in problems for alert in problem.alerts]):
        Alert.objects.filter(pk__in=ids, state__in=OPEN).update(**values)


def stop_covering_other_symptoms(problems: Sequence[Problem]) -> None:
    """Limit each acknowledgment to its own problem."""
    for keys in _split_into_batches([problem.fault.key for problem in problems]):
        rows = Occurrence.objects.filter(key__in=keys, ended_ms=None, acknowledged_scope__in=INCIDENT_SCOPES)
        rows.update(acknowledged_scope=AcknowledgmentScope.PROBLEM)


def update_acknowledgments(problems: Sequence[Problem], now_ms: int) -> None:
    """Update one broker's recorded problems, in the database and in place. Call this before notifying."""
    acknowledged = [one for one in problems if one.status is ProblemStatus.ACKNOWLEDGED]
    if acknowledged:
        _reopen_on_further_loss([one for one in acknowledged if is_loss(one)])
        _cover_new_symptoms(problems, now_ms)


def _reopen_on_further_loss(problems: Sequence[Problem]) -> None:
    for problem, row in _load_records(problems):
        loss = _measure_loss(problem)
        if _is_worse(loss, row):
            remove_acknowledgment([problem])
            _set_in_place(problem, None)
        elif row.acknowledged_level is None and row.acknowledged_messages is None:
            # Only an alert was acknowledged, or the amount wasn't known yet.
            Occurrence.objects.filter(pk=row.pk).update(
                acknowledged_level=loss.acknowledged_level, acknowledged_messages=loss.acknowledged_messages
            )


def _measure_loss(problem: Problem) -> _Loss:
    if not is_loss(problem):
        return _Loss(acknowledged_messages=0)
    if finding := problem.finding:
        messages = finding.messages or None
        return _Loss(acknowledged_level=finding.level, acknowledged_messages=messages)
    return _Loss()


def _is_worse(loss: _Loss, row: Occurrence) -> bool:
    if row.acknowledged_messages == 0:
        return True
    if row.acknowledged_level is not None:
        return (loss.acknowledged_level or 0) > _WORSE_FACTOR * row.acknowledged_level
    if row.acknowledged_messages is not None:
        return (loss.acknowledged_messages or 0) > _WORSE_FACTOR * row.acknowledged_messages
    return False


def _cover_new_symptoms(problems: Sequence[Problem], now_ms: int) -> None:
    incidents: dict[str, list[Problem]] = defaultdict(list)
    for problem in problems:
        if problem.incident and problem.incident.queue:
            incidents[problem.incident.key].append(problem)
    for members in incidents.values():
        for problem in filter(_can_be_covered, members):
            if given := _find_covering_acknowledgment(problem, members, now_ms):
                store_acknowledgment([problem], given, problem.severity.value, now_ms)
                _set_in_place(problem, given)


def _can_be_covered(problem: Problem) -> bool:
    # An open problem that has an acknowledgment has become more severe, or its alert has fired again.
    has_reopened = problem.stored and problem.stored.acknowledged_severity
    # Acknowledging an event would close it unseen.
    is_event = problem.finding and problem.finding.is_event
    return problem.status is ProblemStatus.OPEN and not (has_reopened or is_event or is_loss(problem))


def _find_covering_acknowledgment(problem: Problem, members: Sequence[Problem], now_ms: int) -> Acknowledgment | None:
    acknowledged = [one for one in members if one.status is ProblemStatus.ACKNOWLEDGED]
    for member, row in _load_records(acknowledged):
        if row.acknowledged_ms is None or row.acknowledged_scope not in INCIDENT_SCOPES:
            continue
        if RANKS[row.acknowledged_severity] > RANKS[problem.severity]:
            continue
        if not is_aftermath(member) or now_ms - row.acknowledged_ms <= RELATED_MS:
            return Acknowledgment(row.acknowledged_ms, row.acknowledged_by, row.comment, AcknowledgmentScope.INHERITED)
    return None


def _load_records(problems: Sequence[Problem]) -> list[tuple[Problem, Occurrence]]:
    by_id = {problem.stored.id: problem for problem in problems if problem.stored}
    return [(by_id[pk], row) for pk, row in Occurrence.objects.in_bulk(by_id).items()]


def _set_in_place(problem: Problem, given: Acknowledgment | None) -> None:
    acknowledged_ms = given.at_ms if given else None
    problem.status = ProblemStatus.ACKNOWLEDGED if acknowledged_ms else ProblemStatus.OPEN
    changed = {alert.id: alert._replace(acknowledged_ms=acknowledged_ms) for alert in problem.notifying}
    problem.notifying = list(changed.values())
    problem.alerts = [changed.get(alert.id, alert) for alert in problem.alerts]
    problem.acknowledged_scope = given.scope if given else ""
    if problem.stored:
        problem.stored = problem.stored._replace(acknowledged_severity=problem.severity.value if given else "")


def _split_into_batches[T](items: Sequence[T]) -> Iterator[Sequence[T]]:
    return (items[first : first + BATCH] for first in range(0, len(items), BATCH))
