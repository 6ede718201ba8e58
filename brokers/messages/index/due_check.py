"""Finds the archives that have changed since they were indexed."""

CHANGED_ARCHIVES = "SELECT 1 FROM letters_scan WHERE changes > indexed_changes AND expires_ms > 0"
