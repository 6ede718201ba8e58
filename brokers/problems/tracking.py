"""Records when problems start and end. Safe to run concurrently."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from functools import cached_property, partial
from itertools import islice
from typing import NamedTuple

from brokers.core.severity import RANKS, Severity
from brokers.core.text.wording import format_quantity
from brokers.detection.runner import load_records
from brokers.findings.codes import Code
from brokers.findings.current import get_current_findings
from brokers.findings.expected.matching import describe_ending
from brokers.findings.faults import BACKLOG, ProblemIdentity
from brokers.findings.models import TRACKING_RECORD, DetectorRecord, Occurrence, Source
from brokers.jobs.periodic.parts import run_part
from brokers.problems.acknowledgments import update_acknowledgments
from brokers.problems.broker_problems import BrokerProblems, list_all_problems
from brokers.problems.endings import explain_endings
from brokers.problems.merge import is_recurrence
from brokers.problems.problem import Problem, ProblemStatus
from brokers.problems.substitutes import ALARMS, PUBLISHERS_BLOCKED
from brokers.registry.slots import BATCH
from brokers.status.loss_evidence import ClusterHistory

HISTORY_PART = "Problem history"
ACKNOWLEDGMENTS_PART = "Acknowledgments"
# A fault that returns within this time continues its occurrence, and keeps its start and acknowledgment.
GRACE_MS = 60_000
# After a longer pause in tracking, the start of a new problem is unknown.
_GAP_MS = 600_000
# These sources follow the metrics. Their problems can flicker, and their text changes too often to store.
_MEASURED = frozenset({Source.HEALTH, Source.ALERT})


class _Row(NamedTuple):
    """The columns of an open occurrence that tracking compares."""

    pk: int
    source: str
    severity: str
    title: str
    detail: str
    is_event: bool
    ending: str
    is_marked: bool
    started_ms: int
    missing_ms: int | None
    acknowledged_ms: int | None


def track_problems(now_ms: int) -> list[BrokerProblems]:
    """Record which problems have started or ended, and return the open ones."""
    brokers = list_all_problems(now_ms)
    for listed in brokers:
        record_broker_problems(listed, now_ms)
    return brokers


def record_broker_problems(listed: BrokerProblems, now_ms: int) -> None:
    """Notifications don't need the records, so a failure here doesn't reach the caller."""
    run_part(HISTORY_PART, listed.facts.id, _Tracker(listed, now_ms).record, default=None)
    active = [problem for problem in listed.problems if problem.active]
    run_part(ACKNOWLEDGMENTS_PART, listed.facts.id, partial(update_acknowledgments, active, now_ms), default=None)


class _Tracker:
    """Compares a broker's problems with its open occurrences. Equal changes share one statement."""

    def __init__(self, listed: BrokerProblems, now_ms: int) -> None:
        self._listed = listed
        self._broker_id = listed.facts.id
        self._now_ms = now_ms
        self._changes: dict[tuple[tuple[str, object], ...], list[int]] = defaultdict(list)
        self._ended: dict[int, list[int]] = defaultdict(list)

    def record(self) -> None:
        tracked = load_records(self._broker_id, [TRACKING_RECORD])[TRACKING_RECORD]
        unstored = _select_recorded_problems(self._listed.problems)
        rows = Occurrence.objects.filter(broker_id=self._broker_id, ended_ms=None)
        for values in rows.values_list("kind", "vhost", "name", "code", *_Row._fields):
            fault = ProblemIdentity(self._broker_id, *values[:4])
            row = _Row._make(values[4:])
            problem = unstored.get(fault)
            if problem is None:
                self._track_missing(fault, row)
            elif ending := _get_expected_ending(problem, row):
                self._change(row, ended_ms=self._now_ms, ending=ending)
            elif is_recurrence(problem, row.started_ms):
                self._change(row, ended_ms=self._now_ms, ending="It happened again, which is a new problem.")
            else:
                self._track_open(unstored.pop(fault), row)
        for changes, ids in self._changes.items():
            update_problem_records(ids, **dict(changes))
        for ended_ms, ids in self._ended.items():
            self._end(ids, ended_ms)
        if new := [one for one in unstored.values() if one.status is not ProblemStatus.EXPECTED]:
            self._create(new, tracked.checked_ms or 0)
        if self._listed.is_complete:
            DetectorRecord.objects.filter(pk=tracked.pk).update(checked_ms=self._now_ms)

    def _change(self, row: _Row, **values: object) -> None:
        self._changes[tuple(values.items())].append(row.pk)

    def _track_open(self, problem: Problem, row: _Row) -> None:
        if row.missing_ms is not None:
            self._change(row, missing_ms=None, ending="", is_marked=False)
        if row.acknowledged_ms is not None:
            self._change(row, confirmed_ms=self._now_ms)
        verdict = problem.finding.verdict if problem.finding else None
        if verdict and not verdict.is_question and not row.is_marked:
            # An alert keeps the problem open, but the detected fault's notification ends.
            self._change(row, ending=verdict.note, is_marked=True)
        elif problem.finding and not verdict and row.is_marked:
            # The mark was undone, or the fault has exceeded it.
            self._change(row, ending="", is_marked=False)
        if (total := _describe_total(problem)) not in {"", row.detail}:
            self._change(row, detail=total)
        text = _get_stored_text(problem)
        shown = (problem.severity, problem.title, text.get("detail"))
        has_new_text = text and shown != (row.severity, row.title, row.detail)
        if has_new_text or RANKS[problem.severity] < RANKS[row.severity]:
            self._change(row, severity=problem.severity.value, title=problem.title, source=problem.source, **text)

    def _track_missing(self, fault: ProblemIdentity, row: _Row) -> None:
        if row.is_event or row.source not in _MEASURED:
            if fault not in self._detected:
                self._ended[self._now_ms].append(row.pk)
                if row.is_event and not row.ending:
                    self._change(row, ending="Nobody acknowledged it.")
        elif not self._listed.is_complete:
            return
        elif row.missing_ms is None:
            self._change(row, missing_ms=self._now_ms)
        # In a failover, RabbitMQ can report a consumer that has long been gone.
        elif abs(self._now_ms - row.missing_ms) >= GRACE_MS and not (fault.code == BACKLOG and self._is_failover):
            self._ended[row.missing_ms].append(row.pk)

    @cached_property
    def _is_failover(self) -> bool:
        snapshot = self._listed.facts.snapshot
        return snapshot is not None and snapshot.at_ms < ClusterHistory(snapshot).settled_ms

    @cached_property
    def _detected(self) -> set[ProblemIdentity]:
        """Includes what the list lacks: accepted risks, and findings that were stored after it was loaded."""
        return {finding.get_identity(self._broker_id) for finding in get_current_findings(self._broker_id).findings}

    def _end(self, ids: Sequence[int], ended_ms: int) -> None:
        current = _select_recorded_problems(self._listed.problems).values()
        for ending, own in explain_endings(self._broker_id, ids, current, ended_ms).items():
            update_problem_records(own, ending=ending)
        update_problem_records(ids, ended_ms=ended_ms)

    def _create(self, problems: Iterable[Problem], tracked_ms: int) -> None:
        after_gap = self._now_ms - tracked_ms > _GAP_MS
        records = DetectorRecord.objects.filter(broker_id=self._broker_id, first_checked_ms__gt=tracked_ms)
        first_runs = set(records.values_list("detector", flat=True))
        new = []
        for problem in problems:
            is_first_run = problem.finding is not None and problem.finding.detector in first_runs
            # A problem that was loaded with its occurrence has just been ended by another process.
            if problem.stored is None:
                new.append(build_problem_record(problem, self._now_ms, after_gap=after_gap or is_first_run))
        Occurrence.objects.bulk_create(new, ignore_conflicts=True, batch_size=BATCH)


def _select_recorded_problems(problems: Iterable[Problem]) -> dict[ProblemIdentity, Problem]:
    selected = {}
    for problem in problems:
        if problem.finding or any(not alert.is_pending for alert in problem.alerts):
            selected[problem.fault] = problem
        if problem.finding and problem.finding.code in ALARMS:
            # Users who can't see nodes get this problem instead of the alarm.
            fault = PUBLISHERS_BLOCKED.get_identity(problem.broker.pk)
            selected[fault] = Problem(fault, problem.broker, severity=Severity.CRITICAL, title=PUBLISHERS_BLOCKED.title)
    return selected


def _get_expected_ending(problem: Problem, row: _Row) -> str:
    """Return why an occurrence ends although its fault continues, or ""."""
    verdict = problem.finding.verdict if problem.finding else None
    if verdict is None or problem.notifying or (verdict.is_question and row.severity == Severity.NOTICE):
        return ""
    return describe_ending(verdict)


def _describe_total(problem: Problem) -> str:
    """Return the count that a resolved problem's page shows. It has two digits, so that it is rarely rewritten."""
    finding = problem.finding
    if not (finding and finding.messages and finding.code in {Code.FAILING, Code.DEAD_LETTERS_GROW}):
        return ""
    count = round(finding.messages, 2 - len(str(finding.messages)))
    return f"About {format_quantity(count, 'message')} failed." if finding.severity is not Severity.NOTICE else ""


def _get_stored_text(problem: Problem) -> dict[str, object]:
    finding = problem.finding
    if finding is None or (problem.source in _MEASURED and not finding.is_event):
        return {}
    return {name: getattr(finding, name) for name in ("detail", "advice", "links", "queues", "caused_by", "is_event")}


def build_problem_record(problem: Problem, now_ms: int, *, after_gap: bool) -> Occurrence:
    """Return an unsaved database record for a problem.

    Set `after_gap` if monitoring has just resumed after an interruption. The record then notes that the problem may
    have started before it was detected.
    """
    return Occurrence.from_identity(
        problem.fault,
        source=problem.source,
        severity=problem.severity.value,
        title=problem.title,
        started_ms=problem.since_ms or now_ms,
        started_before=after_gap and problem.since_ms is None,
        **_get_stored_text(problem),
    )


def update_problem_records(ids: Sequence[int], **values: object) -> None:
    """Update the given problem records with `values`, skipping problems that are already resolved.

    The update runs in batches, because SQLite limits the number of parameters in a query.
    """
    remaining = iter(ids)
    while batch := list(islice(remaining, BATCH)):
        Occurrence.objects.filter(pk__in=batch, ended_ms=None).update(**values)
