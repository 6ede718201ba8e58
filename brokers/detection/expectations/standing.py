"""Turns faults that could be by design, and already existed when their broker was added, into questions."""

from collections.abc import Iterable

from brokers.core.clock import MINUTE_MS
from brokers.core.severity import Severity
from brokers.detection.expectations.storage import (
    create_expectations,
    delete_expectations,
    update_expectations,
)
from brokers.findings.finding import Finding
from brokers.findings.models import Occurrence, Source
from brokers.findings.silences.cache import load_expectations
from brokers.findings.silences.matching import build_expectation, is_more_severe
from brokers.findings.silences.models import Origin, Silence
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.models import Broker, BrokerObject

# These four times count from the first poll. A new broker's queues are all listed within this time.
_FIRST_LISTING_MS = 30_000
# A standing fault leaves its first evidence within this time.
_FIRST_EVIDENCE_MS = 90_000
# Until then, a higher level is a better measurement, and not a change.
_SETTLING_MS = 115_000
# By then, the slowest detector has reported what it saw at the start.
_WARM_UP_MS = 30 * MINUTE_MS
# A queue's loss is reported at its first evidence. Its rate and severity are known this long after that.
_ROUGH_ESTIMATE_MS = 90_000
_NOTIFYING = (Severity.WARNING, Severity.CRITICAL)


def is_new_broker(snapshot: LatestSnapshot, now_ms: int) -> bool:
    """Return whether a broker may still be in its warm-up. This needs no query."""
    return all(now_ms - vhost.first_seen_ms <= _WARM_UP_MS for vhost in snapshot.table(Kind.VHOST).objects)


def ask_about_standing_conditions(broker: Broker, findings: Iterable[Finding], now_ms: int) -> None:
    candidates = [one for one in findings if not one.is_event and one.severity in _NOTIFYING]
    first_poll_ms = find_first_poll_ms(broker.pk) if candidates else None
    if first_poll_ms is None or not 0 <= now_ms - first_poll_ms <= _WARM_UP_MS:
        return
    is_settling = now_ms - first_poll_ms <= _SETTLING_MS
    # A rate needs two readings, and a large broker's counters are read rarely.
    reading_ms = broker.read_every_ms.get("queue.published", 0)
    latest_start_ms = first_poll_ms + max(_FIRST_EVIDENCE_MS, 1.5 * reading_ms)
    rows = load_expectations(broker.pk).rows
    standing = []
    for finding in candidates:
        if row := rows.get(finding.target):
            is_rough = finding.is_loss and finding.kind == "queue" and now_ms - row.created_ms <= _ROUGH_ESTIMATE_MS
            if row.origin == Origin.QUESTION and (is_settling or is_rough):
                _correct_question(row, finding)
        elif finding.follows_change or not finding.may_be_intended:
            continue
        elif is_settling or (finding.first_evidence_ms or finding.since_ms or now_ms) <= latest_start_ms:
            standing.append(finding)
    reported = _load_reported_keys(broker) if standing else set()
    new = [finding for finding in standing if finding.get_identity(broker.pk).key not in reported]
    create_expectations([build_expectation(broker.pk, finding, Origin.QUESTION, now_ms) for finding in new])


def find_first_poll_ms(broker_id: int) -> int | None:
    """Return when Warren first read the broker, which is later than its creation if it was unreachable or paused."""
    own = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.VHOST.value)
    return min(own.values_list("first_seen_ms", flat=True), default=None)


def find_first_listing_ms(broker_id: int) -> int:
    """Return when Warren had seen all queues that existed when the broker was added."""
    return (find_first_poll_ms(broker_id) or 0) + _FIRST_LISTING_MS


def _correct_question(row: Silence, finding: Finding) -> None:
    if not finding.may_be_intended:
        delete_expectations([row])
    elif is_more_severe(row, finding) or (finding.level or 0) > (row.level or 0):
        measured = build_expectation(row.broker_id or 0, finding, Origin.QUESTION, row.created_ms)
        update_expectations([row], {name: getattr(measured, name) for name in ("severity", "level", "unit", "up_to")})


def _load_reported_keys(broker: Broker) -> set[str]:
    """Return the problems that are already open. They stay problems."""
    reported = Occurrence.objects.filter(broker=broker, ended_ms=None, severity__in=_NOTIFYING)
    return set(reported.exclude(source=Source.ALERT).values_list("key", flat=True))
