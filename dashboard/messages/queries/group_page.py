"""Loads the details of a group of similar dead letters, for its page and the API."""

import datetime as dt
from collections.abc import Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import cached_property
from typing import Final

import numpy as np
from django.db.models import Q
from django.http import Http404

from brokers.core.text import formats
from brokers.core.units.plurals import format_message_count
from brokers.messages.content.failure_details import FailureDetails
from brokers.messages.content.reading import ContentReader, load_content_reader
from brokers.messages.index.fields import (
    FieldSummary,
    FieldValue,
    load_columns,
    select_distinctive_fields,
    summarize_fields,
)
from brokers.messages.index.group_rows import OTHER
from brokers.messages.index.index import GroupSummary, Mask, Rows, load_summary
from brokers.messages.index.segments import iter_messages
from brokers.messages.index.selection import SelectedMessages, Selection, select_messages
from brokers.messages.models import FailureGroup, GroupEvent, Scan, ScanGroup
from brokers.registry.models import Broker
from brokers.timeline.annotations.models import DEPLOY_WINDOW_MS, Annotation
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission, Rights
from dashboard.messages.queries.group_history import HistoryEntry, load_failure_group_events
from dashboard.messages.queries.histogram import EventMarker, Histogram, build_histogram
from dashboard.messages.queries.scan_status import datetime_from_ms
from dashboard.messages.queries.selected import get_scan_messages_url

SAMPLES: Final = 9
_MAX_NOTES: Final = 200
_FIELD_SOURCES: Final = {"body": "Body", "header": "Header", "property": "Property"}
_NOTE_ICONS: Final = {"deploy": "deploy", "rollback": "rollback", "incident": "alert"}


@dataclass(frozen=True, slots=True)
class FieldValueRow:
    """One value of a message field, with a link to the messages that have this value."""

    value: str
    count: int
    percent: str
    width: str
    tip: str
    url: str


@dataclass(frozen=True, slots=True)
class CommonFieldValues:
    """The most common values of one message field, such as a header or a key in the body."""

    name: str
    label: str
    source: str
    values: tuple[FieldValueRow, ...]


def get_failure_group_or_404(rights: Rights, broker: Broker, vhost: str, queue: str, key: str) -> FailureGroup:
    """Return a stored group of dead letters by its key. Raises Http404 or RefusedError."""
    require_permission(rights, Permission.PEEK, broker, vhost, queue)
    group = broker.failure_groups.filter(vhost=vhost, queue=queue, key=key).first()
    if group is None:
        raise Http404("This failure group does not exist. Peek at the queue to see its current groups.")
    return group


class DeadLetterGroupDetails:
    """Properties are computed on first use and can raise ScanUnavailableError."""

    def __init__(self, scan: Scan, scanned: ScanGroup) -> None:
        self.scan = scan
        self.scanned = scanned
        self.group = scanned.group
        self.selection = Selection(groups=(scanned.group.key,))

    @cached_property
    def summary(self) -> GroupSummary:
        return load_summary(self.scan, self.scanned)

    @cached_property
    def selected_messages(self) -> SelectedMessages:
        return select_messages(self.scan, self.selection)

    @cached_property
    def reader(self) -> ContentReader:
        return load_content_reader(self.scan.queue)

    @cached_property
    def events(self) -> list[GroupEvent]:
        return load_failure_group_events(self.group)

    @property
    def first_seen(self) -> dt.datetime | None:
        return datetime_from_ms(self.group.first_failure_s * 1000) if self.group.first_failure_s else None

    @property
    def last_failure_timestamp(self) -> int | None:
        """In Unix seconds. This includes replayed messages that failed again."""
        returns = [event.at_ms // 1000 for event in self.events if event.kind == GroupEvent.Kind.CAME_BACK]
        return max(
            filter(
                None, (self.selected_messages.index.get_failure_time_range(self._group_membership_mask)[1], *returns)
            ),
            default=None,
        )

    @property
    def found_at(self) -> dt.datetime | None:
        return datetime_from_ms(self.scanned.found_ms or self.scan.scanned_ms)

    @property
    def last_seen(self) -> dt.datetime | None:
        return datetime_from_ms(self.last_failure_timestamp * 1000) if self.last_failure_timestamp else None

    @property
    def percent_of_scanned_messages(self) -> str:
        """This group's size as a percentage of all scanned messages that are still in the queue."""
        return format_percent(
            self.selected_messages.count / max(1, int(self.selected_messages.index.remaining_mask.sum()))
        )

    @cached_property
    def failure(self) -> FailureDetails:
        """The exception and stack trace of the latest failure."""
        if self.group.key == OTHER:
            return FailureDetails()
        selected = self.selected_messages
        rows = self._list_rows_newest_first(selected.mask if selected.count else self._group_membership_mask)
        return self.reader.read(next(iter_messages(self.scan, selected.index, rows)).raw).failure_details

    @cached_property
    def histogram(self) -> Histogram | None:
        index, mask = self.selected_messages.index, self.selected_messages.mask
        removed = [] if self.scan.is_archive else [pair for event in self.events for pair in event.failures]
        now_ms = max([self.scan.scanned_ms or 0, *(event.at_ms for event in self.events if event.count)])
        failed, came_back = (
            index.get_failure_times(mask & ~index.repeated_failures_mask),
            index.get_failure_times(mask & index.repeated_failures_mask),
        )
        return build_histogram(failed, came_back, removed, now_ms // 1000)

    @property
    def histogram_legend(self) -> list[tuple[str, str, int]]:
        """The CSS class, label and total of each series in the histogram."""
        buckets = self.histogram.buckets if self.histogram else []
        return [
            ("", "Failed once", sum(bucket.failed for bucket in buckets)),
            ("col--back", "Came back", sum(bucket.came_back for bucket in buckets)),
            ("col--gone", "Replayed or removed", sum(bucket.removed for bucket in buckets)),
        ]

    @property
    def count_without_failure_time(self) -> int:
        """How many messages have no failure time, and so are not in the histogram."""
        return self.selected_messages.count - len(
            self.selected_messages.index.get_failure_times(self.selected_messages.mask)
        )

    @cached_property
    def field_summaries(self) -> list[FieldSummary]:
        """The fields that have the same value in several of this group's messages, most distinctive first."""
        others = self.selected_messages.index.remaining_mask & ~self._group_membership_mask
        return summarize_fields(load_columns(self.scan), self.selected_messages.mask, others)

    def get_displayed_fields(self, added: Sequence[str]) -> list[CommonFieldValues]:
        """Return the fields that best distinguish this group, followed by any others that are named in `added`."""
        shown = select_distinctive_fields(self.field_summaries)
        shown += [field for field in self.field_summaries if field.name in added and field not in shown]
        return [self._format_common_field_values(field) for field in shown]

    def pick_sample_rows(self) -> Rows:
        """Return the rows of the sample messages: the newest, the oldest, and some spread evenly between them."""
        rows = self._list_rows_newest_first(self.selected_messages.mask)
        return rows[np.linspace(0, len(rows) - 1, min(SAMPLES, len(rows))).round().astype(np.intp)]

    def list_chart_notes(self, rights: Rights) -> list[Annotation]:
        """Return the deploys, incidents and notes for the queues involved in these failures, newest first."""
        group, histogram = self.group, self.histogram
        if histogram is None:
            return []
        places = Q(broker=None) | Q(broker_id=group.broker_id, vhost=group.vhost)
        if rights.can_see_whole_broker(group.broker_id):
            places |= Q(broker_id=group.broker_id, vhost=None)
        start_ms = min(histogram.start_s, group.first_failure_s or histogram.start_s) * 1000 - DEPLOY_WINDOW_MS
        notes = Annotation.objects.filter(places, at_ms__range=(start_ms, histogram.end_s * 1000))[:_MAX_NOTES]
        source = self.summary.source_queue
        # If the source queue is unknown, a note about any queue may be relevant.
        return [
            note
            for note in notes
            if not (note.queues and source) or any(fnmatchcase(name, note.queues) for name in (source, group.queue))
        ]

    def build_chart_markers(self, history: Sequence[HistoryEntry], notes: Sequence[Annotation]) -> list[EventMarker]:
        """Return the replays and chart notes within the histogram's time range."""
        flags = [
            EventMarker(entry.at_ms // 1000, "replay", "Replay", format_message_count(entry.count))
            for entry in history
            if entry.kind == GroupEvent.Kind.REPLAYED
        ]
        for note in notes:
            kind = Annotation.Kind(note.kind)
            flags.append(EventMarker(note.at_ms // 1000, _NOTE_ICONS.get(note.kind, "book"), kind.label, note.text))
        return self.histogram.place_markers_on_time_axis(flags) if self.histogram else []

    @cached_property
    def _group_membership_mask(self) -> Mask:
        """A boolean mask that selects this group's messages, including those removed since the scan."""
        return self.selected_messages.index.build_mask_for_groups(self.selection.groups)

    def _list_rows_newest_first(self, mask: Mask) -> Rows:
        index = self.selected_messages.index
        rows = index.list_rows(mask)
        order: Rows = np.argsort(index.records["failed_s"][rows], kind="stable")
        return rows[order[::-1]]

    def _format_common_field_values(self, field: FieldSummary) -> CommonFieldValues:
        values = tuple(
            FieldValueRow(
                value.value,
                value.count,
                format_percent(value.share),
                f"{max(2, 100 * value.share):.0f}%",
                _describe_value_frequency(value),
                get_scan_messages_url(
                    self.scan, Selection(groups=(self.group.key,), field=field.name, values=(value.value,))
                ),
            )
            for value in field.values
        )
        return CommonFieldValues(field.name, *split_field_into_label_and_source(field.name), values)


def split_field_into_label_and_source(name: str) -> tuple[str, str]:
    """The source is the part of the message that contains the field, such as the headers or the body."""
    source, _, label = name.partition(".")
    if source in _FIELD_SOURCES:
        return (formats.escape_bidi_controls(label), _FIELD_SOURCES[source])
    return (name, "Original" if name == "routing_key" else "Failure")


def _describe_value_frequency(value: FieldValue) -> str:
    text = f"{value.value}: {format_percent(value.share)} of this group"
    return text if value.share_elsewhere is None else f"{text}, {format_percent(value.share_elsewhere)} of other groups"


def format_percent(share: float) -> str:
    """Show fractions close to 0 or 1 as `<1%` or `>99%`, because rounding them would hide rare cases."""
    return "<1%" if 0 < share < 0.01 else ">99%" if 0.99 < share < 1 else f"{share:.0%}"
