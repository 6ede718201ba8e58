"""Mutes alerts that repeatedly fire and then resolve by themselves.

An example is an alert on a backlog that a batch job clears every half hour. The alert is unmuted if it lasts much
longer than it usually does.
"""

import heapq
from collections import defaultdict
from dataclasses import dataclass

from brokers.alerts.causes import OF_A_QUEUE
from brokers.alerts.models import Alert, AlertPhase
from brokers.core.clock import DAY_MS
from brokers.core.severity import Severity
from brokers.metrics.series.metrics import Kind

# An alert is recurring after it has resolved by itself this many times within this period.
TIMES, WITHIN_MS = 3, 4 * DAY_MS
# It is notified once it lasts this many times its typical duration.
LONGER = 1.5


@dataclass(frozen=True, slots=True)
class RecurringAlertMute:
    """`times` is how often the alert has resolved by itself, and `until_ms` is when the mute ends."""

    times: int
    until_ms: int


def can_mute_as_recurring(kind: str, measure: str) -> bool:
    return kind == Kind.QUEUE and measure in OF_A_QUEUE


class RecurringAlertDetector:
    """Decides which alerts to mute as recurring, based on how long their earlier firings lasted."""

    def __init__(self, now_ms: int) -> None:
        self._now_ms = now_ms
        self._durations_ms: dict[tuple[int, int], dict[int, list[int]]] = {}

    def find_mute_for_alert(self, alert: Alert) -> RecurringAlertMute | None:
        """The alert's rule must already be loaded."""
        rule = alert.rule
        can_mute = rule.mute_recurring and can_mute_as_recurring(alert.kind, rule.measure)
        if not can_mute or alert.severity == Severity.CRITICAL:
            return None
        group = alert.rule_id, alert.broker_id
        if group not in self._durations_ms:
            self._durations_ms[group] = self._load_past_alert_durations(*group)
        durations = self._durations_ms[group].get(alert.slot, [])
        if len(durations) < TIMES:
            return None
        # The longest ones may have been real incidents.
        until_ms = alert.began_ms + round(LONGER * heapq.nlargest(TIMES, durations)[-1])
        return RecurringAlertMute(len(durations), until_ms) if self._now_ms < until_ms else None

    def _load_past_alert_durations(self, rule_id: int, broker_id: int) -> dict[int, list[int]]:
        ended = Alert.objects.filter(
            rule=rule_id,
            broker=broker_id,
            state=AlertPhase.ENDED,
            fired_ms__isnull=False,
            ended_by="",
            ended_ms__range=(self._now_ms - WITHIN_MS, self._now_ms),
        )
        durations: dict[int, list[int]] = defaultdict(list)
        for slot, began_ms, ended_ms in ended.values_list("slot", "began_ms", "ended_ms"):
            durations[slot].append((ended_ms or began_ms) - began_ms)
        return durations
