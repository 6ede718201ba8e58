"""Reacts to scans and to the results of replays."""

from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial

from brokers.core import clock
from brokers.detection.after_poll import run_isolated
from brokers.detection.detectors.failure_groups import DETECTOR, find_failure_groups
from brokers.detection.failures.detection import update_collected_group_states, update_group_states
from brokers.detection.failures.replays import apply_latest_replay_result, apply_replay_result
from brokers.detection.runner import load_records
from brokers.jobs.models import Job
from brokers.messages.followed.collected import is_collected
from brokers.messages.index.signals import Arrival
from brokers.messages.models import Scan
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.problems.broker_problems import load_broker_problems
from brokers.problems.tracking import record_broker_problems
from brokers.registry.models import Broker


def on_queue_scanned(*, scan: Scan, **_: object) -> None:
    update_group_states(scan)
    apply_latest_replay_result(scan)
    sync_failure_problems(scan.broker_id, scan)


def on_failures_collected(*, scan: Scan, failures: Mapping[int, Sequence[Arrival]], **_: object) -> None:
    update_collected_group_states(scan, failures)


def on_archive_scanned(*, scan: Scan, **_: object) -> None:
    if is_collected(scan.broker_id, scan.vhost, scan.queue):
        sync_failure_problems(scan.broker_id, scan)


def on_replay_checked(*, job_id: int, **_: object) -> None:
    job = Job.objects.filter(pk=job_id).first()
    if job and job.broker_id and apply_replay_result(job):
        sync_failure_problems(job.broker_id)


def sync_failure_problems(broker_id: int, scan: Scan | None = None) -> None:
    """Open and end the problems of a broker's failure groups, without waiting for a poll."""
    now_ms = clock.now_ms()
    broker = Broker.objects.select_related("poll_state").get(pk=broker_id)
    detector = replace(DETECTOR, detect=partial(find_failure_groups, scan=scan))
    # The detector reads no metrics, and a scan's worker may have none loaded.
    no_metrics = LatestSnapshot.without_metrics(broker_id, now_ms)
    before = load_records(broker_id, [detector.name])[detector.name]
    run_isolated(detector, before, broker, no_metrics, now_ms)
    after = load_records(broker_id, [detector.name])[detector.name]
    was_overtaken = after.began_ms not in {before.began_ms, now_ms}
    if was_overtaken:
        run_isolated(detector, after, broker, no_metrics, now_ms)
    if was_overtaken or after.revision != before.revision:
        record_broker_problems(load_broker_problems(broker, now_ms), now_ms)
