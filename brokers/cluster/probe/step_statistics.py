"""Computes typical probe step durations and detects slow steps."""

from collections import defaultdict
from collections.abc import Iterable, Sequence
from math import ceil
from statistics import median

# The minimum number of rounds for a meaningful median.
_AT_LEAST = 5
# A step is slow if it exceeds its median by both this factor and this many milliseconds.
_TIMES, _MORE_MS = 3.0, 20.0


def compute_step_medians(rounds: Iterable[Sequence[tuple[str, float, float]]]) -> dict[str, float]:
    """Return each step's median duration in milliseconds, omitting steps with too few samples."""
    took: defaultdict[str, list[float]] = defaultdict(list)
    for steps in rounds:
        for step, _, took_ms in steps:
            took[step].append(took_ms)
    return {step: median(times) for step, times in took.items() if len(times) >= _AT_LEAST}


def is_slow(took_ms: float, usual_ms: float | None) -> bool:
    """Return whether a step took much longer than its median duration."""
    return usual_ms is not None and took_ms >= _TIMES * usual_ms and took_ms >= usual_ms + _MORE_MS


def compute_percentile(ascending_ms: Sequence[float], share: float) -> float:
    """Return the nearest-rank percentile of sorted values. `share` is between 0 and 1."""
    return ascending_ms[max(0, ceil(len(ascending_ms) * share) - 1)]
