"""The metrics strip at the top of the queue page, and its last-hour peak."""

import datetime as dt

import numpy as np

from brokers.metrics.series.read import Series
from dashboard.queues.queries.metric_tiles import describe_peak_of_ready_messages
from tests.support.cases import all_cases

NAN = float("nan")
HOUR = 1_800_000_000_000 + np.arange(60, dtype=np.int64) * 60_000


def hour(values: list[float], high: list[float] | None = None) -> Series:
    times = HOUR[: len(values)]
    return Series(times, {"ready": np.array(values)}, 60_000, high={"ready": np.array(high or values)})


@all_cases(
    ("series", "now", "says"),
    [
        (hour([5, 900, 7]), 7, "Peak 900 at 08:01"),
        # A one-poll spike shows in the minute's maximum, not in its mean.
        (hour([5, 40, 7], [9, 900, 9]), 7, "Peak 900 at 08:01"),
        # A growing queue peaks now, even though the current minute's mean is lower.
        (hour([5, 600, 850], [9, 620, 880]), 901, "Highest in the last hour"),
        (hour([5, 5, 5]), 5, "Highest in the last hour"),
        (hour([0, 0, 0]), 3, "Highest in the last hour"),
        (hour([5, 9, 7]), NAN, "Peak 9 at 08:01"),
        (hour([0.0] * 60), 0, "Empty for the last hour"),
        (hour([0, 0, 0]), 0, ""),
        (hour([NAN, NAN]), NAN, ""),
    ],
)
def test_tile_shows_when_the_backlog_was_highest(series: Series, now: float, says: str) -> None:
    # Times that are not from today are prefixed with the date.
    assert (
        " ".join(describe_peak_of_ready_messages(series, now, dt.UTC).replace("15 Jan", "").replace("2027", "").split())
        == says
    )
