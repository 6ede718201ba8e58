"""The History tab of Access: every change, or a comparison of two points in time."""

from __future__ import annotations

import datetime as dt
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from django.db.models import F, Q

from brokers.access import history
from brokers.access.models import AccessChange, AccessSeen
from brokers.access.records import Change
from brokers.registry.models import Broker
from dashboard import formats
from dashboard.queries.access_edits.words import ChangeText, worded

A_PAGE: Final = 100
MOST_DIFFERENCES: Final = 500
OUTSIDE: Final = "Outside Warren"
_SPANS: Final = (("Last 24 hours", 1), ("Last 7 days", 7), ("Last 30 days", 30))
_LOCAL: Final = "%Y-%m-%dT%H:%M"
# Access is read once a minute, and on a large broker every ten.
_SELDOM_MS: Final = 900_000
_EPOCH: Final = dt.datetime.fromtimestamp(0, dt.UTC)


@dataclass(frozen=True, slots=True)
class HistoryEntry:
    """One change, when it was seen, and who made it."""

    worded: ChangeText
    by_whom: str
    at: dt.datetime
    since: dt.datetime
    plan_id: int | None


@dataclass(frozen=True, slots=True)
class Span:
    """A link to the difference over the last days."""

    word: str
    start: str
    current: bool


@dataclass(frozen=True, slots=True)
class HistoryPage:
    """Either `changes` (newest first) or, where two moments were asked for, `difference`.

    `first` and `read` are the first and the last reading; `problem` says why the last one brought nothing.
    """

    first: dt.datetime | None
    read: dt.datetime | None
    problem: str
    start: str
    end: str
    spans: tuple[Span, ...]
    changes: tuple[HistoryEntry, ...] = ()
    older: int | None = None
    difference: tuple[ChangeText, ...] | None = None
    # Differences beyond the first ones.
    more: int = 0
    error: str = ""
    # What of the difference is not known, in sentences.
    unsure: tuple[str, ...] = ()


def history_page(broker: Broker, params: Mapping[str, str], zone: dt.tzinfo, now: dt.datetime) -> HistoryPage:
    """Return the history; `from` and `to` ask for a difference (`to` blank: now), `before` for older changes.

    `vhost` keeps only the changes in that vhost.
    """
    vhost = params.get("vhost", "")
    reading = AccessSeen.objects.filter(broker=broker).first() or AccessSeen(broker=broker)
    start, end = params.get("from", ""), params.get("to", "")
    spans = tuple(_spans(start, end, zone, now))
    page = HistoryPage(_moment(reading.first_ms), _moment(reading.at_ms), reading.problem, start, end, spans)
    if start or end:
        span, error = _span(start, end, zone, now)
        changes = history.difference(broker, *span) if not error else []
        changes = [change for change in changes if vhost in {"", change.key.vhost}]
        first = tuple(map(worded, changes[:MOST_DIFFERENCES]))
        unsure = () if error else tuple(_unsure(reading, *span))
        return replace(page, difference=first, more=len(changes) - len(first), error=error, unsure=unsure)
    rows = AccessChange.objects.filter(Q(vhost=vhost.replace("\x00", "")) if vhost else Q(), broker=broker).order_by(
        "-id"
    )
    before = params.get("before", "")
    if before.isascii() and before.isdigit() and len(before) < 19:
        rows = rows.filter(id__lt=int(before))
    listed = list(rows[: A_PAGE + 1])
    older = listed[A_PAGE - 1].pk if len(listed) > A_PAGE else None
    return replace(page, changes=tuple(map(_change, listed[:A_PAGE])), older=older)


def count_outside_changes(broker: Broker, now: dt.datetime) -> int:
    """Count the changes made outside Warren in the last 7 days, up to 1,000."""
    since = int((now - dt.timedelta(days=7)).timestamp() * 1000)
    return AccessChange.objects.filter(broker=broker, by_whom="", at_ms__gte=since)[:1_000].count()


def _spans(start: str, end: str, zone: dt.tzinfo, now: dt.datetime) -> Iterator[Span]:
    for word, days in _SPANS:
        began = (now - dt.timedelta(days=days)).astimezone(zone).strftime(_LOCAL)
        yield Span(word, began, began == start and not end)


def _span(start: str, end: str, zone: dt.tzinfo, now: dt.datetime) -> tuple[tuple[int, int], str]:
    """Return two moments of the viewer's zone in Unix milliseconds, or why they can't be used."""
    try:
        began = dt.datetime.fromisoformat(start).replace(tzinfo=zone) if start else _EPOCH
        ended = dt.datetime.fromisoformat(end).replace(tzinfo=zone) if end else now
    except (ValueError, OverflowError):
        return (0, 0), "Enter a date and time such as 2026-12-24T18:00."
    if began >= ended:
        return (0, 0), "The start time must be before the end time."
    return (int(began.timestamp() * 1000), int(ended.timestamp() * 1000)), ""


def _unsure(reading: AccessSeen, began_ms: int, ended_ms: int) -> Iterator[str]:
    """Describe the gaps in the history that affect a comparison."""
    if reading.first_ms is None or reading.at_ms is None:
        yield "Warren has not read this broker's permissions yet."
        return
    if 0 < began_ms < reading.first_ms:
        yield f"History starts at {formats.full_time(reading.first_ms)}. Earlier changes are unknown."
    if ended_ms > reading.at_ms + _SELDOM_MS:
        yield f"Permissions were last read at {formats.full_time(reading.at_ms)}. Later changes are unknown."
    for moment in (began_ms, ended_ms):
        rows = AccessChange.objects.filter(broker=reading.broker, since_ms__lt=moment, at_ms__gt=moment)
        gap = rows.filter(at_ms__gt=F("since_ms") + _SELDOM_MS).first()
        if gap is not None:
            since, at = formats.full_time(gap.since_ms), formats.full_time(gap.at_ms)
            yield f"Permissions were not read between {since} and {at}, so changes in that period have no exact time."


def _change(row: AccessChange) -> HistoryEntry:
    change = Change(history.key_of(row), row.before, row.after)
    who = row.by_whom or OUTSIDE
    return HistoryEntry(worded(change, password=row.password), who, _at(row.at_ms), _at(row.since_ms), row.plan_id)


def _moment(ms: int | None) -> dt.datetime | None:
    return None if ms is None else _at(ms)


def _at(ms: int) -> dt.datetime:
    return dt.datetime.fromtimestamp(ms / 1000, dt.UTC)
