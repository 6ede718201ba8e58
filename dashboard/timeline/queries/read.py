"""Merges all kinds of events into one timeline.

Users with the same permissions get the same timeline, so their live updates can share one result.
"""

from collections.abc import Collection, Iterable
from dataclasses import dataclass, replace
from typing import Final

from brokers.core.clock import DAY_MS, HOUR_MS
from dashboard.accounts.rights import Rights
from dashboard.timeline.queries.actions import read_audit_log_events
from dashboard.timeline.queries.alerts import read_alert_events
from dashboard.timeline.queries.event import FREQUENT, Category, Event, Position
from dashboard.timeline.queries.notes import read_notes
from dashboard.timeline.queries.observations import read_access_changes, read_node_events, read_observed_changes
from dashboard.timeline.queries.periods import read_downtimes, read_temporary_queue_summaries
from dashboard.timeline.queries.problems import read_problem_events
from dashboard.timeline.queries.selection import EventSelection, TimelineTarget, convert_targets_to_scopes

ALL: Final = frozenset(Category)
# Short lists and charts have no space for routine churn.
NOTABLE: Final = ALL - {Category.TEMPORARY}
# An object's activity omits events that concern its whole vhost or broker.
OF_OBJECTS: Final = NOTABLE - {Category.NODES, Category.ACCESS, Category.DOWNTIME}
LOOKBACK_MS: Final = HOUR_MS
# A note with a duration can reach into the lookback period. If it began longer ago than this, it is not a change.
_MAX_LEAD_TIME_MS: Final = DAY_MS
MAX_MARKERS: Final = 200
# The cheapest sources come first, because their events shorten the period that the others read.
_SOURCES: Final = (
    read_notes,
    read_node_events,
    read_observed_changes,
    read_audit_log_events,
    read_access_changes,
    read_alert_events,
    read_problem_events,
    read_temporary_queue_summaries,
    read_downtimes,
)


@dataclass(frozen=True, slots=True)
class Timeline:
    """One page of events, newest first. For the next page, call `read_timeline` with `before=timeline.older`."""

    events: tuple[Event, ...]
    older: Position | None


def read_timeline(
    rights: Rights,
    target: TimelineTarget,
    *,
    limit: int = 50,
    categories: Collection[Category] = ALL,
    search: str = "",
    since_ms: int | None = None,
    until_ms: int | None = None,
    before: Position | None = None,
    open_alerts: bool = True,
) -> Timeline:
    """Return one page of timeline events for a broker, vhost, queue, exchange or policy.

    A queue or exchange also gets the events of related objects, such as the policies that apply to it.
    """
    selection = EventSelection(
        rights,
        *convert_targets_to_scopes(rights, [target]),
        frozenset(categories),
        limit + 1,
        since_ms,
        until_ms,
        search,
        open_alerts=open_alerts,
    )
    events: list[Event] = []
    if before is not None and (until_ms is None or before.at_ms <= until_ms):
        # Any number of events can share a millisecond, so the rest of that millisecond is read separately.
        tied = _read_all_events(replace(selection, since_ms=before.at_ms, until_ms=before.at_ms, limit=10**6))
        events = [event for event in tied if event.at_ms == before.at_ms and event.position < before]
        selection = replace(selection, until_ms=before.at_ms - 1)
    events += _read_all_events(selection)
    return Timeline(tuple(events[:limit]), events[limit - 1].position if len(events) > limit else None)


def list_changes_in_preceding_hour(
    rights: Rights, target: TimelineTarget, start_ms: int, limit: int = 8, *, categories: Collection[Category] = NOTABLE
) -> tuple[Event, ...]:
    """Return the changes to `target` and its related objects in the hour before `start_ms`, newest first."""
    wanted = frozenset(categories) - {Category.ALERTS, Category.PROBLEMS, Category.DOWNTIME}
    selection = EventSelection(
        rights,
        *convert_targets_to_scopes(rights, [target]),
        wanted,
        limit,
        start_ms - LOOKBACK_MS,
        start_ms,
        by_earliest_time=True,
    )
    changes = _read_all_events(replace(selection, categories=wanted - FREQUENT))
    changes = [event for event in changes if start_ms - event.at_ms <= _MAX_LEAD_TIME_MS]
    most_symptoms = max(limit // 2, limit - len(changes))
    symptoms = _read_all_events(replace(selection, categories=wanted & FREQUENT))[:most_symptoms]
    events = _sort_newest_first([*changes[: limit - len(symptoms)], *symptoms])
    return tuple(replace(event, lead_time=_format_how_long_before(start_ms - event.at_ms)) for event in events)


def list_chart_markers(
    rights: Rights, targets: Iterable[TimelineTarget], end_ms: int | None = None
) -> tuple[Event, ...]:
    """Return the latest events to mark on charts, or the events around `end_ms` if it is given."""
    targets = tuple(targets)
    places, brokers = convert_targets_to_scopes(rights, targets)
    # On a chart of a whole broker or vhost, every queue's consumers would be noise.
    hidden = {Category.ACCESS} if all(place.objects for place in places) else {Category.ACCESS, Category.CONSUMERS}
    selection = EventSelection(
        rights, places, brokers, NOTABLE - hidden - {Category.PROBLEMS}, MAX_MARKERS, alerts_on=targets
    )
    later: list[Event] = []
    if end_ms is not None:
        later = _read_all_events(replace(selection, since_ms=end_ms + 1, oldest_first=True))[-MAX_MARKERS // 2 :]
    return tuple([*later, *_read_all_events(replace(selection, until_ms=end_ms))][:MAX_MARKERS])


def _read_all_events(selection: EventSelection) -> list[Event]:
    """Return at least the first `limit` events in the selection's order, sorted newest first."""
    events: list[Event] = []
    for source in _SOURCES if selection.places else ():
        events = _sort_newest_first((*events, *source(selection)))
        if len(events) >= selection.limit > 0 and not selection.oldest_first:
            selection = replace(selection, since_ms=max(events[selection.limit - 1].at_ms, selection.since_ms or 0))
    return events


def _sort_newest_first(events: Iterable[Event]) -> list[Event]:
    return sorted(events, key=lambda event: event.position, reverse=True)


def _format_how_long_before(milliseconds: int) -> str:
    if milliseconds < 1000:
        return "At about the same time"
    return f"{milliseconds // 1000} s before" if milliseconds < 60_000 else f"{milliseconds // 60_000:,} min before"
