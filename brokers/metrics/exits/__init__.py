"""Accounts for how messages leave each queue, and detects failing work.

See docs/reference/monitor/detection.md.
"""
