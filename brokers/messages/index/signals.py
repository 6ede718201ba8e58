"""Signals that scans send."""

from typing import NamedTuple

from django.dispatch import Signal


class Arrival(NamedTuple):
    """A message that was just added to an archive's scan."""

    archived_ms: int
    failed_s: int | None
    replay_token: str
    job_id: int | None


# Sent with `scan` and `job` after a queue was read and its groups were saved.
queue_scanned = Signal()
# Sent with `scan` after a worker has updated an archive's scan.
archive_scanned = Signal()
# Sent inside each transaction that updates the `scan` of a collected queue's archive. `failures` has the arrivals that
# were not part of the initial backlog, by group number.
failures_collected = Signal()
