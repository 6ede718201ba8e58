"""Carries over what Warren 1.0 or 1.1 had found, so that an upgrade neither resolves nor repeats a problem."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from django.db.models import Q

from brokers.core.severity import Severity
from brokers.findings.codes import Code
from brokers.findings.faults import BACKLOG, FAILURE_PREFIX, SCANS_STOPPED
from brokers.findings.finding import Finding
from brokers.findings.models import TRACKING_RECORD, Check, DetectorRecord, Occurrence, Source
from brokers.findings.storage import create_revision, encode_findings

_AFTER_CHANGE = Q(code__endswith="_after_change")
_HEALTH_CODES = {
    "consumers": [BACKLOG],
    "disk": ["disk"],
    "failing": [Code.FAILING, Code.REDELIVERY_LOOP, Code.EXPIRING],
    "flow_probe": [Code.PROBE_FAILED],
    "discards": [Code.LOSING_MESSAGES],
    "management_url": [Code.ADDRESS_UNREACHABLE],
    "memory": ["memory"],
    "node_down": [Code.NODE_DOWN],
    "node_limits": [Code.FILE_DESCRIPTORS, Code.PROCESSES],
    "partition": [Code.PARTITION],
    "queue_down": [Code.QUEUE_DOWN],
    "stuck_consumers": [Code.STUCK_CONSUMER],
}
# The problems of those releases, by the detector that reports them now. A new detector needs no entry.
_PROBLEMS = {
    **{name: Q(source=Source.HEALTH, code__in=codes) for name, codes in _HEALTH_CODES.items()},
    "advice": Q(source=Source.ADVICE),
    "failure_groups": Q(code__startswith=FAILURE_PREFIX),
    "limits": Q(code__in=["connection_leak", "channel_leak"]),
    "narrowing": Q(source=Source.PERMISSIONS) & _AFTER_CHANGE,
    "permissions": Q(source=Source.PERMISSIONS) & ~_AFTER_CHANGE,
    "stopped_scans": Q(code=SCANS_STOPPED),
    "timeouts": Q(code="consumer_timeout"),
    "unroutable": Q(code="unroutable"),
}


def build_first_records(broker_id: int, names: Iterable[str]) -> Iterator[DetectorRecord]:
    """Yield an unsaved record for each name, with the open problems and the state that an older release left."""
    checks = {check.source: check for check in Check.objects.filter(broker_id=broker_id)}
    occurrences = Occurrence.objects.filter(broker_id=broker_id, ended_ms=None, missing_ms=None)
    has_problems = occurrences.exists()
    for name in names:
        record = DetectorRecord(broker_id=broker_id, detector=name)
        if check := checks.get("health" if name == TRACKING_RECORD else name):
            record.state = check.state
            record.checked_ms = check.checked_ms
            record.first_checked_ms = check.checked_ms
        if has_problems and name in _PROBLEMS:
            record.findings = encode_findings(tuple(_convert(row, name) for row in occurrences.filter(_PROBLEMS[name])))
            record.revision = create_revision()
        yield record


def _convert(row: Occurrence, detector: str) -> Finding:
    return Finding(
        code=row.code,
        kind=row.kind,
        vhost=row.vhost,
        name=row.name,
        severity=Severity(row.severity),
        title=row.title,
        detail=row.detail,
        advice=row.advice,
        links=tuple((label, url) for label, url in row.links),
        since_ms=row.started_ms,
        queues=tuple((vhost, name) for vhost, name in row.queues),
        source_queue=row.queues[0][1] if row.queues and row.problem_identity.is_failure_group else "",
        caused_by=row.caused_by,
        detector=detector,
    )
