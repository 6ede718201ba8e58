"""The periodic task that finds Warren's own faults, and has them tracked and sent."""

from collections.abc import Callable, Iterable, Sequence
from functools import partial

from django.db import transaction
from django.db.models import Q
from msgspec.structs import replace

from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.core.severity import Severity
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.findings.system import SystemKind, select_system_problems
from brokers.jobs.periodic.backup_results import WARREN_DATA
from brokers.jobs.periodic.models import BackupResult
from brokers.jobs.periodic.parts import isolate_row, run_part
from brokers.problems.tracking import track_system_problems
from brokers.registry.models import Broker
from dashboard.problems.system.backups import iter_backup_faults
from dashboard.problems.system.channels import iter_channel_faults
from dashboard.problems.system.disk import iter_disk_faults, record_disk_sample
from dashboard.problems.system.notifications import notify_about_problem
from dashboard.problems.system.silences import iter_silence_faults
from dashboard.problems.system.stalls import iter_stall_faults
from dashboard.problems.system.task_health import SYSTEM_TRACKING_PART, iter_task_faults
from dashboard.problems.system.tokens import iter_token_faults

DETECTORS: dict[SystemKind, Callable[[int], Iterable[Finding]]] = {
    SystemKind.TASK: iter_task_faults,
    SystemKind.STALL: iter_stall_faults,
    SystemKind.CHANNEL: iter_channel_faults,
    SystemKind.BACKUP: iter_backup_faults,
    SystemKind.DISK: iter_disk_faults,
    SystemKind.SILENCE: iter_silence_faults,
    SystemKind.TOKEN: iter_token_faults,
}


def check_system() -> None:
    """Update the system problems and queue their notifications. A failing detector leaves its problems open."""
    now_ms = clock.now_ms()
    run_part("Disk sampling", 0, partial(record_disk_sample, now_ms), default=None)
    for kind in DETECTORS:
        if kind != SystemKind.TASK:
            run_part(f"{kind.label} self-check", 0, partial(check_faults, kind, now_ms), default=None)
    # This isn't a part, because it is what reports failing parts.
    check_faults(SystemKind.TASK, now_ms)


def delete_old_records() -> None:
    BackupResult.objects.exclude(broker_id=WARREN_DATA).exclude(broker_id__in=Broker.objects.values("pk")).delete()


def check_faults(kind: SystemKind, now_ms: int) -> None:
    """Update and send the problems of one kind. Safe to run concurrently."""
    findings = {finding.code: finding for finding in DETECTORS[kind](now_ms)}
    if kind is SystemKind.TASK:
        _report_tracker(findings.pop(SYSTEM_TRACKING_PART, None), now_ms)
    run_part(SYSTEM_TRACKING_PART, 0, partial(_track_and_notify, kind, findings.values(), now_ms), default=None)


def _track_and_notify(kind: SystemKind, findings: Iterable[Finding], now_ms: int) -> None:
    track_system_problems(kind, [_lower_if_new(finding, now_ms) for finding in findings], now_ms)
    # Warren may have stopped between a problem's end and its resolution.
    rows = select_system_problems().filter(Q(ended_ms=None) | Q(ended_ms__gte=now_ms - DAY_MS), kind=kind)
    for pk in rows.order_by("pk").values_list("pk", flat=True):
        with isolate_row(f"System problem {pk}"), transaction.atomic():
            notify_about_problem(Occurrence.objects.select_for_update().get(pk=pk), now_ms)


def _lower_if_new(finding: Finding, now_ms: int) -> Finding:
    """A fault is only a notice until the self-check has seen it for its delay."""
    seen = Occurrence.objects.filter(key=finding.get_identity(0).key, ended_ms=None)
    if not finding.delay_ms or seen.filter(Q(needs_action=True) | Q(started_ms__lte=now_ms - finding.delay_ms)):
        return finding
    return replace(finding, severity=Severity.NOTICE)


def _report_tracker(fault: Finding | None, now_ms: int) -> None:
    """Send or resolve the one problem that the tracker can't record."""
    problem = Occurrence(pk=0, kind=SystemKind.TASK, started_ms=now_ms - DAY_MS, ended_ms=now_ms)
    if fault:
        problem.ended_ms = None
        problem.started_ms = fault.since_ms or now_ms
        for name in ("label", "severity", "title", "detail", "advice", "error"):
            setattr(problem, name, getattr(fault, name))
    notify_about_problem(problem, now_ms)


def select_active_problems(problems: Sequence[Occurrence], now_ms: int) -> list[Occurrence]:
    """Return the problems whose fault exists right now. If a detector fails, the last self-check decides."""
    codes: dict[str, set[str]] = {}
    for kind in {SystemKind(problem.kind) for problem in problems}:
        stored = {one.code for one in problems if one.kind == kind and one.missing_ms is None}
        codes[kind] = run_part(f"{kind.label} self-check", 0, partial(_find_codes, kind, now_ms), default=stored)
    return [problem for problem in problems if problem.code in codes[problem.kind]]


def _find_codes(kind: SystemKind, now_ms: int) -> set[str]:
    return {finding.code for finding in DETECTORS[kind](now_ms)}
