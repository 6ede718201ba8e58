"""Schedules the detectors that query a broker."""

from brokers.core import clock
from brokers.detection.detector import Detector, Result, Schedule
from brokers.detection.registry import list_detectors
from brokers.detection.runner import CLOCK_SKEW_MS, load_records, run_detector
from brokers.findings.models import DetectorRecord
from brokers.jobs.periodic.parts import record_skip
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker

# A routine detector runs this often. A slow one rests longer, aiming at 1% of the time, but never beyond the limit.
EVERY_MS = 300_000
LONGEST_REST_MS = 900_000
_REST_FACTOR = 100
# After a change through Warren, it runs early, aiming at 5% of the time.
_EARLY_MS = 10_000
_LONGEST_EARLY_REST_MS = 120_000
_EARLY_REST_FACTOR = 20
# Detectors start every 15 seconds, so an urgent one runs every 30 or 60 seconds, however long it takes.
URGENT_EVERY_MS = 23_000
EVERY_MINUTE_MS = 53_000


def list_due_records(schedule: Schedule, now_ms: int) -> list[DetectorRecord]:
    """Return the records of the due detectors, most overdue first. Brokers that aren't responding are skipped."""
    names = [detector.name for detector in list_detectors(schedule)]
    due = []
    for broker in Broker.objects.filter(paused=False, poll_state__failures=0, poll_state__last_ok_ms__gt=0):
        for record in load_records(broker.pk, names).values():
            record.broker = broker
            if _is_due(record, now_ms) or (schedule is Schedule.ROUTINE and _is_due_early(record, now_ms)):
                due.append(record)
    return sorted(due, key=lambda record: record.due_ms)


def run_due_detector(detector: Detector, record: DetectorRecord, now_ms: int) -> Result | None:
    """Run a detector and schedule its next run. Do nothing if it has run since `record` was loaded."""
    is_urgent = detector.schedule is Schedule.URGENT
    every_ms = URGENT_EVERY_MS if is_urgent else EVERY_MS
    row = DetectorRecord.objects.filter(pk=record.pk)
    unclaimed = row.filter(began_ms=record.began_ms, took_ms=record.took_ms)
    snapshot = get_latest_snapshot(record.broker_id)
    # What a detector remembers is dated in the future if the clock was set back.
    reset = {"state": None} if record.began_ms > now_ms + CLOCK_SKEW_MS else {}
    if snapshot is None or not unclaimed.update(began_ms=now_ms, due_ms=now_ms + every_ms, took_ms=None, **reset):
        record_skip()
        return None
    began = clock.monotonic()
    outcome: dict[str, object] = {"checked_ms": now_ms}
    result = None
    try:
        result = run_detector(detector, record, record.broker, snapshot, now_ms)
        every_ms = result.every_ms or every_ms
    except BrokerError as error:
        outcome = {"error": f"{error.detail} {error.remedy}".strip()}
    except DecryptionError as error:
        outcome = {"error": str(error)}
    took_ms = round((clock.monotonic() - began) * 1000)
    rest_ms = 0 if is_urgent else min(took_ms * _REST_FACTOR, LONGEST_REST_MS)
    row.filter(began_ms=now_ms).update(took_ms=took_ms, due_ms=now_ms + max(every_ms, rest_ms), **outcome)
    return result


def _is_due(record: DetectorRecord, now_ms: int) -> bool:
    return min(record.due_ms, record.began_ms + LONGEST_REST_MS) <= now_ms or record.began_ms > now_ms + CLOCK_SKEW_MS


def _is_due_early(record: DetectorRecord, now_ms: int) -> bool:
    if record.took_ms is None or record.changed_ms < record.began_ms:
        return False
    return now_ms - record.began_ms >= max(_EARLY_MS, min(record.took_ms * _EARLY_REST_FACTOR, _LONGEST_EARLY_REST_MS))
