"""Signals that the replay watch sends."""

from django.dispatch import Signal

# Sent with `job_id` after each check of a replay that has paused or ended.
replay_checked = Signal()
