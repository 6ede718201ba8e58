"""Exports a chart as CSV, with one row per timestamp and one column per series.

Values are not rounded, and unknown values are left empty. To prevent CSV injection, a series name gets a leading
apostrophe if it starts with a formula character such as `=`, `+`, `-` or `@`.
"""

from collections.abc import Iterator, Sequence

import numpy as np
from numpy.typing import NDArray

from dashboard.core.csv_format import (
    escape_spreadsheet_formula,
    format_csv_line,
    format_csv_number,
    format_iso_timestamp,
)

Column = tuple[str, NDArray[np.int64], NDArray[np.float64]]


def generate_series_csv(columns: Sequence[Column]) -> Iterator[str]:
    """Yield the CSV header, then a line for every timestamp in any series, in ascending order.

    Each column is a (name, times in Unix milliseconds, values) tuple.
    """
    yield format_csv_line(["time", *(escape_spreadsheet_formula(name) for name, _, _ in columns)])
    every = np.unique(np.concatenate([times for _, times, _ in columns])) if columns else np.empty(0, dtype=np.int64)
    aligned: list[list[float]] = []
    for _, times, values in columns:
        filled = np.full(len(every), np.nan)
        filled[np.searchsorted(every, times)] = values
        aligned.append(filled.tolist())
    for number, at in enumerate(every.tolist()):
        yield format_csv_line([format_iso_timestamp(at), *(format_csv_number(column[number]) for column in aligned)])
