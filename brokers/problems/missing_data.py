"""Reports that a broker's data is missing or old.

This is judged whenever problems are read, because a worker that has stopped or can't write stores no finding.
"""

import msgspec
from django.utils import timezone

from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.findings.codes import Code
from brokers.findings.finding import OUTAGE_DELAY_MS, Finding
from brokers.polling.state import Condition
from brokers.status.broker_facts import BrokerFacts

_UNREACHABLE = Finding(
    code=Code.UNREACHABLE,
    kind="broker",
    severity=Severity.CRITICAL,
    title="Broker unreachable",
    advice="Check that the broker is running and that Warren can reach its management URL.",
    delay_ms=OUTAGE_DELAY_MS,
    weight=100,
)
_NOT_STORED = Finding(
    code=Code.NOT_STORED,
    kind="broker",
    severity=Severity.CRITICAL,
    title="Warren’s disk is full",
    advice="Free up disk space for Warren’s database.",
    weight=100,
)
_LATE = Finding(code=Code.LATE, kind="broker", severity=Severity.UNKNOWN, title="Poll overdue", weight=100)
_NO_QUEUES = Finding(
    code=Code.QUEUES_UNREADABLE, kind="broker", severity=Severity.WARNING, title="Queue metrics unavailable", weight=70
)


def find_missing_data(facts: BrokerFacts) -> list[Finding]:
    """Return at most one finding. Its text comes from `facts`, so whoever may see those may read it."""
    if facts.condition is Condition.PAUSED or (facts.condition is Condition.NEW and not facts.failures):
        return []
    since_ms = facts.failing_since_ms or facts.at_ms
    # Notifications name their zone, which is UTC.
    zone = " UTC" if timezone.get_current_timezone_name() == "UTC" else ""
    last = formats.format_time_with_seconds(facts.at_ms)
    detail = f"The last data is from {last}{zone}." if facts.at_ms else "No data yet."
    if facts.condition is Condition.NEW:
        finding = msgspec.structs.replace(_UNREACHABLE, code=Code.NEVER_REACHED)
        detail = "Warren has never connected to this broker."
    elif facts.no_room:
        finding = _NOT_STORED
    elif facts.condition is Condition.UNREACHABLE:
        finding = _UNREACHABLE
    elif facts.condition is Condition.LATE:
        finding = msgspec.structs.replace(_LATE, title="No new data") if facts.outdated else _LATE
    elif facts.lacks_queues:
        finding = _NO_QUEUES
        detail = "Queue problems can't be detected."
        since_ms = None
    else:
        return []
    detail = f"{detail} {facts.describe_poll_failure()}".strip()
    return [msgspec.structs.replace(finding, detail=detail, since_ms=since_ms)]
