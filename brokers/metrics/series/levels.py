"""The resolutions at which metric history is stored, from raw polls to hourly rollups."""

from enum import IntEnum

from brokers.core.clock import DAY_MS, HOUR_MS, MINUTE_MS


class Level(IntEnum):
    """The resolutions at which metric history is stored, listed from finest to coarsest."""

    RAW = 0
    MINUTE = 1
    TEN_MINUTES = 2
    HOUR = 3

    @property
    def resolution_ms(self) -> int:
        """The duration of one sample, or 0 for raw polls."""
        return (0, MINUTE_MS, 10 * MINUTE_MS, HOUR_MS)[self]

    @property
    def window_ms(self) -> int:
        """The length of the time windows in which history is stored at this resolution.

        Each window length is a multiple of the one at the next finer resolution, so a rollup is always built from whole
        windows.
        """
        return (10 * MINUTE_MS, HOUR_MS, 12 * HOUR_MS, 6 * DAY_MS)[self]

    @property
    def next_finer_level(self) -> Level:
        """The next finer resolution, from which this one is aggregated. Raises ValueError for RAW."""
        return Level(self - 1)


# Raw spans are merged into windows of this length: see brokers.metrics.series.merge.
MERGED_WINDOW_MS = 2 * HOUR_MS
ROLLED = (Level.MINUTE, Level.TEN_MINUTES, Level.HOUR)


def get_window_start(at_ms: int, length_ms: int) -> int:
    """Return the start of the window that contains `at_ms`. Windows are aligned to the Unix epoch."""
    return at_ms // length_ms * length_ms


def choose_resolution_for_interval(step_ms: int) -> Level:
    """Return the coarsest resolution that has at least one sample every `step_ms`."""
    return max(level for level in Level if level.resolution_ms <= step_ms)
