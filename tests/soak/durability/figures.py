"""Deterministic metrics, computed from the slot and poll number, so that every sample can be verified.

They include changing gauges, a counter that resets, a column that only some snapshots have, and objects that appear and
disappear.
"""

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind

START_MS = 1_700_000_400_000  # a whole hour
POLL_MS = 10_000
OBJECTS = 150
METRICS = ("ready", "consumers", "published", "memory")
SPARSE_EVERY = 6


def poll_to_ms(poll: int) -> int:
    """Return the timestamp of a poll number."""
    return START_MS + poll * POLL_MS


def ms_to_poll(moment_ms: int) -> int:
    """Return the poll number at a timestamp."""
    return (moment_ms - START_MS) // POLL_MS


def compute_presence_mask(poll: int) -> NDArray[np.bool_]:
    """Return which objects exist at a poll. Each is absent for 40 out of every 440 polls."""
    return (poll // 40 + np.arange(OBJECTS)) % 11 != 0


def compute_values(poll: int) -> dict[str, NDArray[np.float64]]:
    """Return each metric for all objects, with NaN for missing objects and values."""
    slots = np.arange(OBJECTS, dtype=np.float64)
    columns = {
        "ready": (slots * 7919 + poll * 31) % 1000 * (slots % 3),
        "consumers": slots % 4,
        "published": (poll % 1000) * (slots % 5),  # restarts now and then
        "memory": slots * 100 + poll if poll % SPARSE_EVERY == 0 else np.full(OBJECTS, np.nan),
    }
    is_present = compute_presence_mask(poll)
    return {name: np.where(is_present, column, np.nan) for name, column in columns.items()}


def build_snapshot(poll: int) -> Snapshot:
    slots = np.flatnonzero(compute_presence_mask(poll)).astype(np.uint32)
    columns = {name: column[slots] for name, column in compute_values(poll).items()}
    return Snapshot(poll_to_ms(poll), {Kind.QUEUE: Table(slots, columns)})
