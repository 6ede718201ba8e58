"""Opens, changes and ends all problems: detected ones, those of rules, and Warren's own. Safe to run concurrently."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property, partial
from typing import NamedTuple

from django.db.models import QuerySet
from msgspec.structs import replace

from brokers.alerts.models import AlertPhase
from brokers.core.severity import RANKS, Severity
from brokers.core.text.wording import format_quantity
from brokers.detection.runner import load_records
from brokers.findings.codes import Code
from brokers.findings.current import get_current_findings
from brokers.findings.faults import BACKLOG, ProblemIdentity
from brokers.findings.finding import Finding
from brokers.findings.models import SYSTEM, TRACKING_RECORD, DetectorRecord, Occurrence, Source
from brokers.jobs.periodic.parts import isolate_row, run_part
from brokers.problems.acknowledgments import UNACKNOWLEDGED, admit_alerts, update_acknowledgments
from brokers.problems.broker_problems import BrokerProblems, list_all_problems
from brokers.problems.endings import STOPPAGES, explain_endings
from brokers.problems.merge import is_recurrence, set_severity_and_status
from brokers.problems.problem import AlertReport, Problem, ProblemStatus, StoredProblem
from brokers.problems.records import describe_worst_symptom, open_records, reload_records, update_records
from brokers.problems.substitutes import ALARMS, PUBLISHERS_BLOCKED
from brokers.registry.models import Broker
from brokers.status.loss_evidence import ClusterHistory

HISTORY_PART = "Problem history"
ACKNOWLEDGMENTS_PART = "Acknowledgments"
# A fault that returns within this time continues its occurrence, and keeps its start and acknowledgment.
GRACE_MS = 60_000
# After a longer pause in tracking, the start of a new problem is unknown.
_GAP_MS = 600_000
# After a longer pause, a problem that is still recorded as open may have ended and begun again.
_UNSEEN_MS = 300_000


class _Text(NamedTuple):
    """The columns of an open occurrence that only the tracker compares."""

    detail: str
    error: str
    ending: str
    is_marked: bool


def track_problems(now_ms: int) -> list[BrokerProblems]:
    """Record which problems have started or ended, and return the open ones."""
    brokers = list_all_problems(now_ms)
    for listed in brokers:
        record_broker_problems(listed, now_ms)
    return brokers


def record_broker_problems(listed: BrokerProblems, now_ms: int) -> None:
    """Notifications don't need the records, so a failure here doesn't reach the caller."""
    run_part(HISTORY_PART, listed.facts.id, partial(_record, listed, now_ms), default=None)
    active = [problem for problem in listed.problems if problem.active]
    run_part(ACKNOWLEDGMENTS_PART, listed.facts.id, partial(update_acknowledgments, active, now_ms), default=None)


def _record(listed: BrokerProblems, now_ms: int) -> None:
    broker_id = listed.facts.id
    last = load_records(broker_id, [TRACKING_RECORD])[TRACKING_RECORD]
    problems = _select_recorded_problems(listed.problems)
    rows = Occurrence.objects.filter(broker_id=broker_id)
    new = Tracker(problems, now_ms, listed).update(rows)
    # A detector's first run finds what was there before.
    started = DetectorRecord.objects.filter(broker_id=broker_id, first_checked_ms__gt=last.checked_ms or 0)
    first_runs = set(started.values_list("detector", flat=True)) if new else set()
    is_late = now_ms - (last.checked_ms or 0) > _GAP_MS
    by_gap = defaultdict(list)
    for problem in new:
        by_gap[is_late or bool(problem.finding and problem.finding.detector in first_runs)].append(problem)
    for after_gap, similar in by_gap.items():
        open_records(similar, now_ms, after_gap=after_gap)
    admit_alerts(problems, now_ms, after_gap=0 < last.began_ms < now_ms - _UNSEEN_MS)
    checked_ms = now_ms if listed.is_complete else last.checked_ms
    DetectorRecord.objects.filter(pk=last.pk).update(began_ms=now_ms, checked_ms=checked_ms)


def track_system_problems(kind: str, findings: Iterable[Finding], now_ms: int) -> None:
    """Record the complete result of a self-check."""
    problems = [build_system_problem(finding) for finding in findings]
    new = Tracker(problems, now_ms).update(Occurrence.objects.filter(broker=None, kind=kind))
    open_records(new, now_ms, after_gap=False)


def build_system_problem(finding: Finding) -> Problem:
    problem = Problem(finding.get_identity(0), Broker(name="Warren"), replace(finding, detector=SYSTEM))
    set_severity_and_status(problem)
    return problem


class Tracker:
    """Compares problems with their open records. Equal changes share one statement."""

    def __init__(self, problems: Sequence[Problem], now_ms: int, listed: BrokerProblems | None = None) -> None:
        """`listed` is None for system problems."""
        self._problems = problems
        self._now_ms = now_ms
        self._listed = listed
        self._unrecorded = {problem.fault: problem for problem in problems}
        self._changes: dict[tuple[tuple[str, object], ...], list[int]] = defaultdict(list)
        self._changed: list[Problem] = []
        self._ended: dict[int, list[int]] = defaultdict(list)

    def update(self, records: QuerySet[Occurrence]) -> list[Problem]:
        """Change and end the open records, and return the problems that need a new one."""
        fields = [name for name in StoredProblem._fields if name != "queues"]
        rows = records.filter(ended_ms=None).values_list(*ProblemIdentity._fields, *_Text._fields, *fields)
        for broker_id, *values in rows:
            with isolate_row(f"Problem {values[8]}"):
                fault = ProblemIdentity(broker_id or 0, *values[:4])
                self._track(fault, StoredProblem(*values[8:]), _Text(*values[4:8]))
        for changes, ids in self._changes.items():
            update_records(ids, **dict(changes))
        reload_records(self._changed)
        for ended_ms, ids in self._ended.items():
            endings = explain_endings(self._listed.facts.id, ids, self._problems, ended_ms) if self._listed else {}
            for ending, own in endings.items():
                update_records(own, ending=ending)
            update_records(ids, ended_ms=ended_ms)
        # A problem that was loaded with its record has just been ended by another process.
        return [one for one in self._unrecorded.values() if not one.stored and one.status is not ProblemStatus.EXPECTED]

    def _track(self, fault: ProblemIdentity, row: StoredProblem, text: _Text) -> None:
        problem = self._unrecorded.get(fault)
        if problem is None:
            self._track_missing(fault, row, text)
        elif _is_question_again(problem, row):
            self._ended[self._now_ms].append(row.id)
            if row.source != Source.ALERT:
                self._change(row, ending="It is back at its level from when the broker was added.")
        elif is_recurrence(problem, row):
            self._change(row, ended_ms=self._now_ms, ending="It happened again, which is a new problem.")
        else:
            del self._unrecorded[fault]
            problem.stored = row
            if changes := self._compare_state(problem, row, text) | self._compare_symptom(problem, row, text):
                self._change(row, **changes)
                self._changed.append(problem)

    def _change(self, row: StoredProblem, **values: object) -> None:
        self._changes[tuple(values.items())].append(row.id)

    def _compare_state(self, problem: Problem, row: StoredProblem, text: _Text) -> dict[str, object]:
        changes: dict[str, object] = {}
        finding = problem.finding
        if finding or any(_is_recorded(alert) and alert.state != AlertPhase.RECOVERING for alert in problem.alerts):
            if row.missing_ms is not None:
                changes |= {"missing_ms": None, "ending": "", "is_marked": False}
        elif row.missing_ms is None and self._has_checked(row):
            # The problem stays open while its alerts recover, but this is when it will have ended.
            changes["missing_ms"] = self._now_ms
        verdict = finding.verdict if finding else None
        if verdict and not verdict.is_question and not text.is_marked:
            # The problem stays open, but the detected fault's notification ends. If it gets worse, that is news.
            changes |= {"ending": verdict.note, "is_marked": True} | ({} if problem.notifying else UNACKNOWLEDGED)
        elif finding and not verdict and text.is_marked:
            # The mark was undone, or the fault has exceeded it.
            changes |= {"ending": "", "is_marked": False, "detected_ms": self._now_ms}
        if not row.needs_action and problem.belongs_in_history:
            changes["needs_action"] = True
        return changes

    def _compare_symptom(self, problem: Problem, row: StoredProblem, text: _Text) -> dict[str, object]:
        changes: dict[str, object] = {}
        symptom = problem.finding.title if problem.finding else ""
        if symptom != row.symptom and (symptom or (problem.alerts and self._has_checked(row))):
            changes |= {"symptom": symptom, "detected_ms": self._now_ms}
        if (total := _describe_total(problem)) not in {"", text.detail}:
            changes["detail"] = total
        worst = describe_worst_symptom(problem, self._now_ms)
        shown = (problem.severity, worst["title"], worst.get("detail"), worst.get("error"))
        has_new_text = "detail" in worst and shown != (row.severity, row.title, text.detail, text.error)
        # At the same severity, a stoppage says more than another symptom, and any symptom more than a threshold.
        says_more = problem.failed_health_check in STOPPAGES or row.source == Source.ALERT
        is_renamed = "symptom" in changes and says_more and worst["source"] != Source.ALERT
        if has_new_text or RANKS[problem.severity] < RANKS[row.severity] + is_renamed:
            changes |= worst
        return changes

    def _track_missing(self, fault: ProblemIdentity, row: StoredProblem, text: _Text) -> None:
        if not self._has_checked(row):
            return
        if text.is_marked and not row.is_event:
            self._change(row, ending="", is_marked=False)
        if row.is_measured or (row.source == SYSTEM and row.needs_action):
            if row.missing_ms is None:
                self._change(row, missing_ms=self._now_ms)
            # In a failover, RabbitMQ can report a consumer that has long been gone.
            elif abs(self._now_ms - row.missing_ms) >= GRACE_MS and not (fault.code == BACKLOG and self._is_failover):
                self._ended[row.missing_ms].append(row.id)
        elif fault not in self._detected:
            self._ended[self._now_ms].append(row.id)
            if row.is_event and not text.ending:
                self._change(row, ending="Nobody acknowledged it.")

    def _has_checked(self, row: StoredProblem) -> bool:
        return self._listed is None or self._listed.has_checked(row)

    @cached_property
    def _is_failover(self) -> bool:
        snapshot = self._listed.facts.snapshot if self._listed else None
        return snapshot is not None and snapshot.at_ms < ClusterHistory(snapshot).settled_ms

    @cached_property
    def _detected(self) -> set[ProblemIdentity]:
        """Includes the findings that were stored after the list was loaded."""
        if self._listed is None:
            return set()
        broker_id = self._listed.facts.id
        return {finding.get_identity(broker_id) for finding in get_current_findings(broker_id).findings}


def _select_recorded_problems(problems: Iterable[Problem]) -> list[Problem]:
    selected = {}
    for problem in problems:
        if problem.finding or any(map(_is_recorded, problem.alerts)):
            selected[problem.fault] = problem
        if problem.finding and problem.finding.code in ALARMS:
            # Users who can't see nodes get this problem instead of the alarm.
            blocked = Problem(PUBLISHERS_BLOCKED.get_identity(problem.broker.pk), problem.broker, PUBLISHERS_BLOCKED)
            set_severity_and_status(blocked)
            selected[blocked.fault] = blocked
    return list(selected.values())


def _is_recorded(alert: AlertReport) -> bool:
    """A pending alert has a record only if it was acknowledged."""
    return bool(alert.occurrence_id) or not alert.is_pending


def _is_question_again(problem: Problem, row: StoredProblem) -> bool:
    """Return whether only the fault that the broker was added with is left, which is a recommendation."""
    is_question = problem.finding is not None and problem.finding.is_question
    return is_question and not problem.notifying and row.severity != Severity.NOTICE


def _describe_total(problem: Problem) -> str:
    """Return the count that a resolved problem's page shows. It has two digits, so that it is rarely rewritten."""
    finding = problem.finding
    if not (finding and finding.messages and finding.code in {Code.FAILING, Code.DEAD_LETTERS_GROW}):
        return ""
    count = round(finding.messages, 2 - len(str(finding.messages)))
    return f"About {format_quantity(count, 'message')} failed." if finding.severity is not Severity.NOTICE else ""
