"""Compares a release's recorded values with today's."""

import math
from collections.abc import Iterator
from typing import Any


def find_differences(expected: Any, actual: Any, ignored: frozenset[str], path: str = "") -> Iterator[str]:
    """Describe each lost or changed value."""
    for where, old, new in find_changed_values(expected, actual, ignored, path):
        yield f"{where}: {old!r:.100} became {new!r:.100}"


def find_changed_values(
    expected: Any, actual: Any, ignored: frozenset[str], path: str
) -> Iterator[tuple[str, Any, Any]]:
    """Yield each path with its old and new value. New keys are allowed, because releases add tables and fields."""
    if path in ignored:
        return
    match expected, actual:
        case dict(), dict():
            for key, value in expected.items():
                yield from find_changed_values(value, actual.get(key, "(missing)"), ignored, f"{path}/{key}")
        case list(), list() if len(expected) == len(actual):
            for index, pair in enumerate(zip(expected, actual, strict=True)):
                yield from find_changed_values(*pair, ignored, f"{path}/{index}")
        case float(), float() if math.isclose(expected, actual, rel_tol=1e-12):
            return  # The last digit of an average depends on the CPU.
        case _ if expected != actual:
            yield path, expected, actual
