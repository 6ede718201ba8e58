"""What may be asked of the list of queues."""

from __future__ import annotations

from dataclasses import dataclass

from dashboard.lists.query import LONGEST, Chip, ListQuery, flag, text
from dashboard.queries.queues.states import State


@dataclass(frozen=True, slots=True, kw_only=True)
class QueuesQuery(ListQuery):
    """Which queues, in what order; by itself the worst first."""

    name: str = text("Part of a queue's name, whatever its case.", "Any name", longest=LONGEST)
    regex: bool = flag("Take `name` for a regular expression (RE2, without case).", part_of="name")
    type: str = text("classic, quorum, stream or another type that the broker names.", "All types")
    state: str = text("As it stands in the items.", "Any state", State)
    backlog: bool = flag(
        "Only queues with messages ready.",
        "With or without a backlog",
        Chip(True, "With messages", "Queues with ready messages, dead-letter and delay queues too."),
        api="has_backlog",
    )
    no_consumers: bool = flag("Only queues that nobody consumes.", "With or without consumers")
    lacks_consumer: bool = flag(
        "Only queues with messages ready that need a consumer and have none.",
        "With or without a consumer",
        Chip(
            True,
            "No consumer",
            "Work queues with ready messages and no consumer. Dead-letter queues and retry delays need none.",
            "stopped",
            "warning",
        ),
    )
    dlq: bool = flag(
        "Only dead-letter queues, by topology or by name.",
        "Not only dead-letter queues",
        Chip(True, "Dead-letter queues", "Queues that receive dead letters, or are named like one.", "dead", "dead"),
    )
    sort: str = "-state"
