"""Silences, which mute the matching problems for a limited time, or at set hours every week."""

from collections import defaultdict
from collections.abc import Iterable
from copy import copy
from functools import lru_cache

from django.db.models import QuerySet

from brokers.core import clock
from brokers.core.clock import DAY_MS
from brokers.core.versions import Version
from brokers.findings.faults import ProblemIdentity
from brokers.findings.silences.models import NO_END_MS, Silence, Until, create_version
from brokers.findings.silences.weekly_hours import WeeklyHours
from brokers.metrics.series.work_queues import WorkQueueLookup
from brokers.registry.models import Broker
from brokers.registry.selection import EVERYTHING, NAME_LENGTH, NameSelection

_REASON_MOST = 2000
LONGEST_MS = 366 * DAY_MS
_LAST_END = Version(Silence, "MAX(ends_ms)", where="until = 'time'")


class SilenceError(Exception):
    """A silence is invalid. `problems` maps field names to error messages."""

    def __init__(self, problems: dict[str, str]) -> None:
        super().__init__(" ".join(problems.values()))
        self.problems = problems


def create_silence(
    *,
    reason: str,
    by_whom: str,
    ends_ms: int | None = None,
    weekly: WeeklyHours | None = None,
    starts_ms: int | None = None,
    selection: NameSelection = EVERYTHING,
    **columns: object,
) -> Silence:
    """Create a silence that lasts until `ends_ms`, or repeats `weekly`. Raises SilenceError if it is invalid."""
    validate_silence(reason=reason, ends_ms=ends_ms, weekly=weekly, starts_ms=starts_ms, selection=selection)
    now = clock.now_ms()
    silence = Silence(
        reason=reason.strip(),
        created_by=by_whom[:150],
        created_ms=now,
        starts_ms=now if starts_ms is None else starts_ms,
        ends_ms=ends_ms or NO_END_MS,
        weekly=weekly.model_dump() if weekly else None,
        **columns | ({"kind": "queue"} if selection.is_queues_only else {}),
    )
    silence.selection = selection
    silence.save()
    return with_period(silence, now)


def validate_silence(
    *,
    reason: str,
    ends_ms: int | None = None,
    weekly: WeeklyHours | None = None,
    starts_ms: int | None = None,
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
    if any(len(pattern) > NAME_LENGTH for pattern in selection.include):
        problems["object"] = "This pattern is too long."
    if any(problems.values()):
        raise SilenceError({name: detail for name, detail in problems.items() if detail})


def end_silence(silence: Silence) -> None:
    """End a silence now, so that the problems that outlast it notify. A weekly one doesn't repeat."""
    now = clock.now_ms()
    Silence.objects.filter(pk=silence.pk, ends_ms__gt=now).update(ends_ms=now, version=create_version())


def end_period(silence: Silence) -> None:
    """End a weekly silence's current period, and keep the later ones."""
    now = clock.now_ms()
    current = with_period(silence, now)
    if current.starts_ms <= now:
        Silence.objects.filter(pk=silence.pk).update(starts_ms=current.ends_ms, version=create_version())


def with_period(silence: Silence, now: int) -> Silence:
    """Return the silence, or for a weekly one, a copy whose start and end are those of its current or next period."""
    hours = get_weekly_hours(silence)
    if hours is None or silence.ends_ms != NO_END_MS or find_error(silence):
        return silence
    current = copy(silence)
    current.starts_ms, current.ends_ms = hours.find_period(max(now, silence.starts_ms))
    return current


def get_weekly_hours(silence: Silence) -> WeeklyHours | None:
    return WeeklyHours.model_construct(**silence.weekly) if silence.weekly else None


def find_error(silence: Silence) -> str:
    """Return why a stored silence can't be applied, or "". Its time zone may be missing on this host."""
    try:
        if silence.weekly:
            WeeklyHours.model_validate(silence.weekly)
        silence.selection.build_name_matcher()
    except TypeError, ValueError:
        return "Its time zone is unknown on this host, or its hours or patterns are invalid."
    return ""


@lru_cache(maxsize=1)
def _load_silences(versions: frozenset[tuple[int, int]]) -> list[Silence]:
    """Take the IDs and versions. Threads share the result, so don't modify it."""
    return [one for one in Silence.objects.in_bulk([pk for pk, _ in versions]).values() if not find_error(one)]


def select_unended_silences(now: int) -> QuerySet[Silence]:
    """Return the active and scheduled silences that end at a time."""
    return Silence.objects.filter(until=Until.TIME, ends_ms__gt=now)


def list_unended_silences(now: int) -> list[Silence]:
    """Return those that can be applied. A weekly one has its current or next period."""
    if (_LAST_END.read() or 0) <= now:
        return []
    versions = frozenset(select_unended_silences(now).values_list("pk", "version"))
    silences = (with_period(silence, now) for silence in _load_silences(versions))
    return sorted(silences, key=lambda silence: (silence.ends_ms, silence.pk))


def get_active_silences(now: int) -> list[Silence]:
    return [silence for silence in list_unended_silences(now) if silence.starts_ms <= now]


class BrokerSilences:
    """The silences that apply to one broker, indexed for matching many problems."""

    def __init__(self, silences: Iterable[Silence], broker: Broker) -> None:
        self._broker = broker
        self._work_queues = WorkQueueLookup()
        # The name is None for the silences that select by patterns.
        self._by_name: dict[str | None, list[Silence]] = defaultdict(list)
        for silence in silences:
            if silence.broker_id in {None, broker.pk}:
                for name in silence.exact_names or [None]:
                    self._by_name[name].append(silence)

    def find_silences_for_problem(self, fault: ProblemIdentity, *, is_loss: bool = False) -> list[Silence]:
        """Return the silences that match a problem, even those that are limited to a single alert rule."""
        name = self._broker.name if fault.kind == "broker" else fault.name
        return [
            silence
            for silence in (*self._by_name.get(name, ()), *self._by_name.get(None, ()))
            if silence.fault in {"", fault.code}
            and silence.kind in {"", fault.kind}
            and silence.vhost in {"", fault.vhost}
            and (selection := silence.selection).matches_name(name)
            and (not selection.work_queues_only or self._work_queues.is_work_queue(fault.broker_id, fault.vhost, name))
            # A weekly silence hides lost messages only if it names the problem or its alert rule.
            and not (is_loss and silence.weekly and not (silence.fault or silence.rule_id))
        ]
