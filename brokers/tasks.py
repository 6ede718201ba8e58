"""The Celery tasks that join polling, detection, problem tracking and notifications."""

from functools import partial

from brokers.core import clock
from brokers.core.batch_delete import delete_in_batches
from brokers.core.clock import DAY_MS
from brokers.core.versions import check_caches_once
from brokers.detection.after_poll import detect_after_poll
from brokers.detection.background import list_due_records, run_due_detector
from brokers.detection.detector import Schedule
from brokers.detection.registry import get_detectors
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.jobs.periodic.parts import run_part
from brokers.jobs.periodic.runner import run_task
from brokers.notifications.schedule import TRACK
from brokers.notifications.tasks import create_and_deliver_notifications
from brokers.polling import tasks as polling
from brokers.polling.models import PollState
from brokers.polling.outcome import PollOutcome
from brokers.polling.state import UNREACHABLE_FAILURES
from brokers.problems.tracking import record_new_and_resolved_problems
from brokers.registry.models import Broker

KEEP_RESOLVED_MS = 30 * DAY_MS
_LIMITS_S = {Schedule.URGENT: 180, Schedule.ROUTINE: 900}
# The notifications of a finding that is this recent may still be unsent.
_NEW_MS = 90_000


def poll(broker_id: int, token: str) -> str:
    """Poll a broker, and then look for problems. Live pages have the poll's data by then."""
    with check_caches_once():
        outcome = polling.poll(broker_id, token)
    if outcome == PollOutcome.STORED:
        has_changed = detect_after_poll(broker_id, clock.now_ms(), may_rest=True)
    else:
        has_changed = PollState.objects.filter(broker_id=broker_id, failures=UNREACHABLE_FAILURES).exists()
    if has_changed:
        run_task(TRACK)
    return outcome


def track() -> None:
    """Check any poll that is still unchecked, record the start and end of problems, and notify about them."""
    for broker_id in Broker.objects.values_list("pk", flat=True):
        detect_after_poll(broker_id, clock.now_ms())
    create_and_deliver_notifications(record_new_and_resolved_problems(clock.now_ms()))


def check() -> None:
    """Run the routine detectors that are due, one at a time."""
    _run_due_detectors(Schedule.ROUTINE)


def check_urgent() -> None:
    """Run the urgent detectors that are due. If one is slow, the next call of this task runs the remaining ones."""
    _run_due_detectors(Schedule.URGENT)


def _run_due_detectors(schedule: Schedule) -> None:
    for record in list_due_records(schedule, clock.now_ms()):
        detector = get_detectors()[record.detector]
        run = partial(run_due_detector, detector, record, clock.now_ms())
        result = run_part(
            detector.label, record.broker_id, run, default=None, limit_s=_LIMITS_S[schedule], threads=1, lease=True
        )
        # Tracking may be resting.
        if result and any(map(_must_notify_now, result.findings)):
            create_and_deliver_notifications(record_new_and_resolved_problems(clock.now_ms()))


def _must_notify_now(finding: Finding) -> bool:
    return finding.delay_ms == 0 and clock.now_ms() - (finding.since_ms or 0) < _NEW_MS


def delete_resolved() -> int:
    """Delete the records of problems that were resolved long ago."""
    return delete_in_batches(
        Occurrence.objects.filter(broker__in=Broker.objects.all(), ended_ms__lt=clock.now_ms() - KEEP_RESOLVED_MS)
    )
