"""Chooses between the default size of a soak test and the full size, which `WARREN_TEST_SOAK=full` selects."""

import os

import pytest

_SIZE = os.environ.get("WARREN_TEST_SOAK", "")
if _SIZE not in {"", "full"}:
    raise pytest.UsageError(f"WARREN_TEST_SOAK must be empty or 'full', not {_SIZE!r}.")
IS_FULL = _SIZE == "full"


def choose_size[T](default: T, *, full: T) -> T:
    return full if IS_FULL else default


def choose_seeds(default: list[int], *, full: list[int]) -> list[int]:
    """`WARREN_TEST_SEEDS`, such as "7 20-24", overrides both sizes."""
    if selected := os.environ.get("WARREN_TEST_SEEDS"):
        bounds = [part.split("-") for part in selected.split()]
        return [seed for bound in bounds for seed in range(int(bound[0]), int(bound[-1]) + 1)]
    return choose_size(default, full=full)


SOAK_MARKS = [pytest.mark.slow, pytest.mark.timeout(choose_size(600, full=7200))]
