"""Signals that scans send."""

from django.dispatch import Signal

# Sent with `scan` and `job` after a queue was read and its groups were saved.
queue_scanned = Signal()
