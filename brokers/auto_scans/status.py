"""Reports whether queues are scanned automatically, without querying a broker."""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final, Literal

from brokers.auto_scans.models import AutoScanQueue
from brokers.registry.models import Broker


@dataclass(frozen=True, slots=True)
class AutoScanStatus:
    """A queue is `disabled` if no rule covers it, and `blocked` if there is a `reason` not to scan it."""

    state: Literal["enabled", "disabled", "blocked"]
    reason: str = ""
    remedy: str = ""


_PAUSED: Final = AutoScanStatus("blocked", "Polling is paused for this broker.", "Resume polling.")


def get_auto_scan_status(broker: Broker, vhost: str, queue: str) -> AutoScanStatus:
    """Return a dead-letter queue's status, in at most two queries."""
    if not any(rule.matches(vhost, queue) for rule in broker.auto_scan_rules.all()):
        return AutoScanStatus("disabled")
    row = broker.auto_scan_queues.filter(vhost=vhost, queue=queue).first()
    return describe_covered_queue(row or AutoScanQueue(broker=broker))


def describe_covered_queue(row: AutoScanQueue) -> AutoScanStatus:
    if row.broker.paused:
        return _PAUSED
    return AutoScanStatus("blocked" if row.reason else "enabled", row.reason, row.remedy)
