"""The filters of the queue list."""

from dataclasses import dataclass

from brokers.core.units.patterns import parse_pattern_list
from brokers.registry.selection import NameSelection
from brokers.teams.document import NO_TEAM
from dashboard.common.lists.query import LONGEST, ListQuery, QuickFilter, declare_boolean_filter, declare_text_filter
from dashboard.common.queues.state_names import State

# Both lists of patterns must fit in a URL and in a live subscription.
LONGEST_PATTERNS = 2000


@dataclass(frozen=True, slots=True, kw_only=True)
class QueuesQuery(ListQuery):
    """The filters and sort order of the queue list. By default, the least healthy queues come first."""

    name: str = declare_text_filter("Part of the queue name (case-insensitive).", "Any name", longest=LONGEST)
    regex: bool = declare_boolean_filter("Treat `name` as a case-insensitive RE2 regular expression.", part_of="name")
    include: str = declare_text_filter(
        "Comma-separated names or patterns. Any of them may match.", "All names", longest=LONGEST_PATTERNS
    )
    exclude: str = declare_text_filter(
        "Comma-separated names or patterns to leave out.", "No exclusions", longest=LONGEST_PATTERNS
    )
    work_queues_only: bool = declare_boolean_filter(
        "Skip dead-letter, retry and temporary queues.", "Include dead-letter, retry and temporary queues"
    )
    type: str = declare_text_filter("The queue type, such as classic, quorum or stream.", "All types")
    state: str = declare_text_filter("A value of the `state` field.", "Any state", State)
    owner: str = declare_text_filter(
        f"The name of the owning team, or `{NO_TEAM}` for queues without an owner.", "Any owner"
    )
    backlog: bool = declare_boolean_filter(
        "Only queues with ready messages.", "With or without a backlog", api="has_backlog"
    )
    has_messages: bool = declare_boolean_filter(
        "Only queues with ready or collected messages.",
        "With or without messages",
        QuickFilter(
            True, "With messages", "Show all queues that have ready messages, or are followed and have archived ones."
        ),
    )
    no_consumers: bool = declare_boolean_filter("Only queues without consumers.", "With or without consumers")
    lacks_consumer: bool = declare_boolean_filter(
        "Only work queues with ready messages and no consumers.",
        "With or without a consumer",
        QuickFilter(
            True,
            "No consumers",
            "Show queues that have ready messages but no consumers. Dead-letter and delay queues are excluded.",
            "stopped",
            "warning",
        ),
    )
    dlq: bool = declare_boolean_filter(
        "Only dead-letter queues, by topology or by name.",
        "Any kind of queue",
        QuickFilter(
            True,
            "Dead-letter queues",
            "Show dead-letter queues.",
            "dead",
            "dead",
        ),
    )
    sort: str = "-state"

    @property
    def selection(self) -> NameSelection:
        include, exclude = parse_pattern_list(self.include), parse_pattern_list(self.exclude)
        return NameSelection.from_fields("", include, exclude, self.work_queues_only)
