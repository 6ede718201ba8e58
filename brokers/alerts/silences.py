"""Silences, which mute the matching problems for a limited time."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from fnmatch import fnmatchcase

from django.db.models import QuerySet

from brokers.alerts.models import NAME_LENGTH, Alert, Rule, Silence
from brokers.alerts.occurrences import get_problem_identity_for_alert
from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.core.severity import RANKS
from brokers.findings.faults import RENAMED_LOSSES, ProblemIdentity
from brokers.findings.models import DetectorRecord
from brokers.metrics.series.work_queues import WorkQueueLookup
from brokers.registry.selection import EVERYTHING, NameSelection

_REASON_MOST = 2000
LONGEST_MS = 366 * DAY_MS


class SilenceError(Exception):
    """A silence is invalid. `problems` maps field names to error messages."""

    def __init__(self, problems: dict[str, str]) -> None:
        super().__init__(" ".join(problems.values()))
        self.problems = problems


def create_silence(
    *,
    reason: str,
    ends_ms: int,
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
    starts now.
    """
    validate_silence(
        reason=reason, ends_ms=ends_ms, starts_ms=starts_ms, broker=broker, vhost=vhost, selection=selection
    )
    now = clock.now_ms()
    silence = Silence(
        reason=reason.strip(),
        created_by=by_whom[:150],
        created_ms=now,
        starts_ms=now if starts_ms is None else starts_ms,
        ends_ms=ends_ms,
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
    ends_ms: int,
    starts_ms: int | None = None,
    broker: str = "",
    vhost: str = "",
    selection: NameSelection = EVERYTHING,
) -> None:
    """Raise SilenceError if a silence with these values would be invalid."""
    now = clock.now_ms()
    starts_ms = now if starts_ms is None else starts_ms
    problems = {
        "reason": "" if 0 < len(reason.strip()) <= _REASON_MOST else "Enter a reason.",
        "ends": "" if max(now, starts_ms) < ends_ms else "The end must be in the future and after the start.",
    }
    if not problems["ends"] and ends_ms - max(now, starts_ms) > LONGEST_MS:
        problems["ends"] = "A silence can last up to a year. To mute a rule permanently, disable it."
    for name, pattern in (("broker", broker), ("vhost", vhost), *(("object", one) for one in selection.include)):
        if len(pattern) > (200 if name == "broker" else NAME_LENGTH):
            problems[name] = "This pattern is too long."
    if any(problems.values()):
        raise SilenceError({name: detail for name, detail in problems.items() if detail})


def end_silence(silence: Silence) -> None:
    """End a silence now, so that notifications are sent for any alerts that are still firing."""
    Silence.objects.filter(pk=silence.pk, ends_ms__gt=clock.now_ms()).update(ends_ms=clock.now_ms())


def get_active_silences(now: int | None = None) -> QuerySet[Silence]:
    now = clock.now_ms() if now is None else now
    return Silence.objects.filter(starts_ms__lte=now, ends_ms__gt=now)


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

    def find_silences_for_problem(self, fault: ProblemIdentity) -> list[Silence]:
        """Return the silences that match a problem, even those that are limited to a single alert rule."""
        name = self._broker_name if fault.kind == "broker" else fault.name
        candidates = self._by_name.get(name, []) + self._by_pattern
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
        and (silence.fault in {"", fault.code} or _was_renamed(silence, fault))
    )


def _was_renamed(silence: Silence, fault: ProblemIdentity) -> bool:
    """Return whether a loss was silenced under its old code, before this broker's loss detection first ran."""
    # The code of Warren 1.1's advice is a hash, so only its title identifies it.
    was_loss = silence.fault == "failing" or "Dead letters are being lost" in silence.title
    if fault.code not in RENAMED_LOSSES or not was_loss:
        return False
    record = DetectorRecord.objects.filter(broker_id=fault.broker_id, detector="discards")
    return record.filter(first_checked_ms__gt=silence.created_ms).exists()


def _matches_pattern(pattern: str, name: str) -> bool:
    return not pattern or fnmatchcase(name, pattern)
