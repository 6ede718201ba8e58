"""Suppresses a notification for a channel that already got the same problem or its cause."""

import math
from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

from brokers.alerts.causes import QUEUE_SLACK_MS, SLACK_MS, Cause, can_be_suppressed
from brokers.alerts.models import Hold, Recipient
from brokers.alerts.rules.built_in import NUMBERED_TEMPLATES
from brokers.core.severity import RANKS
from brokers.findings.faults import BACKLOG
from brokers.notifications.due_check import get_reminder_cutoff_ms
from brokers.notifications.routing.audience import Audience
from brokers.notifications.routing.recipients import Entry
from brokers.problems.tracking import GRACE_MS

_BUILT_IN_RULES = frozenset(
    (one.document.name, one.document.measure) for one in NUMBERED_TEMPLATES if one.duplicates_health_check
)
_BUILT_IN_NAMES = frozenset(name for name, _ in _BUILT_IN_RULES)


class Suppression:
    """An index of what each channel was notified about. `failed` holds the IDs of undeliverable notifications."""

    def __init__(self, rows: Iterable[Recipient], failed: Collection[int], audience: Audience, now_ms: int) -> None:
        self._failed = failed
        self._dependencies = audience.dependencies
        self._automated = audience.automated
        self._now_ms = now_ms
        self._rows: dict[tuple[int, str], list[Recipient]] = defaultdict(list)
        for row in rows:
            topics = [f"{'alert' if row.alert_id else 'detected'}:{row.problem_key}", row.topic]
            topics += [f"above:{level}:{row.problem_key}" for level in range(row.level)]
            if row.alert_id is None and row.kind == "queue" and not row.failure_group_id and not row.is_event:
                topics.append(_get_queue_topic(row))
            for topic in filter(None, topics):
                self._rows[row.channel_id, topic].append(row)

    def find_hold(self, entry: Entry) -> tuple[str, Recipient | None]:
        """Return why the channel doesn't need this notification now, and what it got instead. Otherwise, ("", None)."""
        evidence = entry.evidence
        for other in self._iter_matches(entry.row, _iter_duplicates(entry)):
            # A threshold that was sent before the fault was detected couldn't name the fault.
            is_too_early = (
                other.alert_id and other.title not in _BUILT_IN_NAMES and (other.sent_ms or 0) < entry.row.began_ms
            )
            if self._is_received(other) and not is_too_early:
                return Hold.DUPLICATE, other
        if evidence.is_loss or not can_be_suppressed(evidence.problem.fault, evidence.rule):
            return "", None
        hold = ""
        for other in self._iter_matches(entry.row, self._dependencies.iter_causes(evidence.problem, evidence.rule)):
            if self._is_received(other):
                return Hold.SUPPRESSED, other
            # Wait only briefly for a cause that is about to be sent, because a pending alert may never fire.
            is_coming = other.sent_ms is None and not other.escalation and other.hold in {"", Hold.PENDING}
            if is_coming and abs(self._now_ms - other.began_ms) <= SLACK_MS:
                hold = Hold.BATCHED
        return hold, None

    def _is_received(self, row: Recipient) -> bool:
        return row.sent_ms is not None and row.notification_id not in self._failed

    def _iter_matches(self, row: Recipient, causes: Iterable[Cause]) -> Iterator[Recipient]:
        for cause in causes:
            for other in self._rows.get((row.channel_id, cause.topic), ()):
                if row.alert_id and not other.alert_id and row.channel_id in self._automated:
                    continue
                is_as_urgent = RANKS[other.severity] <= RANKS[row.severity] and other.escalation >= row.escalation
                if is_as_urgent and cause.explains(
                    row.began_ms, other.began_ms, self._get_end_ms(other, row), self._now_ms
                ):
                    yield other

    def _get_end_ms(self, other: Recipient, row: Recipient) -> int | None:
        """A problem that has only become less severe is no news, until a reminder is due."""
        continues = other.hold == Hold.SUPERSEDED and other.problem_key == row.problem_key and other.closed_ms is None
        return None if continues and (other.sent_ms or 0) > get_reminder_cutoff_ms(self._now_ms) else other.ended_ms


def _iter_duplicates(entry: Entry) -> Iterator[Cause]:
    """Yield the other reports of the same problem. A user's own threshold is never a duplicate."""
    row, evidence = entry
    if evidence.rule is None:
        # A problem that hovers between two levels is sent at the higher one.
        yield Cause(f"above:{row.level}:{row.problem_key}", linger_ms=GRACE_MS, lead_ms=math.inf)
        yield Cause(f"alert:{row.problem_key}", within_ms=SLACK_MS, linger_ms=0, lead_ms=math.inf)
    elif (evidence.rule.name, evidence.rule.measure) in _BUILT_IN_RULES:
        if evidence.problem.fault.code == BACKLOG:
            yield Cause(_get_queue_topic(row), linger_ms=QUEUE_SLACK_MS, lead_ms=math.inf)
        else:
            yield Cause(f"detected:{row.problem_key}", lead_ms=math.inf)


def _get_queue_topic(row: Recipient) -> str:
    return f"detected:{row.vhost}\0{row.name}"
