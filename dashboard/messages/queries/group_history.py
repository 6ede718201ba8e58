"""Builds the history of a failure group, which is a set of dead letters with the same error."""

import datetime as dt
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Final

from django.db.models import Exists, OuterRef
from django.urls import reverse

from brokers.core.text import formats
from brokers.core.text.queue_links import get_failure_group_url
from brokers.messages.models import FailureGroup, GroupEvent
from brokers.timeline.annotations.models import DEPLOY_WINDOW_MS, Annotation
from dashboard.messages.queries.scan_status import datetime_from_ms

Kind = GroupEvent.Kind
FIRST_SEEN: Final = "first_seen"
CAME_BACK_ELSEWHERE: Final = "came_back_elsewhere"
_MAX_EVENTS: Final = 200


@dataclass(frozen=True, slots=True)
class HistoryEntry:
    kind: str
    at_ms: int
    by_whom: str = ""
    text: str = ""
    count: int = 0
    job_id: int | None = None
    replayed: int = 0
    other_group_url: str = ""

    @property
    def at(self) -> dt.datetime | None:
        return datetime_from_ms(self.at_ms)

    @property
    def job_url(self) -> str:
        return reverse("pages:replay", args=[self.job_id]) if self.job_id else ""

    @property
    def not_failed_again_count(self) -> int:
        return max(0, self.replayed - self.count)


def load_failure_group_events(group: FailureGroup) -> list[GroupEvent]:
    return list(group.events.order_by("-at_ms", "-pk")[:_MAX_EVENTS])


def build_group_history(
    group: FailureGroup, events: Sequence[GroupEvent], notes: Sequence[Annotation]
) -> list[HistoryEntry]:
    """Return the history of a group of similar dead letters, newest first.

    Events of the same type from the same job are merged into one entry. The oldest entry is the first failure. If
    `notes` records a deploy shortly before that failure, the entry mentions it. `notes` must be sorted newest first.
    """
    merged: dict[object, HistoryEntry] = {}
    for event in reversed(events):
        key = (event.kind, event.job_id) if event.job_id else event.pk
        earlier = merged.get(key, HistoryEntry(event.kind, event.at_ms))
        sent = sum(other.count for other in events if other.kind == Kind.REPLAYED and other.job_id == event.job_id)
        count = earlier.count + event.count
        merged[key] = HistoryEntry(event.kind, earlier.at_ms, event.by_whom, event.text, count, event.job_id, sent)
    entries = sorted(
        [*_find_new_errors_after_replay(events), *reversed(merged.values())],
        key=lambda entry: -entry.at_ms,
    )
    if group.first_failure_s:
        first_ms = group.first_failure_s * 1000
        entries.append(HistoryEntry(FIRST_SEEN, first_ms, text=_describe_time_since_deploy(first_ms, notes)))
    return entries


def _find_new_errors_after_replay(events: Sequence[GroupEvent]) -> Iterator[HistoryEntry]:
    """Yield history entries for replayed messages that failed again with a different error.

    An error doesn't count as different if other messages in the same replay already had it.
    """
    job_ids = {event.job_id for event in events if event.kind == Kind.REPLAYED and event.job_id}
    included = GroupEvent.objects.filter(kind=Kind.REPLAYED, job=OuterRef("job"), group=OuterRef("group"))
    returns = GroupEvent.objects.filter(~Exists(included), kind=Kind.CAME_BACK, job_id__in=job_ids)
    for event in returns.select_related("group")[:_MAX_EVENTS]:
        other = event.group
        url = get_failure_group_url(other.broker_id, other.vhost, other.queue, other.key)
        yield HistoryEntry(
            CAME_BACK_ELSEWHERE, event.at_ms, count=event.count, job_id=event.job_id, other_group_url=url
        )


def _describe_time_since_deploy(first_ms: int, notes: Sequence[Annotation]) -> str:
    for note in notes:
        if note.kind == Annotation.Kind.DEPLOY and 0 <= first_ms - note.at_ms <= DEPLOY_WINDOW_MS:
            return f"{formats.format_duration((first_ms - note.at_ms) / 1000)} after the deploy “{note.text}”"
    return ""
