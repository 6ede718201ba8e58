"""Tests for serializing chart points as JSON."""

import json
import math

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from brokers.metrics.series.read import Series
from dashboard.charts.plots.figures import WAITING
from dashboard.charts.plots.points import build_chart_points
from dashboard.core.cells import to_json_values

floats = st.floats(allow_nan=True, allow_infinity=True)


@given(st.lists(floats, max_size=50))
def test_any_float_serializes_to_valid_json(values: list[float]) -> None:
    shown = to_json_values(np.array(values, dtype=np.float64))
    assert len(shown) == len(values)
    json.dumps(shown, allow_nan=False)
    for one, value in zip(shown, values, strict=True):
        assert (one is None) == (not math.isfinite(value))
        if one is not None:
            assert math.isclose(one, value, rel_tol=1e-9, abs_tol=0.001)


def test_tiny_rate_is_not_rounded_to_zero() -> None:
    assert to_json_values(np.array([1 / 3600, 0.0, 12.34567])) == [0.000278, 0, 12.346]


def test_gaps_stay_aligned_with_their_timestamps() -> None:
    series = Series(
        np.array([1000, 2000, 3000]),
        {"ready": np.array([1.0, np.nan, 3.0]), "unacked": np.array([0.0, np.nan, 0.25]), "consumers": np.zeros(3)},
        1000,
    )
    shown = build_chart_points(series, WAITING)
    assert shown.times == [1000, 2000, 3000]
    assert shown.values == {"ready": [1, None, 3], "unacked": [0, None, 0.25]}
