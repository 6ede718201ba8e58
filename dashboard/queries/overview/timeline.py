"""Broker events such as outages, alarms and restarts, newest first and by day."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from itertools import groupby

from brokers.collect.frame.events import EventKind
from brokers.collect.models import BrokerEvent
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.queries.wording import day_name

SHOWN = 12
# How the sentence goes on after the broker's name, by the kind of event. The current wording is first, followed by
# those that earlier versions stored.
_AFTER_NAME: dict[str, tuple[str, ...]] = {
    EventKind.UNREACHABLE: (" is unreachable.",),
    EventKind.BACK: (" is reachable again after ", " answers again after "),
}


@dataclass(frozen=True, slots=True)
class TimelineEvent:
    """One event of a broker. `at` is in the viewer's zone; `severity` is critical, warning, notice or ok."""

    id: int
    at: dt.datetime
    severity: str
    broker_id: int
    broker: str
    sentence: str
    detail: str

    @property
    def clock(self) -> str:
        """Hours and minutes in the viewer's zone."""
        return f"{self.at:%H:%M}"

    @property
    def exact(self) -> str:
        """The whole time."""
        return formats.full_time(int(self.at.timestamp() * 1000), self.at.tzinfo)


@dataclass(frozen=True, slots=True)
class Day:
    """What happened on one day of the viewer's."""

    name: str
    happenings: tuple[TimelineEvent, ...]


def recent_events(rights: Rights, broker_ids: Iterable[int], zone: dt.tzinfo, now_ms: int) -> tuple[Day, ...]:
    """Return the newest events by day. Members who are limited to some vhosts of a broker don't get its events."""
    visible_ids = [broker_id for broker_id in broker_ids if rights.sees_whole(broker_id)]
    if not visible_ids:
        return ()
    rows = (
        BrokerEvent.objects.filter(broker_id__in=visible_ids)
        .order_by("-at_ms", "-id")
        .values_list("id", "at_ms", "severity", "broker_id", "broker__name", "kind", "sentence", "detail")[:SHOWN]
    )
    happenings = [
        TimelineEvent(
            id=key,
            at=dt.datetime.fromtimestamp(at_ms / 1000, zone),
            severity=severity,
            broker_id=broker_id,
            broker=broker,
            sentence=renamed(kind, sentence, broker),
            detail=detail,
        )
        for key, at_ms, severity, broker_id, broker, kind, sentence, detail in rows
    ]
    return by_day(happenings, dt.datetime.fromtimestamp(now_ms / 1000, zone).date())


def renamed(kind: str, sentence: str, broker: str) -> str:
    """Return an event's message with the broker's current name."""
    wordings = _AFTER_NAME.get(kind, ())
    after = next((wording for wording in wordings if wording in sentence), None)
    return sentence if after is None else f"{broker}{wordings[0]}{sentence.partition(after)[2]}"


def by_day(happenings: Sequence[TimelineEvent], today: dt.date) -> tuple[Day, ...]:
    """Group by the viewer's days, keeping the order; a day of another year says its year."""
    return tuple(
        Day(day_name(day, today), tuple(part))
        for day, part in groupby(happenings, key=lambda happening: happening.at.date())
    )
