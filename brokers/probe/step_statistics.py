"""What a step usually takes, and whether it took much longer now."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from math import ceil
from statistics import median

# Fewer rounds say nothing about what is usual.
_AT_LEAST = 5
# A step is slow from so many times its usual time on, and so many milliseconds more.
_TIMES, _MORE_MS = 3.0, 20.0


def usual(rounds: Iterable[Sequence[tuple[str, float, float]]]) -> dict[str, float]:
    """Return the median of each step, in milliseconds, over the `steps` of earlier rounds; empty where they are few."""
    took: defaultdict[str, list[float]] = defaultdict(list)
    for steps in rounds:
        for step, _, took_ms in steps:
            took[step].append(took_ms)
    return {step: median(times) for step, times in took.items() if len(times) >= _AT_LEAST}


def is_slow(took_ms: float, usual_ms: float | None) -> bool:
    """Tell whether a step took much longer than it usually does."""
    return usual_ms is not None and took_ms >= _TIMES * usual_ms and took_ms >= usual_ms + _MORE_MS


def percentile(ascending_ms: Sequence[float], share: float) -> float:
    """Return the value that `share` of ascending values don't exceed, by nearest rank."""
    return ascending_ms[max(0, ceil(len(ascending_ms) * share) - 1)]
