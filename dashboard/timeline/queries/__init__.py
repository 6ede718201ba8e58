"""Combines changes, deploys, replays, node events and alerts into one timeline.

Pages should use this package instead of querying each kind of event themselves.
"""

from dashboard.timeline.queries.event import Category, Event
from dashboard.timeline.queries.read import list_changes_in_preceding_hour, list_chart_markers, read_timeline
from dashboard.timeline.queries.related import list_related_changes, select_linked_changes
from dashboard.timeline.queries.selection import TimelineTarget

__all__ = [
    "Category",
    "Event",
    "TimelineTarget",
    "list_changes_in_preceding_hour",
    "list_chart_markers",
    "list_related_changes",
    "read_timeline",
    "select_linked_changes",
]
