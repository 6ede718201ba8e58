"""Prepares audit entries and their undo links for display in the audit log and the timeline."""

from dashboard.audit_log.queries.entries import VisibleAuditEntry, build_visible_audit_entries

__all__ = ["VisibleAuditEntry", "build_visible_audit_entries"]
