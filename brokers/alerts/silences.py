"""Silences: who wants to hear nothing of which alerts, why and until when."""

from __future__ import annotations

import re
from collections.abc import Iterable
from fnmatch import fnmatchcase

from django.db.models import QuerySet

from brokers.alerts.models import NAME_LENGTH, Alert, Rule, Silence
from brokers.leases import now_ms
from brokers.series.metrics import Kind

_REASON_MOST = 2000
LONGEST_MS = 366 * 24 * 3_600_000


class SilenceError(Exception):
    """A silence can't be made of what was entered. `problems` has a sentence for each field."""

    def __init__(self, problems: dict[str, str]) -> None:
        super().__init__(" ".join(problems.values()))
        self.problems = problems


def silence(
    *,
    reason: str,
    ends_ms: int,
    by_whom: str,
    starts_ms: int | None = None,
    rule: Rule | None = None,
    broker: str = "",
    vhost: str = "",
    object_: str = "",
) -> Silence:
    """Silence the alerts of a rule, broker, vhost and object: patterns as in grants, empty for all.

    Without `starts_ms` it begins at once. Raises SilenceError.
    """
    now = now_ms()
    starts_ms = now if starts_ms is None else starts_ms
    problems = {
        "reason": "" if 0 < len(reason.strip()) <= _REASON_MOST else "Enter a reason.",
        "ends": "" if max(now, starts_ms) < ends_ms else "The end must be in the future and after the start.",
    }
    if not problems["ends"] and ends_ms - max(now, starts_ms) > LONGEST_MS:
        problems["ends"] = "A silence can last up to a year. To mute a rule permanently, disable it."
    for name, pattern in (("broker", broker), ("vhost", vhost), ("object", object_)):
        if len(pattern) > (200 if name == "broker" else NAME_LENGTH):
            problems[name] = "This pattern is too long."
    if any(problems.values()):
        raise SilenceError({name: sentence for name, sentence in problems.items() if sentence})
    return Silence.objects.create(
        reason=reason.strip(),
        created_by=by_whom[:150],
        created_ms=now,
        starts_ms=starts_ms,
        ends_ms=ends_ms,
        rule=rule,
        broker=broker,
        vhost=vhost,
        object=object_,
    )


def literally(name: str) -> str:
    """Return the pattern that matches one name and no other: `orders[*]`.

    A blank at either end is bracketed, too, since forms strip what people enter: `orders[ ]`.
    """
    return re.sub(r"[*?[]|\A\s|\s\Z", r"[\g<0>]", name)


def named(pattern: str) -> str:
    """Return the one name that a pattern of `literally` matches, empty for one that may match several."""
    parts = re.split(r"\[([*?[]|\s)\]", pattern)
    return "" if any(letter in part for part in parts[::2] for letter in "*?[") else "".join(parts)


def end(silence: Silence) -> None:
    """End a silence now. What still fires is told then."""
    Silence.objects.filter(pk=silence.pk, ends_ms__gt=now_ms()).update(ends_ms=now_ms())


def in_force(now: int | None = None) -> QuerySet[Silence]:
    """Return the silences that are on now."""
    now = now_ms() if now is None else now
    return Silence.objects.filter(starts_ms__lte=now, ends_ms__gt=now)


def silenced_by(alert: Alert, silences: Iterable[Silence]) -> Silence | None:
    """Return the first of the silences that covers an alert. Pure; the alert's broker must have been read."""
    return next((silence for silence in silences if covers(silence, alert)), None)


def covers(silence: Silence, alert: Alert) -> bool:
    """Tell whether a silence is about an alert, whatever the time."""
    return (
        silence.rule_id in {None, alert.rule_id}
        and _matches(silence.broker, alert.broker.name)
        # A vhost's own alert is about that vhost, too.
        and _matches(silence.vhost, alert.object if alert.kind == Kind.VHOST else alert.vhost)
        and _matches(silence.object, alert.object)
    )


def _matches(pattern: str, name: str) -> bool:
    return not pattern or fnmatchcase(name, pattern)
