"""Decides whether the time between two polls is a gap in the data, or only a late poll.

It is a gap if the broker became unreachable in between, or if it is too long for a late poll, as when Warren was
stopped.
"""

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.series.rates import GAP_CADENCES, compute_gap_limit_ms
from brokers.metrics.series.samples import SampleTimes
from brokers.registry.models import Broker

# The kind of event that the collector stores after two failed polls in a row.
_UNREACHABLE = "unreachable"


def find_gap_indexes(broker_id: int, polls: SampleTimes, step_ms: int) -> NDArray[np.intp]:
    """Return the indexes of the samples that are followed by a gap longer than twice the step and the resolution."""
    resolution_ms = np.maximum(polls.resolution_ms[:-1], polls.resolution_ms[1:])
    wide = np.flatnonzero(np.diff(polls.times_ms) > 2 * np.maximum(resolution_ms, step_ms))
    return wide[_are_gaps(broker_id, polls.times_ms[wide], polls.times_ms[wide + 1], polls.cadences_ms[wide])]


def has_gap_since(broker_id: int, poll_ms: int, cadence_ms: int, now_ms: int) -> bool:
    """Return whether a gap has begun after a broker's latest poll."""
    return bool(_are_gaps(broker_id, np.array([poll_ms]), np.array([now_ms]), np.array([cadence_ms]))[0])


def _are_gaps(
    broker_id: int, starts_ms: NDArray[np.int64], ends_ms: NDArray[np.int64], cadences_ms: NDArray[np.int64]
) -> NDArray[np.bool_]:
    gaps = ends_ms - starts_ms > compute_gap_limit_ms(cadences_ms)
    late = ~gaps & (ends_ms - starts_ms > GAP_CADENCES * cadences_ms)
    if late.any():
        period = int(starts_ms[late][0]), int(ends_ms[late][-1])
        outages = Broker.objects.filter(id=broker_id, events__kind=_UNREACHABLE, events__at_ms__range=period)
        failed_ms = np.sort(np.fromiter(outages.values_list("events__at_ms", flat=True), np.int64))
        gaps |= late & (np.searchsorted(failed_ms, ends_ms, "right") > np.searchsorted(failed_ms, starts_ms, "right"))
    return gaps
