"""Merges a fault's findings, alerts and stored occurrence into one problem."""

from collections.abc import Iterable, Mapping, Sequence

from brokers.core.severity import RANKS, Severity
from brokers.detection.registry import get_source
from brokers.findings.faults import ProblemIdentity
from brokers.findings.finding import Finding
from brokers.findings.models import SYSTEM, Source
from brokers.findings.silences.models import Silence
from brokers.findings.silences.periods import BrokerSilences
from brokers.problems.problem import AlertReport, Problem, ProblemStatus, StoredProblem
from brokers.registry.models import Broker


def merge_problems(
    broker: Broker,
    findings: Iterable[Finding],
    alerts: Iterable[tuple[ProblemIdentity, AlertReport]],
    stored: Mapping[ProblemIdentity, StoredProblem],
    silences: Sequence[Silence],
) -> list[Problem]:
    """Return a broker's problems, unsorted and without owners. Of several findings on a fault, the worst counts."""
    worst: dict[ProblemIdentity, Finding] = {}
    broker_id = broker.pk
    for finding in findings:
        fault = finding.get_identity(broker_id)
        other = worst.get(fault)
        if other is None or (RANKS[finding.severity], -finding.weight) < (RANKS[other.severity], -other.weight):
            worst[fault] = finding
    problems = {fault: Problem(fault, broker, finding) for fault, finding in worst.items()}
    for fault, alert in alerts:
        if fault not in problems:
            problems[fault] = Problem(fault, broker)
        problems[fault].alerts.append(alert)
    index = BrokerSilences(silences, broker) if silences else None
    for fault, problem in problems.items():
        occurrence = stored.get(fault)
        if occurrence and not is_recurrence(problem, occurrence):
            problem.stored = occurrence
        if index:
            problem.silences = index.find_silences_for_problem(fault, is_loss=problem.may_lose_messages)
        set_severity_and_status(problem)
    return list(problems.values())


def is_recurrence(problem: Problem, stored: StoredProblem) -> bool:
    """Return whether a problem is a later event than the recorded one, or a recommendation that has got worse."""
    finding = problem.finding
    if finding is None or (finding.since_ms or 0) <= stored.started_ms:
        return False
    has_reopened = finding.is_reopened and finding.severity is not Severity.NOTICE
    return finding.is_event or (has_reopened and not (problem.alerts or stored.needs_action))


def set_severity_and_status(problem: Problem) -> None:
    """Judge a problem by its finding, alerts, silences and record. Call this again if one of them changes."""
    finding = problem.finding
    problem.status = ProblemStatus.OPEN
    alerts, status = _determine_status_from_alerts(problem) if problem.alerts else ((), None)
    alert = min(alerts, key=_alert_sort_key) if alerts else None
    problem.notifying = alerts if status is ProblemStatus.OPEN else ()
    if finding and (
        alert is None or status is not ProblemStatus.OPEN or RANKS[finding.severity] < RANKS[alert.severity]
    ):
        problem.severity = finding.severity
        problem.title = finding.title
        problem.source = SYSTEM if finding.detector == SYSTEM else get_source(finding)
    elif alert and status:
        problem.severity = Severity(alert.severity)
        problem.title = alert.rule.name
        problem.source, problem.alert, problem.status = Source.ALERT, alert, status
    if finding and finding.is_expected and not problem.notifying:
        problem.status = ProblemStatus.EXPECTED
    elif whole := problem.find_silence(problem.severity):
        problem.status, problem.silence = ProblemStatus.SILENCED, whole
    elif problem.status is ProblemStatus.SILENCED and alert:
        problem.silence = problem.find_silence(alert.severity, alert.rule)
    elif problem.status is ProblemStatus.OPEN and _is_acknowledged(problem):
        problem.status = ProblemStatus.ACKNOWLEDGED
    _set_start_time(problem)


def _determine_status_from_alerts(problem: Problem) -> tuple[Sequence[AlertReport], ProblemStatus]:
    """Return the most urgent alerts and their status: open, or else suppressed, silenced or pending, in this order."""
    firing = [alert for alert in problem.alerts if not alert.is_pending]
    if not firing:
        return problem.alerts, ProblemStatus.PENDING
    silenced_rules = {silence.rule_id for silence in problem.silences}
    unsilenced = [alert for alert in firing if alert.rule.pk not in silenced_rules]
    if not unsilenced:
        return firing, ProblemStatus.SILENCED
    unexplained = [one for one in unsilenced if not one.cause or problem.is_acknowledged(one.severity, one)]
    return (unexplained, ProblemStatus.OPEN) if unexplained else (unsilenced, ProblemStatus.SUPPRESSED)


def _alert_sort_key(alert: AlertReport) -> tuple[int, int, int]:
    return RANKS[alert.severity], alert.began_ms, alert.id


def _is_acknowledged(problem: Problem) -> bool:
    return all(problem.is_acknowledged(problem.severity, alert) for alert in (None, *problem.notifying))


def _set_start_time(problem: Problem) -> None:
    if stored := problem.stored:
        problem.since_ms, problem.since_before = stored.started_ms, stored.started_before
    starts = [(alert.began_ms, False) for alert in problem.alerts]
    if (finding := problem.finding) and not stored and (since_ms := finding.onset_ms or finding.since_ms):
        starts.append((since_ms, finding.began_before))
    if starts and (problem.since_ms is None or min(starts)[0] < problem.since_ms):
        problem.since_ms, problem.since_before = min(starts)
