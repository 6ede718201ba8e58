"""Finds the scans whose messages have changed since they were indexed."""

CHANGED_SCANS = "SELECT 1 FROM letters_scan WHERE changes > indexed_changes AND expires_ms > 0"
