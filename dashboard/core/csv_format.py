"""Formats CSV cells and lines."""

import csv
import datetime as dt
import io
import math
from collections.abc import Iterable

_FORMULA = ("=", "+", "-", "@", "\t", "\r", "\n", "|", "%", "\uff1d", "\uff0b", "\uff0d", "\uff20")


def escape_spreadsheet_formula(name: str) -> str:
    """Prefix a name with an apostrophe if a spreadsheet would treat it as a formula."""
    return f"'{name}" if name.lstrip().startswith(_FORMULA) or name.startswith(_FORMULA) else name


def format_csv_number(value: float) -> str:
    """Format a number for CSV without rounding it. Whole numbers have no ".0", and NaN becomes ""."""
    if not math.isfinite(value):
        # Infinity is a real value: a growing queue never drains.
        return "" if math.isnan(value) else repr(value)
    return str(int(value)) if value == int(value) and abs(value) < 2**53 else repr(value)


def format_iso_timestamp(at_ms: int) -> str:
    """Convert Unix milliseconds to an ISO 8601 string, such as `2026-11-24T18:05:10.250Z`."""
    at = dt.datetime.fromtimestamp(at_ms / 1000, dt.UTC)
    return f"{at:%Y-%m-%dT%H:%M:%S}.{at_ms % 1000:03d}Z"


def format_csv_line(cells: Iterable[str]) -> str:
    out = io.StringIO()
    csv.writer(out).writerow(cells)
    return out.getvalue()
