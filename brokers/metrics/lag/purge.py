"""Tracks the unacked messages that survive a queue purge."""

from __future__ import annotations

import numpy as np

from brokers.metrics.counters.statistics_interval import BEAT_MS, Floats, QueueCounters
from brokers.metrics.lag.flow_state import FlowState

# A queue that loses this fraction of its messages between two readings is considered purged.
PURGED = 0.5


def track_unacked_after_purge(
    state: FlowState, reading: QueueCounters, before_ms: int, depth: Floats, lost: Floats
) -> None:
    """Detect purged queues, and record how many unacked messages each one still holds.

    A purge doesn't remove unacked messages, so they still determine the age of the queue's oldest message.
    """
    if reading.unacked is None:
        return
    unacked = np.nan_to_num(reading.unacked)
    purged = (lost >= PURGED * depth) & (lost > 0) & (unacked > 0) & ~np.isnan(state.head_ms)
    # A queue that was deleted and redeclared has no earlier messages.
    purged &= state.was_reset == 0
    if not purged.any():
        return
    ready, into, out = reading.total - unacked, state.published.rate, state.acked.rate
    with np.errstate(divide="ignore", invalid="ignore"):
        latest_ago = np.where(ready > 0, ready / into, 0.0)
        # With consumers at their prefetch limit, ready messages grew at the inflow rate minus the outflow rate.
        grown = np.where(into > out, ready / (into - out), np.inf)
    earliest_ago = np.minimum(float(reading.at_ms - before_ms + reading.every_ms), reading.max_depth_age_ms + grown)
    latest_ago = np.minimum(latest_ago, earliest_ago)
    # Management API counters lag by up to one more statistics interval.
    slack = 0.0 if reading.live else out * BEAT_MS
    still_held = state.acked.total < state.held_perhaps
    until = state.acked.total - out * earliest_ago - slack + unacked
    perhaps = state.acked.total - out * latest_ago + slack + unacked
    state.held_until = np.where(
        purged, np.where(still_held, np.maximum(until, state.held_until), until), state.held_until
    )
    later = np.where(still_held, np.maximum(perhaps, state.held_perhaps), perhaps)
    state.held_perhaps = np.where(purged, later, state.held_perhaps)
    oldest = np.where(still_held, np.fmin(state.held_ms, state.head_ms), state.head_ms)
    state.held_ms = np.where(purged, oldest, state.held_ms)
