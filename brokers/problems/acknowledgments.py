"""Stores acknowledgments, extends them to the symptoms that join an incident, and ends them if there is news."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from django.db import transaction

from brokers.alerts.models import Alert
from brokers.core.severity import is_as_severe
from brokers.findings.models import INCIDENT_SCOPES, AcknowledgmentScope, Occurrence
from brokers.problems.problem import Problem, ProblemStatus
from brokers.problems.queue_incidents import RELATED_MS, is_aftermath, is_loss
from brokers.problems.records import link_alerts, open_records, reload_records, update_records

# Loss is clearly worse at this multiple of what was acknowledged.
_WORSE_FACTOR = 2
UNACKNOWLEDGED: dict[str, object] = {
    **dict.fromkeys(("acknowledged_ms", "acknowledged_level", "acknowledged_messages")),
    **dict.fromkeys(("acknowledged_by", "comment", "acknowledged_severity", "acknowledged_scope"), ""),
}


@dataclass(frozen=True, slots=True)
class Acknowledgment:
    at_ms: int
    by: str
    comment: str
    scope: AcknowledgmentScope = AcknowledgmentScope.INCIDENT

    def to_columns(self, severity: str) -> dict[str, object]:
        return {
            "acknowledged_ms": self.at_ms,
            "acknowledged_by": self.by,
            "comment": self.comment,
            "acknowledged_severity": severity,
            "acknowledged_scope": self.scope,
        }


class _Loss(NamedTuple):
    """The columns of `Occurrence` that record how much loss was acknowledged."""

    acknowledged_level: float | None = None
    acknowledged_messages: int | None = None


@transaction.atomic
def store_acknowledgment(problems: Sequence[Problem], given: Acknowledgment, severity: str, now_ms: int) -> None:
    """Acknowledge problems with their alerts, up to `severity`. A user may be faster than the tracker."""
    open_records([problem for problem in problems if problem.stored is None], now_ms, after_gap=True)
    by_loss: dict[_Loss, list[Problem]] = defaultdict(list)
    for problem in problems:
        by_loss[_measure_loss(problem)].append(problem)
    for loss, similar in by_loss.items():
        _update(similar, **given.to_columns(severity), **loss._asdict())
    link_alerts(problems)


def remove_acknowledgment(problems: Sequence[Problem]) -> None:
    _update(problems, **UNACKNOWLEDGED)


def stop_covering_other_symptoms(problems: Sequence[Problem]) -> None:
    """Limit each acknowledgment to its own problem."""
    covering = [one for one in problems if one.stored and one.stored.acknowledged_scope in INCIDENT_SCOPES]
    _update(covering, acknowledged_scope=AcknowledgmentScope.PROBLEM)


def _update(problems: Sequence[Problem], **values: object) -> None:
    update_records((problem.stored.id for problem in problems if problem.stored), **values)
    reload_records(problems)


def admit_alerts(problems: Sequence[Problem], now_ms: int, *, after_gap: bool) -> None:
    """Link new alerts to their problems. An acknowledgment covers them, unless they are news to whoever gave it."""
    joined = []
    for problem in problems:
        stored = problem.stored
        new = [one for one in problem.alerts if stored and one.occurrence_id != stored.id and not one.is_pending]
        if stored is None or not new:
            continue
        joined.append(problem)
        if stored.acknowledged_ms is None:
            _keep_acknowledgment(problem, [one.occurrence_id for one in new if one.occurrence_id], now_ms)
            continue
        if any(one.occurrence_id == stored.id for one in problem.alerts):
            continue  # What was acknowledged has lasted throughout.
        ended = Alert.objects.filter(occurrence=stored.id, rule__in=[one.rule for one in new], ended_ms__isnull=False)
        # While tracking was stopped, the acknowledged problem may have been resolved.
        if after_gap or ended.exists():
            remove_acknowledgment([problem])
    link_alerts(joined)


def _keep_acknowledgment(problem: Problem, former_ids: Sequence[int], now_ms: int) -> None:
    """An alert moves to another problem if its rule gets another metric."""
    former = Occurrence.objects.filter(pk__in=former_ids).exclude(acknowledged_ms=None).first() if former_ids else None
    if former and former.acknowledged_ms:
        given = Acknowledgment(former.acknowledged_ms, former.acknowledged_by, former.comment)
        store_acknowledgment([problem], given, former.acknowledged_severity, now_ms)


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
        elif row.acknowledged_level is None and row.acknowledged_messages is None:
            # Only an alert had reported the loss, or the amount wasn't known yet.
            update_records([row.pk], **loss._asdict())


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


def _can_be_covered(problem: Problem) -> bool:
    # An open problem that has an acknowledgment has become more severe.
    has_reopened = problem.stored and problem.stored.acknowledged_severity
    # Acknowledging an event would close it unseen.
    is_event = problem.finding and problem.finding.is_event
    return problem.status is ProblemStatus.OPEN and not (has_reopened or is_event or is_loss(problem))


def _find_covering_acknowledgment(problem: Problem, members: Sequence[Problem], now_ms: int) -> Acknowledgment | None:
    acknowledged = [one for one in members if one.status is ProblemStatus.ACKNOWLEDGED]
    for member, row in _load_records(acknowledged):
        if row.acknowledged_ms is None or row.acknowledged_scope not in INCIDENT_SCOPES:
            continue
        if not is_as_severe(row.acknowledged_severity, problem.severity):
            continue
        if not is_aftermath(member) or now_ms - row.acknowledged_ms <= RELATED_MS:
            return Acknowledgment(row.acknowledged_ms, row.acknowledged_by, row.comment, AcknowledgmentScope.INHERITED)
    return None


def _load_records(problems: Sequence[Problem]) -> list[tuple[Problem, Occurrence]]:
    by_id = {problem.stored.id: problem for problem in problems if problem.stored}
    return [(by_id[pk], row) for pk, row in Occurrence.objects.in_bulk(by_id).items()]
