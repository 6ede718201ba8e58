"""Runs detectors and stores their results. Safe to run in several processes at once."""

from collections.abc import Collection
from functools import partial

import msgspec
from django.db import transaction

from brokers.core.severity import RANKS
from brokers.detection.detector import Context, Detector, Result, Schedule
from brokers.detection.expectations.review import EXPECTATIONS_PART, admit_findings
from brokers.detection.registry import get_detectors
from brokers.findings.models import POLL_RECORD, TRACKING_RECORD, DetectorRecord, Occurrence
from brokers.findings.storage import Findings, cache_findings, create_revision, encode_findings, load_findings
from brokers.jobs.periodic.parts import run_part
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.registry.models import Broker

# A start this far in the future means that the clock was set back.
CLOCK_SKEW_MS = 300_000
# The most new findings that a detector that queries the broker can store.
MOST_STORED = 2_000


def load_records(broker_id: int, names: Collection[str]) -> dict[str, DetectorRecord]:
    """Return the records of the named detectors, creating any that are missing."""
    rows = DetectorRecord.objects.filter(broker_id=broker_id, detector__in=names).defer("findings")
    if len(rows) < len(names):
        wanted = sorted({POLL_RECORD, TRACKING_RECORD, *get_detectors(), *names})
        records = [DetectorRecord(broker_id=broker_id, detector=name) for name in wanted]
        DetectorRecord.objects.bulk_create(records, ignore_conflicts=True)
        rows = rows.all()
    return {record.detector: record for record in rows}


def run_detector(
    detector: Detector, record: DetectorRecord, broker: Broker, snapshot: LatestSnapshot, now_ms: int
) -> Result:
    """Run a detector and store its result. Nothing is written if the result is unchanged."""
    previous = load_findings(broker.pk, detector.name, record.revision)
    state = bytes(record.state) if record.state and record.began_ms <= now_ms + CLOCK_SKEW_MS else None
    result = detector.detect(Context(broker, snapshot, now_ms, previous, state))
    findings = _complete_findings(detector, result, previous)
    values: dict[str, object] = {
        "error": result.error,
        "failed": False,
        "state": state if result.state is None else msgspec.msgpack.encode(result.state),
    }
    if detector.schedule is Schedule.POLL:
        values["due_ms"] = now_ms + result.every_ms if result.every_ms else 0
    else:
        kept = _keep_most_severe(findings, previous)
        values["omitted"] = len(findings) - len(kept)
        findings = kept
    changes = {name: value for name, value in values.items() if getattr(record, name) != value}
    revision = record.revision
    if findings != previous:
        revision = create_revision()
        changes |= {"findings": encode_findings(findings), "revision": revision}
        admit = partial(admit_findings, broker, snapshot, findings, previous, now_ms)
        run_part(EXPECTATIONS_PART, broker.pk, admit, default=None)
    if record.first_checked_ms is None:
        changes["first_checked_ms"] = now_ms
    if changes and _store(record, changes, result, now_ms):
        cache_findings(broker.pk, detector.name, revision, findings)
    return result


def _complete_findings(detector: Detector, result: Result, previous: Findings) -> Findings:
    """Name the detector in each finding, and keep the previous findings of the vhosts that it couldn't read."""
    found = [
        one if one.detector == detector.name else msgspec.structs.replace(one, detector=detector.name)
        for one in result.findings
    ]
    if result.unread_vhosts:
        known = {one.get_identity(0) for one in found}
        found += [one for one in previous if one.vhost in result.unread_vhosts and one.get_identity(0) not in known]
    return tuple(found)


def _keep_most_severe(findings: Findings, previous: Findings) -> Findings:
    """Apply `MOST_STORED`. A previous finding is kept anyway, because it would otherwise count as resolved."""
    if len(findings) <= MOST_STORED:
        return findings
    ordered = sorted(findings, key=lambda one: RANKS[one.severity])
    known = {one.target for one in previous}
    return (*ordered[:MOST_STORED], *(one for one in ordered[MOST_STORED:] if one.target in known))


@transaction.atomic
def _store(record: DetectorRecord, changes: dict[str, object], result: Result, now_ms: int) -> bool:
    """Store the changes, unless another run has stored its own meanwhile."""
    row = DetectorRecord.objects.filter(pk=record.pk, revision=record.revision, began_ms__in=(record.began_ms, now_ms))
    if not row.update(began_ms=now_ms, **changes):
        return False
    for fault, ending in result.endings.items():
        Occurrence.objects.filter(key=fault.key, ended_ms=None).update(ending=ending)
    for fault, detail in result.final_details.items():
        Occurrence.objects.filter(key=fault.key, ended_ms=None).update(detail=detail)
    return True
