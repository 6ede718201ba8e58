"""Audit entries in readable words, with Undo: the audit log, and the recent activity of a scope or an object."""

from dashboard.queries.activity.entries import Activity, describe_entries, recent_activity

__all__ = ["Activity", "describe_entries", "recent_activity"]
