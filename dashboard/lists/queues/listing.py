"""The list of queues, over all brokers that a person sees or one."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

import numpy as np
from numpy.typing import NDArray

from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells
from dashboard.lists.columns import Floats, Indices, Tag
from dashboard.lists.listing import Listing, Row
from dashboard.lists.queue_line import QueueLine, lines_of, with_past
from dashboard.lists.queues import sentences
from dashboard.lists.queues.columns import COLUMNS
from dashboard.lists.queues.query import QueuesQuery
from dashboard.lists.queues.select import select
from dashboard.lists.selection import Selection
from dashboard.queries.collector.broker_polling import poll_state, polled
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queues.addresses import queue_url
from dashboard.queries.queues.arrays import BrokerPart, Rows
from dashboard.queries.queues.badges import row_badges
from dashboard.queries.queues.states import STATE_BADGES, State
from dashboard.queries.queues.visible_queues import rows_of
from dashboard.queries.wording import and_more

# So many sources of dead letters are named.
_NAMED = 5


class Queues(Listing[QueuesQuery, Rows, QueueLine]):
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

    def rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> Rows:
        return rows_of(rights, all_facts)

    def select(self, rows: Rows, query: QueuesQuery) -> Selection:
        return select(rows, query)

    def lines(self, rows: Rows, chosen: Indices) -> Sequence[QueueLine]:
        return lines_of(rows, chosen)

    def with_past(self, rows: Rows, lines: Sequence[QueueLine], *, live: bool) -> Sequence[QueueLine]:
        """Add the ready messages of the last hour."""

        def hour(part: BrokerPart, slots: NDArray[np.uint32], _: Indices) -> Floats:
            return part.snapshot.sparklines(Kind.QUEUE, slots, "ready") if part.snapshot else np.empty((len(slots), 0))

        return with_past(rows, lines, hour)

    def values_of(self, line: QueueLine) -> Mapping[str, dict[str, str]]:
        return {line.key: {"vhost": line.queue.vhost, "name": line.queue.name}}

    def row(self, line: QueueLine, *, several: bool) -> Row:
        queue = line.queue
        return Row(
            key=line.key,
            name=queue.name,
            url=queue_url(line.broker_id, queue.vhost, queue.name),
            vhost=queue.vhost,
            broker=line.broker if several else "",
            edge=row_badges(line.rows, line.row)[0].edge,
            stale=line.state is State.STALE,
            tags=_tags(line),
        )

    def options(self, rows: Rows) -> Mapping[str, Mapping[str, str]]:
        """Return the types in use, and all states."""
        states = {state.value: STATE_BADGES[state].word for state in State}
        # The State column refines this state by the backlog.
        states[State.OK.value] = "Keeping up, catching up or lagging"
        return {"type": {value: value for value in _present(rows, "type")}, "state": states}

    def sentences(self, rows: Rows, selection: Selection, query: QueuesQuery, broker: BrokerFacts | None) -> Cells:
        """Say how many queues match, what they hold, and how many wait."""
        return {
            "page.matching": Cell(text=sentences.matching(rows, selection, query, broker.name if broker else "")),
            "page.waiting": Cell(text=sentences.waiting(rows, selection)),
        }

    def beside(
        self,
        rights: Rights,
        all_facts: Sequence[BrokerFacts],
        broker: BrokerFacts | None,
        now_ms: int,
        query: QueuesQuery,
    ) -> tuple[Mapping[str, Any], Cells]:
        """Return how the one broker is polled."""
        poll = poll_state(broker) if broker else None
        if broker is None or poll is None:
            return {}, {}
        keys = {"often_key": f"b.{broker.id}.poll.often", "share_key": f"b.{broker.id}.poll.share"}
        return {"polled": keys}, polled(poll, now_ms, broker.snapshot).cells


def _present(rows: Rows, name: str) -> list[str]:
    column = rows.text(name)
    return [column.values[code] for code in np.unique(column.codes).tolist() if code >= 0]


def _tags(line: QueueLine) -> tuple[Tag, ...]:
    if not line.detail.holds_letters:
        return ()
    sources = line.detail.dead_letters_of
    if not sources:
        return (Tag("named DLQ", "Named like a dead-letter queue, but no known queue dead-letters to it.", "tag--dlq"),)
    names = and_more(sources[:_NAMED], line.detail.dead_letter_sources)
    return (Tag("DLQ", f"Receives dead letters from {names}.", "tag--dlq"),)


QUEUES = Queues()
