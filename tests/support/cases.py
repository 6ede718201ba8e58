"""Runs a table of cases as one test that reports every failing case."""

import functools
import inspect
from collections.abc import Callable, Iterable, Sequence
from typing import Any

import pytest


def all_cases(
    names: str | Sequence[str], rows: Iterable[Any], *, ids: Sequence[str] | None = None
) -> Callable[[Callable[..., None]], Callable[..., None]]:
    """Run a test for each row, like `pytest.mark.parametrize`, but as a single test.

    All cases share the test's fixtures, so they must have no side effects.
    """
    keys = [name.strip() for name in names.split(",")] if isinstance(names, str) else list(names)
    table = [row if len(keys) > 1 else (row,) for row in rows]
    labels = ids or [", ".join(f"{key}={value!r}" for key, value in zip(keys, row, strict=True)) for row in table]

    def decorate(test: Callable[..., None]) -> Callable[..., None]:
        @functools.wraps(test)
        def run_cases(**fixtures: Any) -> None:
            failures = []
            for row, label in zip(table, labels, strict=True):
                try:
                    test(**fixtures, **dict(zip(keys, row, strict=True)))
                except (Exception, pytest.fail.Exception) as error:  # noqa: BLE001 - they are raised below
                    error.add_note(f"In the case {label}")
                    failures.append(error)
            if len(failures) == 1:
                raise failures[0]
            if failures:
                raise BaseExceptionGroup(f"{len(failures)} of {len(table)} cases failed", failures)

        signature = inspect.signature(test)
        left = [one for name, one in signature.parameters.items() if name not in keys]
        run_cases.__signature__ = signature.replace(parameters=left)  # type: ignore[attr-defined]
        return run_cases

    return decorate
