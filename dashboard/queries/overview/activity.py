"""Overview's recent activity: changes made through Warren, merged with broker events."""

from __future__ import annotations

import datetime as dt
from collections.abc import Collection, Sequence
from dataclasses import dataclass
from itertools import groupby

from dashboard.accounts import trail
from dashboard.accounts.models import AuditEntry
from dashboard.accounts.rights import Rights
from dashboard.queries.activity import Activity, recent_activity
from dashboard.queries.overview.timeline import Day, TimelineEvent

SHOWN = 5


@dataclass(frozen=True, slots=True)
class ActivityRun:
    """Consecutive entries of one kind, because each kind has its own template."""

    changes: tuple[Activity, ...]
    events: tuple[TimelineEvent, ...]


def activity_runs(rights: Rights, broker_id: int | None, vhost: str, days: Sequence[Day]) -> list[ActivityRun]:
    """Return the newest changes and events, newest first."""
    entries: list[Activity | TimelineEvent] = [event for day in days for event in day.happenings]
    entries += recent_activity(rights, broker_id, vhost, limit=SHOWN)
    newest = sorted(entries, key=_time, reverse=True)[:SHOWN]
    return [
        ActivityRun(
            tuple(entry for entry in run if isinstance(entry, Activity)),
            tuple(entry for entry in run if isinstance(entry, TimelineEvent)),
        )
        for run in (list(group) for _, group in groupby(newest, key=type))
    ]


def activity_version(broker_ids: Collection[int], vhost: str) -> list[tuple[int, str]]:
    """Return a value that changes with the activity. Live views are shared, so it can't depend on the user."""
    entries = AuditEntry.objects.filter(broker_id__in=broker_ids).exclude(trail.NO_CHANGE)
    entries = entries.filter(vhost=vhost) if vhost else entries
    return list(entries.order_by("-id").values_list("id", "outcome")[:SHOWN])


def _time(entry: Activity | TimelineEvent) -> dt.datetime:
    return entry.entry.at if isinstance(entry, Activity) else entry.at
