"""Celery tasks for definitions backups."""

from __future__ import annotations

from brokers.topology import definition_backups, definition_uploads


def copy_definitions() -> int:
    """Back up the definitions of each broker once a night, and delete expired uploads."""
    definition_uploads.delete_expired_uploads()
    return definition_backups.run_due_backups()
