"""Data structures for the values on a page that are updated live.

Each value is a `Cell` with a unique key. A template renders it with `{% live cells key %}`, and later changes are sent
to the browser over a WebSocket.
"""

import hashlib
import math
from collections.abc import Mapping, Sequence

import msgspec
import numpy as np
from numpy.typing import NDArray

# Up to this length, a Python loop is faster than NumPy.
_FEW_VALUES = 16


class SparklinePaths(msgspec.Struct, frozen=True, omit_defaults=True, gc=False):
    """The SVG paths of a sparkline, in a 100 × 20 view box."""

    line: str = ""
    area: str = ""
    dot: str = ""
    # Second line, drawn dashed.
    line2: str = ""


class Cell(msgspec.Struct, frozen=True, omit_defaults=True, gc=False, cache_hash=True):
    """A value on a page that is updated live over the WebSocket. Empty fields are omitted from JSON."""

    # The formatted text. It includes the unit unless the column header shows it.
    text: str = ""
    # The small unit after the large value in a KPI tile.
    unit: str = ""
    # The reason why the value is unknown. If this is set, `text` is "—".
    unknown: str = ""
    # The exact value or full time for the tooltip, if `text` is rounded.
    exact: str = ""
    # The name of a state icon (ok, notice, warning, critical, unknown, stale, dead, idle, …). `text` is its label.
    state: str = ""
    # If set, the text links to this URL.
    url: str = ""
    # Zero values are shown in a muted color.
    zero: bool = False
    spark: SparklinePaths | None = None
    # The filled fraction of a bar, from 0 to 1.
    share: float | None = None
    # A time in Unix milliseconds. The element shows the elapsed time, and the browser keeps it current.
    since_ms: int | None = None
    # When the value was read, in Unix milliseconds, if that was before the latest poll. The tooltip shows its age.
    read_ms: int | None = None
    # The element is currently hidden.
    hidden: bool = False


Cells = dict[str, Cell]


class ChartPoints:  # noqa: PLW1641 - arrays are not hashable
    """The data points of a chart: times in Unix milliseconds, and a column for each line, in which NaN means unknown.

    The points stay in arrays, so that a live update converts only the new ones to JSON. The arrays are not copied, and
    must not be modified afterward.
    """

    __slots__ = ("columns", "times_ms")

    def __init__(
        self,
        times: NDArray[np.int64] | Sequence[int],
        values: Mapping[str, NDArray[np.float64] | Sequence[float | None]],
    ) -> None:
        self.times_ms: NDArray[np.int64] = np.asarray(times, np.int64)
        self.columns: dict[str, NDArray[np.float64]] = {
            name: np.asarray(column, np.float64) for name, column in values.items()
        }

    @property
    def times(self) -> list[int]:
        """All times, converted for JSON."""
        times: list[int] = self.times_ms.tolist()
        return times

    @property
    def values(self) -> dict[str, list[float | None]]:
        """All values, converted for JSON. This is too slow for live updates, which use `columns`."""
        return {name: to_json_values(column) for name, column in self.columns.items()}

    def __eq__(self, other: object) -> bool:
        return isinstance(other, ChartPoints) and (self.times, self.values) == (other.times, other.values)

    def __repr__(self) -> str:
        return f"ChartPoints({self.times}, {self.values})"


class View(msgspec.Struct, frozen=True, omit_defaults=True):
    """The data that is sent over the WebSocket to update a page.

    - `order`: the keys of the table's rows, in display order.
    - `at_ms`: when the data was collected.
    - `shape`: a hash of the page's static content. If it changes, the browser fetches the page again.
    - `is_stale`: the text describes an outage, so new numbers must not be sent ahead of their own text.
    """

    cells: Cells
    order: list[str] | None = None
    charts: dict[str, ChartPoints] = {}
    at_ms: int = 0
    shape: str = ""
    is_stale: bool = False


def hash_static_content(*parts: object) -> str:
    """Return a short hash of a page's static content, for detecting changes."""
    return hashlib.blake2b(repr(parts).encode(), digest_size=8).hexdigest()


def to_json_values(values: NDArray[np.float64]) -> list[float | None]:
    """Convert an array to a list of rounded numbers for JSON.

    NaN and infinity become None, and whole numbers become integers. Other values are rounded to three decimal places,
    or to three significant digits if they are below 0.1.
    """
    if len(values) <= _FEW_VALUES:
        return [_round_value(value) for value in values.tolist()]
    # Queue depths are whole numbers and need no rounding.
    is_whole = (values == np.rint(values)) & (np.abs(values) < 2**53)
    numbers: list[float | None] = np.where(is_whole, values, 0).astype(np.int64).tolist()
    is_finite = np.isfinite(values)
    for index in np.flatnonzero(~is_finite).tolist():
        numbers[index] = None
    to_round = is_finite & ~is_whole
    for index, value in zip(np.flatnonzero(to_round).tolist(), values[to_round].tolist(), strict=True):
        numbers[index] = _round_value(value)
    return numbers


def _round_value(value: float) -> float | None:
    if not math.isfinite(value):
        return None
    if value == int(value):
        return int(value)
    # One message per hour is 0.0003/s, which must not round to zero.
    return round(value, 3) if abs(value) >= 0.1 else float(f"{value:.3g}")
