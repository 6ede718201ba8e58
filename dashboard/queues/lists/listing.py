"""The queue list, for one broker or all brokers that the user can access."""

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from brokers.core.arrays import Floats
from brokers.core.text.queue_links import build_queue_url
from brokers.core.text.wording import format_truncated_list
from brokers.metrics.series.metrics import Kind
from brokers.teams.document import NO_TEAM
from dashboard.accounts.rights import Rights
from dashboard.cluster.queries.collector.broker_polling import build_polling_summary, load_poll_state
from dashboard.common.lists.columns import Indices, Tag
from dashboard.common.lists.listing import Listing, Row
from dashboard.common.lists.selection import Selection
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.queues.arrays import BrokerQueues, QueueRows
from dashboard.common.queues.owners import list_owner_names
from dashboard.common.queues.queue_line import QueueRowData, add_sparkline_values, build_queue_row_data
from dashboard.common.queues.state_names import STATE_BADGES, State
from dashboard.common.queues.visible_queues import build_visible_queue_rows
from dashboard.core.batch import run_query_once_per_batch
from dashboard.core.cells import Cell, Cells
from dashboard.queues.lists import summary
from dashboard.queues.lists.columns import COLUMNS
from dashboard.queues.lists.query import QueuesQuery
from dashboard.queues.lists.select import filter_and_sort_queues

# The maximum number of dead-letter sources named in a tooltip.
_NAMED = 5


class Queues(Listing[QueuesQuery, QueueRows, QueueRowData]):
    """A queue in a list."""

    name = "queues"
    path = "queues"
    thing, things = "queue", "queues"
    says = "List a broker’s queues. A queue must match all filters."
    api_names = ("QueueItem", "Sort")
    kept_columns = "queue_columns"
    operations = ("queue.purge", "queue.delete")
    declares = "queue.declare"
    query = QueuesQuery
    columns = tuple(COLUMNS.values())

    def load_rows(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> QueueRows:
        return build_visible_queue_rows(rights, all_facts)

    def filter_and_sort_rows(self, rows: QueueRows, query: QueuesQuery) -> Selection:
        return filter_and_sort_queues(rows, query)

    def get_row_data(self, rows: QueueRows, chosen: Indices) -> Sequence[QueueRowData]:
        return build_queue_row_data(rows, chosen)

    def add_sparklines(self, rows: QueueRows, lines: Sequence[QueueRowData], *, live: bool) -> Sequence[QueueRowData]:
        def load_sparklines_for_last_hour(part: BrokerQueues, slots: NDArray[np.uint32], _: Indices) -> Floats:
            if not part.snapshot:
                return np.empty((len(slots), 0))
            return part.snapshot.build_sparklines(Kind.QUEUE, slots, "ready")

        return add_sparkline_values(rows, lines, load_sparklines_for_last_hour)

    def get_operation_targets(self, line: QueueRowData) -> Mapping[str, dict[str, str]]:
        return {line.key: {"vhost": line.queue.vhost, "name": line.queue.name}}

    def build_row(self, line: QueueRowData, *, several: bool) -> Row:
        queue = line.queue
        return Row(
            key=line.key,
            name=queue.name,
            url=build_queue_url(line.broker_id, queue.vhost, queue.name),
            vhost=queue.vhost,
            broker=line.broker if several else "",
            edge=line.badges[0].edge,
            stale=line.state is State.STALE,
            tags=_build_dlq_tags(line),
        )

    def get_filter_options(self, rows: QueueRows) -> Mapping[str, Mapping[str, str]]:
        """Return the dropdowns' options. Type and Owner offer only the values that some queue has."""
        states = {state.value: STATE_BADGES[state].word for state in State}
        # The State column refines this state by the backlog.
        states[State.OK.value] = "Keeping up, catching up or lagging"
        options = {"type": {value: value for value in rows.get_text_column("type").list_used_values()}, "state": states}
        if teams := list_owner_names(rows):
            options["owner"] = {**{name: name for name in teams}, NO_TEAM: "No owner"}
        return options

    def list_empty_columns(self, rows: QueueRows) -> tuple[str, ...]:
        """Return the keys of the columns to hide because no queue has an owner or is collected."""
        is_used = {"owner": bool(list_owner_names(rows)), "collected_count": (rows.get_metric("collected") >= 0).any()}
        return tuple(key for key in is_used if not is_used[key])

    def build_summary_cells(
        self, rows: QueueRows, selection: Selection, query: QueuesQuery, broker: VisibleBrokerState | None
    ) -> Cells:
        return {
            "page.matching": Cell(
                text=summary.summarize_matching_queues(rows, selection, query, broker.name if broker else "")
            ),
            "page.waiting": Cell(text=summary.describe_backlogs(rows, selection)),
        }

    def get_extra_page_context(
        self,
        rights: Rights,
        all_facts: Sequence[VisibleBrokerState],
        broker: VisibleBrokerState | None,
        now_ms: int,
        query: QueuesQuery,
    ) -> tuple[Mapping[str, Any], Cells]:
        """Return the broker's polling status for display, if the list covers a single broker."""
        if broker is None:
            return {}, {}
        return run_query_once_per_batch(("polling", broker.id), lambda: _build_polling_status_context(broker, now_ms))


def _build_polling_status_context(broker: VisibleBrokerState, now_ms: int) -> tuple[Mapping[str, Any], Cells]:
    poll = load_poll_state(broker)
    if poll is None:
        return {}, {}
    keys = {"often_key": f"b.{broker.id}.poll.often", "share_key": f"b.{broker.id}.poll.share"}
    return {"polled": keys}, build_polling_summary(poll, now_ms, broker.snapshot).cells


def _build_dlq_tags(line: QueueRowData) -> tuple[Tag, ...]:
    if not line.detail.is_dead_letter_queue:
        return ()
    sources = line.detail.dead_letters_of
    if not sources and line.detail.dead_letter_override:
        return (Tag("DLQ", "A member marked this queue as a dead-letter queue.", "tag--dlq"),)
    if not sources:
        return (Tag("named DLQ", "Named like a dead-letter queue, but no known queue dead-letters to it.", "tag--dlq"),)
    names = format_truncated_list(sources[:_NAMED], line.detail.dead_letter_sources)
    return (Tag("DLQ", f"This queue receives dead letters from {names}.", "tag--dlq"),)


QUEUES = Queues()
