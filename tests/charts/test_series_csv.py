"""Tests for exporting series as CSV."""

import csv
import math

import numpy as np
from hypothesis import given
from hypothesis import strategies as st

from dashboard.charts.plots.series_csv import generate_series_csv
from dashboard.core.csv_format import escape_spreadsheet_formula, format_csv_number
from tests.support.cases import all_cases


def export_and_parse(columns: list[tuple[str, list[int], list[float]]]) -> list[list[str]]:
    made = [(name, np.array(times, dtype=np.int64), np.array(values)) for name, times, values in columns]
    return list(csv.reader("".join(generate_series_csv(made)).splitlines(keepends=True)))


def test_csv_has_a_row_per_timestamp_and_a_column_per_series() -> None:
    found = export_and_parse([("ready a", [1_000, 2_500], [1.0, math.nan]), ("ready b", [2_500, 4_000], [0.1, 2**40])])
    assert found == [
        ["time", "ready a", "ready b"],
        ["1970-01-01T00:00:01.000Z", "1", ""],
        ["1970-01-01T00:00:02.500Z", "", "0.1"],
        ["1970-01-01T00:00:04.000Z", "", "1099511627776"],
    ]


@all_cases("name", ["=1+1", "+1", "-1", "@SUM(A1)", "\t=1", " =1", "\r=1", '=HYPERLINK("x")', "|calc"])
def test_formula_like_names_are_escaped(name: str) -> None:
    assert escape_spreadsheet_formula(name).startswith("'")


def test_ordinary_names_are_not_escaped() -> None:
    assert escape_spreadsheet_formula("orders=1") == "orders=1"


@given(st.text(), st.floats(allow_nan=False, allow_infinity=False))
def test_names_and_values_round_trip(name: str, value: float) -> None:
    assert float(format_csv_number(value)) == value
    name = name.replace("\x00", "").encode("utf-8", "replace").decode()
    found = list(
        csv.reader(
            iter("".join(generate_series_csv([(name, np.array([5]), np.array([value]))])).splitlines(keepends=True))
        )
    )
    if not any(end in name for end in "\n\r\x0b\x0c\x1c\x1d\x1e\x85\u2028\u2029"):
        assert found[0][1] == escape_spreadsheet_formula(name)
        assert len(found) == 2
