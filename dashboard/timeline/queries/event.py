"""The data types for timeline events."""

import datetime as dt
from dataclasses import dataclass
from typing import NamedTuple

from django.db.models import TextChoices
from django.utils import timezone

from brokers.core.text import formats


class Category(TextChoices):
    """The event types by which users can filter the timeline."""

    CONFIGURATION = "configuration", "Configuration"
    MESSAGES = "messages", "Purges and replays"
    NOTES = "notes", "Deploys and notes"
    CONSUMERS = "consumers", "Consumers"
    NODES = "nodes", "Nodes"
    ACCESS = "access", "Access"
    PROBLEMS = "problems", "Problems"
    ALERTS = "alerts", "Alert rules"
    TEMPORARY = "temporary", "Temporary queues"
    DOWNTIME = "downtime", "Warren downtime"


FREQUENT = frozenset({Category.CONSUMERS, Category.NODES})


class Position(NamedTuple):
    """An event's sort position in the timeline. `number` is the ID of the event's database row."""

    at_ms: int
    source: str
    number: int

    def __str__(self) -> str:
        return f"{self.at_ms}-{self.source}-{self.number}"

    @classmethod
    def parse(cls, text: str) -> Position | None:
        """Parse the string form of a position. Return None if the text is invalid."""
        parts = text.split("-")
        if len(parts) != 3 or not all(part.isascii() and part.isdigit() and len(part) <= 14 for part in parts[::2]):
            return None
        return cls(int(parts[0]), parts[1], int(parts[2]))


@dataclass(frozen=True, slots=True, kw_only=True)
class Event:
    """An event on the timeline.

    `label` and `summary` are shown when the event is marked on a chart. An event with a `severity` is shown with the
    icon for that severity instead of `icon`.
    """

    position: Position
    category: Category
    action: str
    title: str
    label: str
    icon: str
    summary: str = ""
    severity: str = ""
    detail: str = ""
    who: str = ""
    # Polling found the change, which happened between this time and `at_ms`.
    since_ms: int | None = None
    end_ms: int | None = None
    is_open: bool = False
    broker_id: int | None = None
    broker: str = ""
    vhost: str = ""
    url: str = ""
    undo_url: str = ""
    is_undone: bool = False
    has_failed_again: bool = False
    remove_url: str = ""
    # The access plan that an action applied.
    plan_id: int | None = None
    # How long before a problem the event happened, such as "7 min before".
    lead_time: str = ""

    @property
    def at_ms(self) -> int:
        """The time of the event in Unix milliseconds. For a change found by polling, this is when it was detected."""
        return self.position.at_ms

    @property
    def at(self) -> dt.datetime:
        """When the event happened, as a datetime in the user's time zone."""
        return dt.datetime.fromtimestamp(self.at_ms / 1000, timezone.get_current_timezone())

    @property
    def is_frequent(self) -> bool:
        """Consumers that come and go, or a node that keeps restarting, must not push a deploy off a short list."""
        return self.category in FREQUENT

    @property
    def time_span_text(self) -> str:
        """When the event ended ("Until 08:27") or roughly happened ("Between 08:20 and 08:27"), or else empty."""
        if self.end_ms is not None:
            labels = {Category.ALERTS: "Ended at", Category.PROBLEMS: "Ended at", Category.TEMPORARY: "Last activity"}
            label = labels.get(self.category, "Until")
            return f"{label} {formats.format_time_of_day(self.end_ms, now_ms=self.at_ms)}"
        start = formats.format_time_of_day(self.since_ms, now_ms=self.at_ms) if self.since_ms else ""
        is_long = self.since_ms is not None and self.at_ms - self.since_ms > 120_000
        return f"Between {start} and {self.at:%H:%M}" if is_long else ""

    @property
    def subtitle_parts(self) -> list[str]:
        """The details shown on the line below the event's title."""
        return [part for part in (self.lead_time, self.who, self.detail, self.time_span_text) if part]

    @property
    def location_label(self) -> str:
        """The event's location, such as "shop-prod / orders", "shop-prod" or "All brokers"."""
        return (
            f"{self.broker} / {formats.format_display_name(self.vhost)}" if self.vhost else self.broker or "All brokers"
        )

    @property
    def chart_marker(self) -> dict[str, object]:
        """The chart marker data for static/js/charts/marks.js."""
        return {
            "at": self.at_ms,
            "end": self.end_ms,
            "lasts": self.is_open,
            "kind": "incident" if self.category == Category.ALERTS or self.action == "note.incident" else "note",
            "icon": self.icon,
            "label": self.label,
            "summary": self.summary,
            "says": (
                f"{formats.format_time_with_seconds(self.at_ms)} {self.title}\n"
                f"{' · '.join([*self.subtitle_parts, self.location_label])}"
            ),
        }
