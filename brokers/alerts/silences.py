"""Silences, which mute the matching problems for a limited time, or at set hours every week."""

import logging
from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase
from zoneinfo import ZoneInfoNotFoundError

from django.db.models import Q, QuerySet

from brokers.alerts.causes import is_message_loss
from brokers.alerts.models import NAME_LENGTH, Alert, Rule, Silence, match_silences_to_renew
from brokers.alerts.occurrences import get_problem_identity_for_alert
from brokers.alerts.weekly_hours import WeeklyHours
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.core.severity import RANKS
from brokers.core.versions import Version
from brokers.findings.faults import ProblemIdentity
from brokers.metrics.series.work_queues import WorkQueueLookup
from brokers.registry.selection import EVERYTHING, NameSelection

logger = logging.getLogger(__name__)

_REASON_MOST = 2000
LONGEST_MS = 366 * DAY_MS
# Without an upper bound, SQLite scans the table instead of combining two indexes.
_LATEST_MS = 2**62
_LAST_END = Version(Silence, "MAX(ends_ms)")
_LAST_RENEWAL = Version(Silence, "MAX(renews_ms)")


class SilenceError(Exception):
    """A silence is invalid. `problems` maps field names to error messages."""

    def __init__(self, problems: dict[str, str]) -> None:
        super().__init__(" ".join(problems.values()))
        self.problems = problems


def create_silence(
    *,
    reason: str,
    ends_ms: int | None = None,
    weekly: WeeklyHours | None = None,
    by_whom: str,
    starts_ms: int | None = None,
    rule: Rule | None = None,
    broker: str = "",
    vhost: str = "",
    selection: NameSelection = EVERYTHING,
    fault: str = "",
    title: str = "",
    severity: str = "",
    kind: str = "",
    names: Sequence[str] | None = None,
) -> Silence:
    """Create a silence. Raises SilenceError if it is invalid.

    `broker` and `vhost` are glob patterns, and an empty pattern matches everything. Without `starts_ms`, the silence
    starts now. Pass either `ends_ms` or `weekly`.
    """
    validate_silence(
        reason=reason,
        ends_ms=ends_ms,
        weekly=weekly,
        starts_ms=starts_ms,
        broker=broker,
        vhost=vhost,
        selection=selection,
    )
    now = clock.now_ms()
    if weekly:
        starts_ms, ends_ms = weekly.find_period(now)
    silence = Silence(
        reason=reason.strip(),
        created_by=by_whom[:150],
        created_ms=now,
        starts_ms=now if starts_ms is None else starts_ms,
        ends_ms=ends_ms or now,
        weekly=weekly.model_dump() if weekly else None,
        renews_ms=ends_ms if weekly else None,
        rule=rule,
        broker=broker,
        vhost=vhost,
        fault=fault,
        title=title,
        severity=severity,
        kind="queue" if selection.is_queues_only else kind,
        names=None if names is None else list(names),
    )
    silence.selection = selection
    silence.save()
    return silence


def validate_silence(
    *,
    reason: str,
    ends_ms: int | None = None,
    weekly: WeeklyHours | None = None,
    starts_ms: int | None = None,
    broker: str = "",
    vhost: str = "",
    selection: NameSelection = EVERYTHING,
) -> None:
    """Raise SilenceError if a silence with these values would be invalid."""
    earliest_ms = max(clock.now_ms(), starts_ms or 0)
    problems = {"reason": "" if 0 < len(reason.strip()) <= _REASON_MOST else "Enter a reason."}
    if weekly:
        if starts_ms is not None or ends_ms is not None:
            problems["weekly"] = "A weekly silence repeats until you end it. Omit the start and the end."
    elif ends_ms is None or ends_ms <= earliest_ms:
        problems["ends"] = "The end must be in the future and after the start."
    elif ends_ms - earliest_ms > LONGEST_MS:
        problems["ends"] = "A silence can last up to a year. To silence a rule permanently, disable it."
    for name, pattern in (("broker", broker), ("vhost", vhost), *(("object", one) for one in selection.include)):
        if len(pattern) > (200 if name == "broker" else NAME_LENGTH):
            problems[name] = "This pattern is too long."
    if any(problems.values()):
        raise SilenceError({name: detail for name, detail in problems.items() if detail})


def end_silence(silence: Silence) -> None:
    """End a silence now, so that notifications are sent for any alerts that are still firing."""
    now = clock.now_ms()
    select_unended_silences(now).filter(pk=silence.pk).update(ends_ms=now, renews_ms=None, done=False)


def select_unended_silences(now: int) -> QuerySet[Silence]:
    return Silence.objects.filter(Q(ends_ms__range=(now + 1, _LATEST_MS)) | match_silences_to_renew(now))


def list_unended_silences(now: int) -> list[Silence]:
    """Return the active and scheduled silences. A weekly one has its current or next period, even if none is stored."""
    if (_LAST_END.read() or 0) <= now and _LAST_RENEWAL.read() is None:
        return []
    silences = []
    for silence in select_unended_silences(now):
        if silence.ends_ms <= now and (hours := get_weekly_hours(silence)):
            try:
                silence.starts_ms, silence.ends_ms = hours.find_period(now)
            except ZoneInfoNotFoundError:
                continue  # `finish_silences` ends it
        silences.append(silence)
    return sorted(silences, key=lambda silence: (silence.ends_ms, silence.pk))


def get_active_silences(now: int) -> list[Silence]:
    return [silence for silence in list_unended_silences(now) if silence.starts_ms <= now]


def get_weekly_hours(silence: Silence) -> WeeklyHours | None:
    return WeeklyHours.model_construct(**silence.weekly) if silence.weekly else None


def finish_silences(ended: Iterable[Silence], now: int) -> None:
    """Record that the problems which outlasted these silences have notified, and renew the weekly ones."""
    for silence in ended:
        unchanged = Silence.objects.filter(pk=silence.pk, ends_ms=silence.ends_ms, renews_ms=silence.renews_ms)
        if silence.renews_ms is not None and (hours := get_weekly_hours(silence)):
            try:
                starts_ms, ends_ms = hours.find_period(now)
            except ZoneInfoNotFoundError:
                logger.warning("Ended weekly silence %s, because its time zone is unknown: %s", silence.pk, hours)
                unchanged.update(renews_ms=None, done=True)
            else:
                unchanged.update(starts_ms=starts_ms, ends_ms=ends_ms, renews_ms=ends_ms, done=False)
        else:
            unchanged.update(done=True)


def can_hide_loss(silence: Silence) -> bool:
    """Return whether a silence covers lost messages. A weekly one must name the problem or its alert rule."""
    return not silence.weekly or bool(silence.fault or silence.rule_id)


def find_silence_for_alert(alert: Alert, silences: Iterable[Silence], work_queues: WorkQueueLookup) -> Silence | None:
    """Return the first silence that matches an alert. The alert's broker must already be loaded."""
    return next((silence for silence in silences if is_alert_matched_by_silence(silence, alert, work_queues)), None)


def is_alert_matched_by_silence(silence: Silence, alert: Alert, work_queues: WorkQueueLookup | None = None) -> bool:
    """Return whether a silence matches an alert, regardless of the time."""
    if silence.rule_id not in {None, alert.rule_id} or not is_severity_covered_by_silence(silence, alert.severity):
        return False
    fault = get_problem_identity_for_alert(alert)
    return (
        _matches_pattern(silence.broker, alert.broker.name)
        and _is_problem_matched_by_silence(silence, fault, alert.object, work_queues or WorkQueueLookup())
        and (silence.names is None or fault.name in silence.name_set)
        and (can_hide_loss(silence) or not is_message_loss(fault, alert.rule))
    )


def is_severity_covered_by_silence(silence: Silence, severity: str) -> bool:
    """Return whether a silence applies to problems of the given severity.

    A silence doesn't mute anything more severe than its own severity. For example, silencing a high memory warning must
    not mute a memory alarm.
    """
    return not silence.severity or RANKS[severity] >= RANKS[silence.severity]


class BrokerSilences:
    """The silences that apply to one broker, indexed for matching many problems."""

    def __init__(self, silences: Iterable[Silence], broker_name: str) -> None:
        self._broker_name = broker_name
        self._work_queues = WorkQueueLookup()
        self._by_name: dict[str, list[Silence]] = {}
        self._by_pattern: list[Silence] = []
        for silence in silences:
            if not _matches_pattern(silence.broker, broker_name):
                continue
            names = silence.names or ([name] if (name := silence.selection.only_name) else [])
            for name in names:
                self._by_name.setdefault(name, []).append(silence)
            if not names:
                self._by_pattern.append(silence)

    def find_silences_for_problem(self, fault: ProblemIdentity, *, is_loss: bool = False) -> list[Silence]:
        """Return the silences that match a problem, even those that are limited to a single alert rule."""
        name = self._broker_name if fault.kind == "broker" else fault.name
        candidates = self._by_name.get(name, []) + self._by_pattern
        if is_loss:
            candidates = list(filter(can_hide_loss, candidates))
        return (
            [
                silence
                for silence in candidates
                if _is_problem_matched_by_silence(silence, fault, name, self._work_queues)
            ]
            if candidates
            else candidates
        )


def _is_problem_matched_by_silence(
    silence: Silence, fault: ProblemIdentity, name: str, work_queues: WorkQueueLookup
) -> bool:
    return (
        silence.kind in {"", fault.kind}
        and _matches_pattern(silence.vhost, fault.vhost)
        and (selection := silence.selection).matches_name(name)
        and (not selection.work_queues_only or work_queues.is_work_queue(fault.broker_id, fault.vhost, name))
        and silence.fault in {"", fault.code}
    )


def _matches_pattern(pattern: str, name: str) -> bool:
    return not pattern or fnmatchcase(name, pattern)
