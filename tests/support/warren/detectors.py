"""Runs detectors the way a worker does."""

from dataclasses import replace

from brokers.core import clock
from brokers.detection import runner
from brokers.detection.after_poll import detect_after_poll
from brokers.detection.detector import Context, Detector, Result
from brokers.detection.registry import get_detectors
from brokers.findings.finding import Finding
from brokers.findings.models import POLL_RECORD, DetectorRecord
from brokers.metrics.series.latest_snapshot import LatestSnapshot, get_latest_snapshot
from brokers.registry.models import Broker


def build_context(broker: Broker, now_ms: int | None = None) -> Context:
    """Return the input of a detector's first run."""
    now_ms = now_ms or clock.now_ms()
    return Context(broker, get_latest_snapshot(broker.pk) or LatestSnapshot.without_metrics(broker.pk, now_ms), now_ms)


def run_detector(
    detector: Detector, broker: Broker, now_ms: int | None = None, snapshot: LatestSnapshot | None = None
) -> Result:
    """Run one detector, due or not, and store its findings and state. Its exceptions reach the test."""
    snapshot = snapshot or build_context(broker).snapshot
    record, _ = DetectorRecord.objects.get_or_create(broker=broker, detector=detector.name)
    return runner.run_detector(detector, record, broker, snapshot, now_ms or clock.now_ms())


def detect_problems(*brokers: Broker, now_ms: int | None = None) -> None:
    """Check the latest poll of these brokers, or of all brokers, even if it was checked before."""
    for broker in brokers or Broker.objects.all():
        DetectorRecord.objects.filter(broker=broker, detector=POLL_RECORD).update(began_ms=0)
        detect_after_poll(broker.pk, now_ms or clock.now_ms())


def store_findings(broker: Broker, detector: str, *findings: Finding, now_ms: int | None = None) -> None:
    """Replace the findings of the named detector."""
    run_detector(replace(get_detectors()[detector], detect=lambda _: Result(list(findings))), broker, now_ms)


def check_new_polls(now_ms: int | None = None) -> None:
    for broker in Broker.objects.all():
        detect_after_poll(broker.pk, now_ms or clock.now_ms())
