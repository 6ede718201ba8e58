"""Builds the history of permission changes, or a comparison of the permissions at two points in time."""

import datetime as dt
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Final

from django.db.models import F, Q

from brokers.access import history
from brokers.access.models import AccessChange, AccessSeen
from brokers.access.records import Change
from brokers.core.nul_characters import remove_nul_characters
from brokers.core.text import formats
from brokers.registry.models import Broker
from dashboard.common.permission_changes import ChangeDescription, describe_change
from dashboard.core.time_range.period import Period

A_PAGE: Final = 100
MOST_DIFFERENCES: Final = 500
OUTSIDE: Final = "Outside Warren"
# Permissions are read once a minute, or every ten minutes on a large broker.
_SELDOM_MS: Final = 900_000


@dataclass(frozen=True, slots=True)
class HistoryEntry:
    worded: ChangeDescription
    by_whom: str
    at: dt.datetime
    since: dt.datetime
    plan_id: int | None


@dataclass(frozen=True, slots=True)
class HistoryPage:
    """The data for the permission history page, which shows either a list of changes or a comparison.

    - `changes`: the individual changes, newest first.
    - `difference`: the net changes between the two compared times.
    - `first` and `read`: when Warren first and last fetched the permissions.
    - `problem`: the error message if the last fetch failed.
    """

    first: dt.datetime | None
    read: dt.datetime | None
    problem: str
    changes: tuple[HistoryEntry, ...] = ()
    older: int | None = None
    difference: tuple[ChangeDescription, ...] | None = None
    # The number of differences not shown.
    more: int = 0
    # Warnings about gaps in the history.
    unsure: tuple[str, ...] = ()


def build_history_page(broker: Broker, params: Mapping[str, str], period: Period, now_ms: int) -> HistoryPage:
    """List each change or, if `period` is limited, compare its start with its end.

    `params` can have a `vhost` to filter by, and the ID of a change as `before`, to list only older ones.
    """
    vhost = params.get("vhost", "")
    reading = AccessSeen.objects.filter(broker=broker).first() or AccessSeen(broker=broker)
    page = HistoryPage(
        _ms_to_optional_datetime(reading.first_ms),
        _ms_to_optional_datetime(reading.at_ms),
        reading.problem,
    )
    if period.is_limited:
        span = period.start_ms or 0, now_ms if period.end_ms is None else period.end_ms
        changes = history.list_net_changes(broker, *span)
        changes = [change for change in changes if vhost in {"", change.key.vhost}]
        first = tuple(map(describe_change, changes[:MOST_DIFFERENCES]))
        unsure = tuple(_describe_history_gaps(reading, *span))
        return replace(page, difference=first, more=len(changes) - len(first), unsure=unsure)
    rows = AccessChange.objects.filter(Q(vhost=remove_nul_characters(vhost)) if vhost else Q(), broker=broker).order_by(
        "-id"
    )
    before = params.get("before", "")
    if before.isascii() and before.isdigit() and len(before) < 19:
        rows = rows.filter(id__lt=int(before))
    listed = list(rows[: A_PAGE + 1])
    older = listed[A_PAGE - 1].pk if len(listed) > A_PAGE else None
    return replace(page, changes=tuple(map(_build_history_entry, listed[:A_PAGE])), older=older)


def count_changes_made_outside_warren(broker: Broker, now: dt.datetime) -> int:
    """Count the permission changes made outside Warren in the last 7 days. The count is capped at 1,000."""
    since = int((now - dt.timedelta(days=7)).timestamp() * 1000)
    return AccessChange.objects.filter(broker=broker, by_whom="", at_ms__gte=since)[:1_000].count()


def _describe_history_gaps(reading: AccessSeen, began_ms: int, ended_ms: int) -> Iterator[str]:
    """Yield a warning for each gap in the permission history that affects the compared period."""
    if reading.first_ms is None or reading.at_ms is None:
        yield "Warren has not read this broker's permissions yet."
        return
    if 0 < began_ms < reading.first_ms:
        yield f"History starts at {formats.format_full_time(reading.first_ms)}. Earlier changes are unknown."
    if ended_ms > reading.at_ms + _SELDOM_MS:
        yield f"Permissions were last read at {formats.format_full_time(reading.at_ms)}. Later changes are unknown."
    for moment in (began_ms, ended_ms):
        rows = AccessChange.objects.filter(broker=reading.broker, since_ms__lt=moment, at_ms__gt=moment)
        gap = rows.filter(at_ms__gt=F("since_ms") + _SELDOM_MS).first()
        if gap is not None:
            since, at = formats.format_full_time(gap.since_ms), formats.format_full_time(gap.at_ms)
            yield f"Permissions were not read between {since} and {at}, so changes in that period have no exact time."


def _build_history_entry(row: AccessChange) -> HistoryEntry:
    change = Change(history.get_record_key(row), row.before, row.after)
    who = row.by_whom or (f"{row.author} (on the broker)" if row.author else OUTSIDE)
    return HistoryEntry(
        describe_change(change, password=row.password),
        who,
        _ms_to_datetime(row.at_ms),
        _ms_to_datetime(row.since_ms),
        row.plan_id,
    )


def _ms_to_optional_datetime(ms: int | None) -> dt.datetime | None:
    return None if ms is None else _ms_to_datetime(ms)


def _ms_to_datetime(ms: int) -> dt.datetime:
    return dt.datetime.fromtimestamp(ms / 1000, dt.UTC)
