"""Decides whether a symptom of a failing queue is news to a channel that was already notified about the queue."""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from functools import cached_property

from brokers.alerts.models import Hold, Recipient
from brokers.core.severity import RANKS
from brokers.findings.models import Occurrence
from brokers.notifications.routing.recipients import Entry
from brokers.problems.endings import STOPPAGES
from brokers.problems.problem import ProblemStatus
from brokers.problems.queue_incidents import RELATED_MS

# Reports of loss that begin this soon after a notification about loss describe the same loss.
_SAME_LOSS_MS = 300_000


class NotifiedQueues:
    """What each channel knows about each queue. `failed` holds the IDs of undeliverable notifications."""

    def __init__(self, broker_id: int, rows: Iterable[Recipient], failed: Collection[int]) -> None:
        self._broker_id = broker_id
        self._failed = failed
        self._rows: dict[tuple[int, str, str], list[Recipient]] = defaultdict(list)
        for row in rows:
            if row.source_queue and row.closed_ms is None:
                self._rows[row.channel_id, row.vhost, row.source_queue].append(row)

    def find_group(self, row: Recipient) -> str:
        """Return the group of the row's incident, or "" if the channel hasn't been notified about the incident."""
        # A failure group stays open for days, and may have nothing to do with today's problem.
        related = (one for one in self._list_notified(row) if not one.failure_group_id or _is_recent(one, row))
        return next((one.group for one in related), "")

    def find_covering_row(self, entry: Entry) -> Recipient | None:
        """Return a notified row that makes a notification about the entry redundant."""
        return next((other for other in self._list_notified(entry.row) if self._covers(other, entry)), None)

    def _list_notified(self, row: Recipient) -> Sequence[Recipient]:
        rows = self._rows.get((row.channel_id, row.vhost, row.source_queue), ())
        return [one for one in rows if one.sent_ms is not None and one.notification_id not in self._failed]

    def _covers(self, other: Recipient, entry: Entry) -> bool:
        row, evidence = entry
        if other.escalation != row.escalation or RANKS[row.severity] < RANKS[other.severity]:
            return False
        # Unlike an acknowledgment, a silence applies only to what it matches.
        if other.hold == Hold.SILENCED:
            return False
        # An operator's rule must not replace an administrator's rule or a detected problem.
        if other.alert_id and other.alert_id in self._self_service and row.alert_id not in self._self_service:
            return False
        later_ms = row.began_ms - (other.first_sent_ms or 0)
        if row.is_loss:
            return other.is_loss and later_ms <= _SAME_LOSS_MS and not self._is_acknowledged(other)
        # Whoever acknowledged the incident doesn't know that it needs attention again.
        if evidence.problem.status is ProblemStatus.OPEN and self._is_acknowledged(other):
            return False
        if not evidence.alert and evidence.problem.failed_health_check in STOPPAGES:
            return later_ms <= 0
        return _is_recent(other, row)

    def _is_acknowledged(self, row: Recipient) -> bool:
        if row.hold == Hold.ACKNOWLEDGED:
            return True
        return self._acknowledged_ms.get(row.problem_key, 0) >= row.began_ms

    @cached_property
    def _acknowledged_ms(self) -> dict[str, int]:
        """When each problem was last acknowledged. The row of a problem that has ended no longer shows that."""
        keys = Recipient.objects.filter(broker_id=self._broker_id, closed_ms=None)
        rows = Occurrence.objects.filter(key__in=keys.values("problem_key")).order_by("pk")
        return {key: at_ms for key, at_ms in rows.values_list("key", "acknowledged_ms") if at_ms}

    @cached_property
    def _self_service(self) -> set[int]:
        """The IDs of the alerts of operators' rules."""
        rows = Recipient.objects.filter(broker_id=self._broker_id, closed_ms=None, alert__rule__self_service=True)
        return {pk for pk in rows.values_list("alert", flat=True) if pk}


def _is_recent(notified: Recipient, row: Recipient) -> bool:
    return row.began_ms - (notified.first_sent_ms or 0) <= RELATED_MS
