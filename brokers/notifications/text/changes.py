"""Lists what changed just before a problem.

The timeline includes the audit log, which belongs to the dashboard. A setting therefore names its reader.
"""

from collections.abc import Iterable
from typing import Protocol

from django.conf import settings
from django.utils.module_loading import import_string

from brokers.alerts.causes import SLACK_MS
from brokers.notifications.routing.recipients import Entry
from brokers.rabbitmq.errors import truncate_as_single_line

_MOST_CHANGES = 3
_LONGEST_LINE = 600


class _Change(Protocol):
    at_ms: int
    action: str
    title: str
    detail: str
    who: str
    lead_time: str
    is_frequent: bool


def describe_changes(entries: Iterable[Entry]) -> list[str]:
    read_changes = import_string(settings.RELATED_CHANGES_READER)
    changes: dict[tuple[int, str], _Change] = {}
    for row, evidence in entries:
        start_ms = evidence.problem.rewind_to_onset(row.began_ms)
        for change in read_changes(evidence.problem, start_ms):
            is_same_fault = change.title.startswith(evidence.title) and start_ms - change.at_ms < SLACK_MS
            if not is_same_fault:
                changes.setdefault((change.at_ms, change.title), change)
    nearest = sorted(changes.values(), key=lambda one: (one.is_frequent, -one.at_ms))[:_MOST_CHANGES]
    lines = [_describe_change(one) for one in sorted(nearest, key=lambda one: -one.at_ms)]
    return ["", "What changed just before:", *lines] if lines else []


def _describe_change(change: _Change) -> str:
    who = change.who.replace(" (on the broker)", ", on the broker")
    text = f"- {change.lead_time}: {change.title}{f' ({who})' if who else ''}"
    # Restoring a binding requires its routing key.
    has_key = change.action.startswith("binding.") and change.detail
    return truncate_as_single_line(f"{text}. {change.detail}" if has_key else text, _LONGEST_LINE)
