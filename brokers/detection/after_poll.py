"""Runs the detectors that read a broker's latest poll."""

from functools import partial
from operator import attrgetter

from brokers.core.versions import check_caches_once
from brokers.detection.detector import Detector, MissingInputError, Schedule
from brokers.detection.expectations.review import EXPECTATIONS_PART, review_expectations
from brokers.detection.registry import list_detectors
from brokers.detection.runner import load_records, run_detector
from brokers.findings.models import POLL_RECORD, DetectorRecord
from brokers.findings.storage import load_findings
from brokers.jobs.periodic.parts import record_skip, run_part
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker

DETECTION_PART = "Problem detection"
# Problem tracking checks the latest poll every 15 seconds, within a CPU budget. Polls take over if it pauses this long.
_REST_MS, _LARGE_REST_MS = 17_000, 60_000
_MANY_QUEUES = 2_000
_get_outline = attrgetter("name", "code", "severity")


@check_caches_once()
def detect_after_poll(broker_id: int, now_ms: int, *, may_rest: bool = False) -> bool:
    """Check a broker's latest poll, unless that is done. Return whether a problem began, ended or changed severity."""
    run = partial(_check_latest_poll, broker_id, now_ms, may_rest=may_rest)
    return run_part(DETECTION_PART, broker_id, run, default=False, threads=1)


def _check_latest_poll(broker_id: int, now_ms: int, *, may_rest: bool) -> bool:
    record = load_records(broker_id, [POLL_RECORD])[POLL_RECORD]
    is_resting = may_rest and record.began_ms <= now_ms < record.due_ms
    snapshot = None if is_resting else get_latest_snapshot(broker_id)
    row = DetectorRecord.objects.filter(pk=record.pk)
    if (
        snapshot is None
        or snapshot.at_ms == record.began_ms
        or not row.filter(began_ms=record.began_ms).update(began_ms=snapshot.at_ms)
    ):
        record_skip()
        return False
    broker = Broker.objects.select_related("poll_state").filter(pk=broker_id).first()
    has_changed = broker is not None and _run_due_detectors(broker, snapshot, now_ms)
    row.update(checked_ms=now_ms, due_ms=now_ms + _get_rest_ms(snapshot))
    return has_changed


def _get_rest_ms(snapshot: LatestSnapshot) -> int:
    if len(snapshot.table(Kind.QUEUE).slots) > _MANY_QUEUES:
        return _LARGE_REST_MS
    # A partition shows in polls that contradict each other, so none may be skipped while a node is down.
    nodes = snapshot.table(Kind.NODE)
    return 0 if any(nodes.get_value(int(slot), "running") == 0 for slot in nodes.slots) else _REST_MS


def _run_due_detectors(broker: Broker, snapshot: LatestSnapshot, now_ms: int) -> bool:
    detectors = list_detectors(Schedule.POLL)
    records = load_records(broker.pk, [detector.name for detector in detectors])
    has_changed = False
    for detector in detectors:
        record = records[detector.name]
        if not record.began_ms <= now_ms < record.due_ms:
            has_changed |= run_isolated(detector, record, broker, snapshot, now_ms)
    run_part(EXPECTATIONS_PART, broker.pk, partial(review_expectations, broker, snapshot, now_ms), default=None)
    return has_changed


def run_isolated(
    detector: Detector, record: DetectorRecord, broker: Broker, snapshot: LatestSnapshot, now_ms: int
) -> bool:
    """Run a detector, and return whether its problems changed. If it raises or hangs, its findings stay open."""

    def run() -> bool | None:
        previous = load_findings(broker.pk, detector.name, record.revision)
        try:
            result = run_detector(detector, record, broker, snapshot, now_ms)
        except MissingInputError:
            record_skip()
            return None
        return set(map(_get_outline, previous)) != set(map(_get_outline, result.findings))

    has_changed = run_part(detector.label, broker.pk, run, default=None)
    if has_changed is None and not record.failed:
        DetectorRecord.objects.filter(pk=record.pk).update(failed=True)
    return bool(has_changed)
