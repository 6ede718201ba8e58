"""Detects timeline changes, so that open pages can refresh."""

from dashboard.accounts.rights import Rights
from dashboard.core.cells import hash_static_content
from dashboard.timeline.queries.read import read_timeline
from dashboard.timeline.queries.selection import TimelineTarget


def hash_latest_timeline_events(rights: Rights, target: TimelineTarget) -> str:
    """Return a hash of the latest events, so that an open page can tell when to refresh."""
    return hash_static_content(read_timeline(rights, target, limit=10).events)
