"""The periodic task that opens and resolves system problems."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from django.db import transaction

from brokers.core import clock
from brokers.core.clock import DAY_MS, MINUTE_MS
from brokers.findings.models import SystemProblem
from brokers.jobs.periodic.backup_results import WARREN_DATA
from brokers.jobs.periodic.models import BackupResult
from brokers.jobs.periodic.parts import run_part
from brokers.registry.models import Broker
from dashboard.problems.system.backups import iter_backup_faults
from dashboard.problems.system.channels import iter_channel_faults
from dashboard.problems.system.disk import iter_disk_faults, record_disk_sample
from dashboard.problems.system.fault import Fault
from dashboard.problems.system.notifications import notify_about_problem, notify_about_resolution
from dashboard.problems.system.stalls import iter_stall_faults
from dashboard.problems.system.task_health import iter_task_faults
from dashboard.problems.system.tokens import iter_token_faults

Kind = SystemProblem.Kind
Detector = Callable[[int], Iterable[Fault]]

# A fault that returns within this time continues its problem.
GRACE_MS = MINUTE_MS
_KEEP_RESOLVED_MS = 30 * DAY_MS
DETECTORS: dict[Kind, Detector] = {
    Kind.TASK: iter_task_faults,
    Kind.STALL: iter_stall_faults,
    Kind.CHANNEL: iter_channel_faults,
    Kind.BACKUP: iter_backup_faults,
    Kind.DISK: iter_disk_faults,
    Kind.TOKEN: iter_token_faults,
}


def check_system() -> None:
    """Update the system problems and queue their notifications. A failing detector leaves its problems open."""
    now_ms = clock.now_ms()
    run_part("Disk sampling", 0, partial(record_disk_sample, now_ms), default=None)
    for kind in DETECTORS:
        if kind != Kind.TASK:
            run_part(f"{kind.label} self-check", 0, partial(check_faults, kind, now_ms), default=None)
    # This isn't a part, because it is what reports failing parts.
    check_faults(Kind.TASK, now_ms)


def delete_old_records() -> None:
    SystemProblem.objects.filter(ended_ms__lt=clock.now_ms() - _KEEP_RESOLVED_MS).delete()
    BackupResult.objects.exclude(broker_id=WARREN_DATA).exclude(broker_id__in=Broker.objects.values("pk")).delete()


def check_faults(kind: Kind, now_ms: int) -> None:
    """Update the problems of one kind. Safe to run concurrently."""
    faults = {fault.subject: fault for fault in DETECTORS[kind](now_ms)}
    rows = SystemProblem.objects.filter(kind=kind, ended_ms=None)
    for subject in sorted({*faults, *rows.values_list("subject", flat=True)}):
        with transaction.atomic():
            if subject in faults:
                _record_fault(kind, faults[subject], now_ms)
            elif problem := rows.select_for_update().filter(subject=subject).first():
                _record_absence(problem, now_ms)


def select_active_problems(problems: Sequence[SystemProblem], now_ms: int) -> list[SystemProblem]:
    """Return the problems whose fault exists right now. If a detector fails, the last self-check decides."""
    subjects: dict[str, set[str]] = {}
    for kind in {Kind(problem.kind) for problem in problems}:
        stored = {one.subject for one in problems if one.kind == kind and one.missing_ms is None}
        subjects[kind] = run_part(f"{kind.label} self-check", 0, partial(_find_subjects, kind, now_ms), default=stored)
    return [problem for problem in problems if problem.subject in subjects[problem.kind]]


def _find_subjects(kind: Kind, now_ms: int) -> set[str]:
    return {fault.subject for fault in DETECTORS[kind](now_ms)}


def _record_fault(kind: Kind, fault: Fault, now_ms: int) -> None:
    start = {"started_ms": fault.started_ms or now_ms, "found_ms": now_ms, "pending": True}
    problem, _ = SystemProblem.objects.select_for_update().get_or_create(
        kind=kind, subject=fault.subject, ended_ms=None, defaults=start
    )
    for field in ("name", "severity", "title", "detail", "advice", "error"):
        setattr(problem, field, getattr(fault, field))
    problem.missing_ms = None
    problem.pending = problem.pending and abs(now_ms - problem.found_ms) < fault.delay_ms
    # Notifications are looked up from this time on, even if the clock was set back.
    problem.found_ms = min(problem.found_ms, now_ms)
    problem.save()
    if not problem.pending:
        notify_about_problem(problem, now_ms)


def _record_absence(problem: SystemProblem, now_ms: int) -> None:
    if problem.pending:
        problem.delete()
    elif problem.missing_ms is None:
        problem.missing_ms = now_ms
        problem.save()
    elif abs(now_ms - problem.missing_ms) >= GRACE_MS:
        problem.ended_ms = problem.missing_ms
        problem.save()
        notify_about_resolution(problem, now_ms)
