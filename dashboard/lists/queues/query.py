"""What may be asked of the list of queues."""

from __future__ import annotations

from dataclasses import dataclass

from dashboard.lists.query import LONGEST, Chip, ListQuery, flag, text
from dashboard.queries.queues.states import State


@dataclass(frozen=True, slots=True, kw_only=True)
class QueuesQuery(ListQuery):
    """Which queues, in what order; by itself the worst first."""

    name: str = text("Part of the queue name (case-insensitive).", "Any name", longest=LONGEST)
    regex: bool = flag("Treat `name` as a case-insensitive RE2 regular expression.", part_of="name")
    type: str = text("The queue type, such as classic, quorum or stream.", "All types")
    state: str = text("A value of the `state` field.", "Any state", State)
    backlog: bool = flag(
        "Only queues with ready messages.",
        "With or without a backlog",
        Chip(True, "With messages", "Queues with ready messages, including dead-letter and delay queues."),
        api="has_backlog",
    )
    no_consumers: bool = flag("Only queues without consumers.", "With or without consumers")
    lacks_consumer: bool = flag(
        "Only work queues with ready messages and no consumers.",
        "With or without a consumer",
        Chip(
            True,
            "No consumers",
            "Queues with ready messages and no consumers, except dead-letter and delay queues.",
            "stopped",
            "warning",
        ),
    )
    dlq: bool = flag(
        "Only dead-letter queues, by topology or by name.",
        "Any kind of queue",
        Chip(
            True,
            "Dead-letter queues",
            "Queues that receive dead letters or are named like a dead-letter queue.",
            "dead",
            "dead",
        ),
    )
    sort: str = "-state"
