"""The list of dead-letter queues, built without reading any messages."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum
from functools import partial
from typing import Any

import msgspec
import numpy as np
from numpy.typing import NDArray
from pydantic import BaseModel, Field

from brokers.core.arrays import Flags, Floats
from brokers.core.clock import HOUR_MS
from brokers.core.text import formats
from brokers.core.text.queue_links import build_dead_letters_url, build_replay_form_url
from brokers.metrics.series.collected import include_collected
from brokers.metrics.series.metrics import Kind
from brokers.metrics.series.read import find_history_start_ms
from brokers.rabbitmq.dead_letters.problems import Code, DeadLetterProblem
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.registry.details import QueueDetail
from brokers.status.text import dead_letter_routes as descriptions
from brokers.status.text.dead_letter_routes import LabelWithTooltip
from dashboard.accounts.rights import Permission, Rights
from dashboard.common.lists.columns import Indices
from dashboard.common.lists.listing import Listing, Row
from dashboard.common.lists.query import ListQuery, QuickFilter, declare_choice_filter, declare_text_filter
from dashboard.common.lists.selection import Selection, compute_sort_order
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.metrics.metric_cells import describe_lag_calculation
from dashboard.common.queues.arrays import BrokerQueues, QueueRows
from dashboard.common.queues.queue_line import (
    COLLECTED_COLUMN,
    QueueColumn,
    QueueRowData,
    add_sparkline_values,
    build_metric_column,
    build_queue_row_data,
    build_text_sort_function,
)
from dashboard.common.queues.visible_queues import build_visible_queue_rows
from dashboard.core.cells import Cell, Cells
from dashboard.core.lag_accuracy import ABOUT, AT_LEAST
from dashboard.messages.lists import summary
from dashboard.messages.lists.last_day import get_queue_depths_for_last_24h
from dashboard.messages.lists.lost_messages import SHOWN, LossyQueueGroup, find_queues_losing_dead_letters

OLD_S = 7 * 86_400


class Show(StrEnum):
    """Which dead-letter queues are listed."""

    WITH_MESSAGES = "letters"
    ALL = "all"
    GROWING = "growing"
    OLD = "old"


@dataclass(frozen=True, slots=True, kw_only=True)
class LettersQuery(ListQuery):
    """The filters of the dead-letter queue list."""

    vhost: str = declare_text_filter("Exact vhost name.", "All vhosts")
    show: Show = declare_choice_filter(
        Show.WITH_MESSAGES,
        "By default, queues that have messages. `old`: the oldest message arrived over 7 days ago.",
        QuickFilter(Show.WITH_MESSAGES, "With messages"),
        QuickFilter(Show.ALL, "All", "Queues that receive dead letters, or are named like a dead-letter queue"),
        QuickFilter(Show.GROWING, "Growing", "More messages than a minute ago"),
        QuickFilter(Show.OLD, "Older than 7 days", "The oldest message arrived more than 7 days ago"),
        word="filter",
        unset=Show.ALL,
    )
    sort: str = "-letters"


class LetterFault(BaseModel):
    """A dead-letter misconfiguration found in the broker's definitions.

    `code` identifies the kind of problem. Each kind sets only some of the other fields.
    """

    code: Code
    sentence: str
    exchange: str | None
    key: str | None = Field(description="A routing key, or a topic binding pattern.")
    queues: list[str] | None = Field(description="The queues in the dead-letter loop, starting with this queue.")
    reasons: list[Reason] | None = Field(description="Messages dead-lettered for these reasons are lost.")
    ttl_ms: int | None
    policy: str | None
    kept: bool = Field(description="The messages stay in the queue instead of being lost.")
    unused_ms: int | None = Field(None, description="The queue is deleted after being unused for this long.")


class LostLetters(BaseModel):
    """Queues in one vhost that lose dead-lettered messages for the same reason."""

    vhost: str
    name: str = Field(description="The first of the queues, sorted by name.")
    queues: int
    fault: LetterFault


def _serialize_misconfiguration(fault: DeadLetterProblem, detail: str) -> dict[str, Any]:
    fields = {name: value or None for name, value in msgspec.structs.asdict(fault).items()}
    return fields | {
        "exchange": fault.exchange if fault.code in {Code.NO_EXCHANGE, Code.NO_ROUTE} else None,
        "key": fault.key if fault.code is Code.NO_ROUTE else None,
        "ttl_ms": fault.ttl_ms,
        "kept": fault.kept,
        "sentence": detail,
    }


def _serialize_misconfigured_queues(group: LossyQueueGroup) -> dict[str, Any]:
    fault = _serialize_misconfiguration(group.fault, group.detail)
    return {"vhost": group.vhost, "name": group.name, "queues": group.queues, "fault": fault}


def _render_message_count_cell(line: QueueRowData) -> Cell:
    count = line.get_metric_with_collected("total")
    return cell_builders.build_count_cell(count, line.explain_why_metric_is_unknown("total"))


def _render_growth_cell(line: QueueRowData) -> Cell:
    """Render the queue's growth in whole messages per minute."""
    a_minute = line.get_metric_with_collected("growth")
    if np.isnan(a_minute):
        return Cell(text=formats.UNKNOWN, unknown=line.explain_why_metric_is_unknown("growth"))
    rounded = round(a_minute)
    return Cell(
        text=f"+{formats.format_count(rounded)}" if rounded > 0 else formats.format_count(rounded), zero=rounded == 0
    )


def _render_oldest_message_age_cell(line: QueueRowData) -> Cell:
    seconds, source = line.get_metric_with_collected("time_lag"), line.get_metric("lag_source")
    if np.isnan(seconds):
        return Cell(text=formats.UNKNOWN, unknown=line.explain_why_metric_is_unknown("time_lag"))
    if not line.get_metric_with_collected("total") > 0:
        return Cell(text="no messages", zero=True)
    if line.collected:
        source = AT_LEAST
    sign = {AT_LEAST: "> ", ABOUT: "~ "}.get(int(source), "") if not np.isnan(source) else ""
    # The largest unit is precise enough for an age.
    unit = next((size for size in (3600, 60) if seconds >= size), 1)
    return Cell(text=f"{sign}{formats.format_duration(seconds // unit * unit)}", exact=describe_lag_calculation(source))


COLUMNS: tuple[QueueColumn, ...] = (
    QueueColumn(key="name", head="Queue", order=build_text_sort_function("name"), value=lambda line: line.queue.name),
    QueueColumn(key="vhost", value=lambda line: line.queue.vhost),
    QueueColumn(key="type", says="Null if unknown.", value=lambda line: line.detail.type, kind=str | None),
    build_metric_column(
        "letters",
        "Messages",
        "Ready and unacked messages, and those that following moved to the archive",
        _render_message_count_cell,
        measure="total",
        with_collected=True,
    ),
    QueueColumn(
        key="day",
        head="24 h",
        says="Queue depth over the last 24 hours",
        css="m0",
        cell=lambda line: cell_builders.build_sparkline_cell(line.past, floor=50),
        field=lambda _: "day.dead.spark",
    ),
    build_metric_column(
        "growth",
        "Per minute",
        "How fast the queue grew over the last minute",
        _render_growth_cell,
        css="m0",
        with_collected=True,
    ),
    QueueColumn(
        key="sources",
        head="Sources",
        says="Queues that dead-letter to this queue, sorted by name",
        css="m0",
        value=lambda line: line.detail.dead_letters_of,
        kind=list[str],
    ),
    QueueColumn(
        key="source_count",
        says="The total number of source queues.",
        value=lambda line: line.detail.dead_letter_sources,
        kind=int,
    ),
    QueueColumn(
        key="only_named",
        says="The queue was identified as a dead-letter queue only by its name.",
        value=lambda line: not line.detail.dead_letters_of,
        kind=bool,
    ),
    QueueColumn(
        key="reasons",
        says="Possible dead-letter reasons, based on the source queues' settings",
        value=lambda line: line.detail.dead_letter_reasons,
        kind=list[Reason],
    ),
    QueueColumn(
        key="faults",
        says="Configuration problems found in the definitions.",
        value=lambda line: [
            _serialize_misconfiguration(fault, descriptions.describe_dlq_misconfiguration(fault).full)
            for fault in line.detail.dead_letter_faults
        ],
        kind=list[LetterFault],
    ),
    build_metric_column(
        "oldest",
        "Oldest",
        "Age of the oldest message",
        _render_oldest_message_age_cell,
        measure="time_lag",
        with_collected=True,
        css="p2",
        depends_on=lambda line: (
            line.get_metric("lag_source"),
            bool(line.collected),
            line.get_metric_with_collected("total") > 0,
        ),
    ),
    QueueColumn(key="lag_source", says="How the age of the oldest message was determined.", measure="lag_source"),
    COLLECTED_COLUMN,
)


@dataclass(frozen=True, slots=True, kw_only=True)
class DeadLetterQueueRow(Row):
    detail: QueueDetail
    broker_id: int

    @property
    def permission_scope(self) -> tuple[int, str, str]:
        """The broker ID, vhost and queue to check permissions against."""
        return self.broker_id, self.vhost, self.name

    @property
    def replay_url(self) -> str:
        """The URL of the replay form, or "" for streams and exclusive queues."""
        if self.detail.type == "stream" or self.detail.exclusive:
            return ""
        return build_replay_form_url(self.broker_id, self.vhost, self.name)

    @property
    def is_detected_by_name_only(self) -> bool:
        return not self.detail.dead_letters_of

    @property
    def source_queues_label(self) -> LabelWithTooltip:
        """A description of the queues that dead-letter to this one, and why they may."""
        sources = descriptions.describe_source_queues(self.detail)
        reasons = descriptions.describe_dead_letter_reasons(self.detail.dead_letter_reasons)
        return replace(sources, full=f"{sources.full} {reasons}".strip())

    @property
    def misconfiguration_labels(self) -> tuple[LabelWithTooltip, ...]:
        return tuple(descriptions.describe_dlq_misconfiguration(fault) for fault in self.detail.dead_letter_faults)

    @property
    def static_content(self) -> object:
        return (
            self.stale,
            self.detail.type or "",
            self.source_queues_label.full,
            str(self.misconfiguration_labels),
        )


class DeadLetters(Listing[LettersQuery, QueueRows, QueueRowData]):
    """A dead-letter queue, identified by the topology or by its name."""

    name = "dead_letters"
    path = "dead-letters"
    thing, things = "dead-letter queue", "dead-letter queues"
    says = (
        "The broker's dead-letter queues that you can access, identified by routing or by name. No messages are read."
    )
    api_sort = "-letters"
    api_names = ("DeadLetterQueue", "LettersSort")
    template = "messages/dead_letters/list.html"
    swap_template = ""
    api_tag = "dead letters"
    api_fields = {"lost": list[LostLetters]}
    query = LettersQuery
    columns = COLUMNS

    def get_extra_api_fields(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> Mapping[str, Any]:
        return {
            "lost": [
                _serialize_misconfigured_queues(group)
                for group in find_queues_losing_dead_letters(build_visible_queue_rows(rights, all_facts).parts)
            ]
        }

    def load_rows(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> QueueRows:
        """Return the dead-letter queues that the user can see, identified by topology or by name."""
        parts = build_visible_queue_rows(rights, all_facts).parts
        dead = (part.visible[(part.traits.dead | part.traits.named)[part.visible]] for part in parts)
        return QueueRows(replace(part, visible=visible) for part, visible in zip(parts, dead, strict=True))

    def filter_and_sort_rows(self, rows: QueueRows, query: LettersQuery) -> Selection:
        in_scope = _build_vhost_mask(rows, query.vhost)
        flags = {show: flag & in_scope for show, flag in _build_filter_masks(rows).items()}
        kept = np.flatnonzero(flags[query.show])
        order = self.get_sort_function(query.sort_key) or build_text_sort_function("name")
        ties = (rows.part[kept], rows.get_text_column("vhost").codes[kept], rows.get_text_column("name").codes[kept])
        ordered = kept[compute_sort_order(order(rows)[kept], ties, descending=query.is_descending)]
        return Selection(ordered, {show.value: int(flag.sum()) for show, flag in flags.items()})

    def get_row_data(self, rows: QueueRows, chosen: Indices) -> Sequence[QueueRowData]:
        return build_queue_row_data(rows, chosen)

    def add_sparklines(self, rows: QueueRows, lines: Sequence[QueueRowData], *, live: bool) -> Sequence[QueueRowData]:
        def load_depths(part: BrokerQueues, slots: NDArray[np.uint32], places: Indices) -> Floats:
            at_ms = part.snapshot.at_ms if part.snapshot else 0
            # In a broker's first hour there are too few 15-minute steps to draw a line.
            if part.snapshot and (find_history_start_ms(part.broker_id) or 0) > at_ms - HOUR_MS:
                return include_collected(partial(part.snapshot.build_sparklines, Kind.QUEUE, slots), "total")
            return get_queue_depths_for_last_24h(
                part.broker_id, slots.tolist(), at_ms, rows.get_metric_with_collected("total")[places], read=live
            )

        return add_sparkline_values(rows, lines, load_depths)

    def build_row(self, line: QueueRowData, *, several: bool) -> DeadLetterQueueRow:
        queue, part = line.queue, line.part
        return DeadLetterQueueRow(
            key=line.key,
            name=queue.name,
            url=build_dead_letters_url(part.broker_id, queue.vhost, queue.name),
            vhost=queue.vhost,
            broker=part.broker if several else "",
            stale=not part.fresh,
            detail=line.detail,
            broker_id=part.broker_id,
        )

    def build_summary_cells(
        self, rows: QueueRows, selection: Selection, query: LettersQuery, broker: VisibleBrokerState | None
    ) -> Cells:
        return summary.build_summary_cells(rows, _build_vhost_mask(rows, query.vhost), selection.counts)

    def get_extra_page_context(
        self,
        rights: Rights,
        all_facts: Sequence[VisibleBrokerState],
        broker: VisibleBrokerState | None,
        now_ms: int,
        query: LettersQuery,
    ) -> tuple[Mapping[str, Any], Cells]:
        parts = self.load_rows(rights, all_facts).parts
        queues = ((part.broker_id, part.table.objects[row]) for part in parts for row in part.visible.tolist())
        places = ((broker_id, queue.vhost, queue.name) for broker_id, queue in queues)
        groups = [
            group
            for group in find_queues_losing_dead_letters(build_visible_queue_rows(rights, all_facts).parts)
            if query.vhost in {"", group.vhost}
        ]
        return {
            "lost": groups[:SHOWN],
            "more_lost": max(0, len(groups) - SHOWN),
            "may_replay": {place for place in places if rights.has_permission(Permission.REPLAY, *place)},
        }, {}


def _build_vhost_mask(rows: QueueRows, vhost: str) -> Flags:
    """Return a mask of the rows in a vhost, or of all rows if `vhost` is empty."""
    return rows.get_text_column("vhost").build_mask_of_matching_rows(lambda name: vhost in {"", name})


def _build_filter_masks(rows: QueueRows) -> dict[Show, Flags]:
    """A queue doesn't match a filter whose metric is unknown."""
    messages = rows.get_metric_with_collected("total")
    return {
        Show.WITH_MESSAGES: messages > 0,
        Show.ALL: np.ones(len(rows), dtype=np.bool_),
        Show.GROWING: rows.get_metric_with_collected("growth") >= summary.GROWS,
        Show.OLD: (messages > 0) & (rows.get_metric_with_collected("time_lag") >= OLD_S),
    }


DEAD_LETTERS = DeadLetters()
