"""The Celery tasks that join polling, detection, problem tracking and notifications."""

from collections.abc import Sequence
from functools import partial

from django.db.models import Q

from brokers.alerts.evaluation.evaluate import EVALUATION, evaluate_rules
from brokers.core import clock
from brokers.core.batch_delete import KEEPS_MS, delete_in_batches
from brokers.core.clock import DAY_MS
from brokers.core.versions import check_caches_once
from brokers.detection.after_poll import detect_after_poll
from brokers.detection.background import list_due_records, run_due_detector
from brokers.detection.detector import Schedule
from brokers.detection.registry import get_detectors
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence
from brokers.jobs.periodic.parts import run_part
from brokers.jobs.periodic.runner import charge_cpu_time, is_resting, run_task
from brokers.notifications.compose import create_due_notifications
from brokers.notifications.schedule import DELIVER, TRACK
from brokers.polling.models import PollState
from brokers.polling.outcome import PollOutcome
from brokers.polling.poll import Poll
from brokers.polling.snapshot.labels import get_label_cache
from brokers.polling.state import UNREACHABLE_FAILURES
from brokers.problems.broker_problems import BrokerProblems
from brokers.problems.tracking import track_problems
from brokers.registry.models import Broker

KEEP_RECOMMENDATIONS_MS = 30 * DAY_MS
_LIMITS_S = {Schedule.URGENT: 180, Schedule.ROUTINE: 900}
# The notifications of a finding that is this recent may still be unsent.
_NEW_MS = 90_000


def poll(broker_id: int, token: str) -> str:
    """Take a claimed broker from its metrics to its notifications. Live pages have the data once it is stored."""
    attempt = Poll(broker_id, token)
    with check_caches_once():
        with attempt.record_errors():
            responses = attempt.fetch()
            attempt.store(responses)
        is_stored = attempt.outcome is PollOutcome.STORED
        if is_stored:
            # If the last evaluation is still running, the next one catches up on this snapshot.
            evaluate = partial(evaluate_rules, broker_id, get_label_cache(broker_id).directory)
            run_part(EVALUATION, broker_id, evaluate, default=0, threads=1)
    if is_stored:
        has_news = detect_after_poll(broker_id, clock.now_ms(), may_rest=True)
    else:
        has_news = PollState.objects.filter(broker_id=broker_id, failures=UNREACHABLE_FAILURES).exists()
    if has_news and not is_resting(TRACK):
        with charge_cpu_time(TRACK):
            track_all = partial(track_problems, clock.now_ms())
            problems = run_part(TRACK.label, 0, track_all, default=(), threads=TRACK.threads)
            notify(problems)
    return attempt.outcome


def track() -> None:
    """Run a poll's last three steps for all brokers, because a poll skips them while they rest."""
    for broker_id in Broker.objects.values_list("pk", flat=True):
        detect_after_poll(broker_id, clock.now_ms())
    track_and_notify()


def track_and_notify() -> None:
    """Run a poll's last two steps. Beat starts this as soon as an alert fires or a notification is due."""
    problems = track_problems(clock.now_ms())
    notify(problems)


def notify(problems: Sequence[BrokerProblems]) -> None:
    if create_due_notifications(problems, clock.now_ms()):
        run_task(DELIVER)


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
            track_and_notify()


def _must_notify_now(finding: Finding) -> bool:
    return finding.delay_ms == 0 and clock.now_ms() - (finding.since_ms or 0) < _NEW_MS


def delete_resolved() -> int:
    """Delete the records of problems and recommendations that ended long ago."""
    now_ms = clock.now_ms()
    rows = Occurrence.objects.filter(Q(broker=None) | Q(broker__in=Broker.objects.all()))
    recommendations = Occurrence.objects.filter(needs_action=False, ended_ms__lt=now_ms - KEEP_RECOMMENDATIONS_MS)
    return delete_in_batches(recommendations) + delete_in_batches(rows.filter(ended_ms__lt=now_ms - KEEPS_MS))
