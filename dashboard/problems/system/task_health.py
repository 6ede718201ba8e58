"""The health of periodic tasks and their parts, summarized over all brokers."""

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from brokers.alerts.evaluation.evaluate import EVALUATION, RULE_PART
from brokers.alerts.models import Channel, Rule
from brokers.core.clock import HOUR_MS, MINUTE_MS
from brokers.core.severity import Severity
from brokers.detection.analysis.failure_text import format_names
from brokers.findings.finding import Finding
from brokers.findings.system import SystemKind
from brokers.jobs.periodic.models import TaskStatus
from brokers.jobs.periodic.status import list_task_statuses
from brokers.metrics.derived_columns import FAILURES_PART, LAG_PART, STATES_PART
from brokers.notifications.compose import ROUTING_PART
from brokers.notifications.delivery import CHANNEL_PART, FORMATTING_PART
from brokers.notifications.schedule import DELIVER, TRACK
from brokers.problems.broker_problems import ESSENTIAL_PARTS
from brokers.registry.models import Broker
from dashboard import schedule

# Each rule is a separate part, but one fault in twenty rules must not page twenty times.
RULES = "Alert rule evaluation"
# The self-check reports a failure of this part without the tracker.
SYSTEM_TRACKING_PART = "System problem tracking"
# Without any one of these, an alert reaches nobody.
_ESSENTIAL = frozenset(
    {
        *(task.label for task in (schedule.DISPATCH, schedule.POLL, TRACK, schedule.NOTIFY, DELIVER)),
        schedule.OUTAGE_ALERTS.label,
        LAG_PART,
        STATES_PART,
        FAILURES_PART,
        EVALUATION,
        RULES,
        ROUTING_PART,
        SYSTEM_TRACKING_PART,
        *ESSENTIAL_PARTS,
    }
)
# How long a task that always has work may go without a run. Cleanups are hourly, and a check of many brokers is slow.
_OVERDUE_MS = {
    **{task.label: 3 * HOUR_MS for task in schedule.TASKS if task.interval_s and not task.has_due_check},
    TRACK.label: 10 * MINUTE_MS,
    schedule.SELF_CHECK.label: 10 * MINUTE_MS,
}
_CHANNEL_PARTS = (CHANNEL_PART.format(""), FORMATTING_PART.format(""))


@dataclass(frozen=True, slots=True)
class TaskHealth:
    name: str
    succeeded_ms: int | None
    failed_ms: int | None
    error: str
    # Set only if the task keeps failing.
    failing_since_ms: int | None
    failing_brokers: tuple[str, ...]
    fails_everywhere: bool
    # The task has stopped running, without an error.
    is_overdue: bool

    @property
    def is_failing(self) -> bool:
        return self.failing_since_ms is not None

    @property
    def has_last_run_failed(self) -> bool:
        return (self.failed_ms or 0) > (self.succeeded_ms or 0)

    @property
    def is_essential(self) -> bool:
        return self.name in _ESSENTIAL or self.name.startswith(CHANNEL_PART.format(""))


def list_task_health(now_ms: int) -> list[TaskHealth]:
    """Return every declared task, and every part that has failed, with the failing ones first."""
    by_name: dict[str, list[TaskStatus]] = {task.label: [] for task in schedule.TASKS}
    for status in list_task_statuses(now_ms):
        name = RULES if status.name.startswith(RULE_PART) else status.name
        by_name.setdefault(name, []).append(status)
    brokers = Broker.objects.only("name", "paused").in_bulk()
    tasks = [_summarize(name, statuses, brokers, now_ms) for name, statuses in by_name.items()]
    return sorted(tasks, key=lambda task: (not task.is_failing, not task.is_essential, task.name))


def iter_task_faults(now_ms: int) -> Iterator[Finding]:
    for task in list_task_health(now_ms):
        if not task.is_failing:
            continue
        place = f" on {format_names(task.failing_brokers)}" if task.failing_brokers else ""
        effect = " Notifications may not be sent." if task.is_essential else ""
        yield Finding(
            kind=SystemKind.TASK,
            code=task.name,
            label=task.name,
            title=f"{task.name} is failing",
            detail=f"This background task keeps failing{place}.{effect}",
            advice="Warren keeps retrying. See its log for the full error.",
            error=task.error,
            severity=Severity.CRITICAL if task.is_essential else Severity.WARNING,
            since_ms=task.failing_since_ms,
        )


def _summarize(name: str, statuses: Sequence[TaskStatus], brokers: Mapping[int, Broker], now_ms: int) -> TaskHealth:
    failing = [status for status in statuses if status.keeps_failing(now_ms)]
    failing_ids = {status.broker_id for status in failing}
    active_ids = {pk for pk, broker in brokers.items() if not broker.paused}
    # A success on another broker must not hide a failure.
    shown = failing or statuses
    last_failure = max(shown, key=lambda status: status.failed_ms or 0, default=TaskStatus())
    ran_ms = max((at_ms for one in statuses for at_ms in (one.succeeded_ms, one.failed_ms) if at_ms), default=now_ms)
    task = TaskHealth(
        name=name,
        succeeded_ms=max((status.succeeded_ms for status in shown if status.succeeded_ms), default=None),
        failed_ms=last_failure.failed_ms,
        error=last_failure.error,
        failing_since_ms=min((status.failing_since_ms for status in failing if status.failing_since_ms), default=None),
        failing_brokers=tuple(sorted(brokers[pk].name for pk in failing_ids if pk in brokers)),
        fails_everywhere=0 in failing_ids or (bool(active_ids) and active_ids <= failing_ids),
        is_overdue=name in _OVERDUE_MS and not failing and now_ms - ran_ms > _OVERDUE_MS[name],
    )
    if failing and name.startswith(_CHANNEL_PARTS):
        return _name_failing_channel(task)
    return _name_failing_rules(task, failing) if name == RULES and failing else task


def _name_failing_rules(task: TaskHealth, failing: Sequence[TaskStatus]) -> TaskHealth:
    parts = {status.name for status in failing}
    rules = list(Rule.objects.filter(enabled=True).order_by("name").values_list("pk", "name"))
    names = [name for pk, name in rules if f"{RULE_PART} {pk}" in parts]
    if not names:
        return replace(task, failing_since_ms=None)  # The rules were disabled or deleted.
    error = f"Rules: {format_names(names)}. {task.error}"
    return replace(task, error=error, fails_everywhere=task.fails_everywhere and len(names) == len(rules))


def _name_failing_channel(task: TaskHealth) -> TaskHealth:
    channel = Channel.objects.filter(pk=int(task.name.rpartition(" ")[2]), enabled=True).first()
    if channel is None:
        return replace(task, failing_since_ms=None)
    return replace(task, error=f"Channel: {channel.name}. {task.error}", fails_everywhere=False)
