"""Consumer lag values show their source and whether they are exact."""

import math

from brokers.metrics.lag.time_lag import LagSource
from dashboard.common.metrics.metric_cells import build_lag_cell, describe_lag_calculation
from dashboard.queues.queries.metric_tiles import _describe_how_lag_was_measured
from tests.support.cases import all_cases


@all_cases(
    ("source", "shown"),
    [
        (LagSource.COUNTERS, "45 s"),
        (LagSource.HEAD_TIMESTAMP, "45 s"),
        (LagSource.AT_LEAST, "> 45 s"),
        (LagSource.ABOUT, "~ 45 s"),
    ],
)
def test_estimated_lag_is_displayed_as_an_estimate(source: LagSource, shown: str) -> None:
    assert build_lag_cell(45.0, float(source), "").text == shown


def test_every_lag_measurement_method_is_explained() -> None:
    for source in LagSource:
        assert describe_lag_calculation(float(source))
        assert _describe_how_lag_was_measured(float(source))
    assert build_lag_cell(math.nan, math.nan, "not read yet").unknown == "not read yet"
