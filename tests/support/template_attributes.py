"""Fails a test whose page reads an attribute that its object lacks. Django draws nothing there, and says nothing."""

from __future__ import annotations

import dataclasses
import logging
from collections.abc import Iterator

import pytest
from django.template import VariableDoesNotExist


class _Misses(logging.Handler):
    def __init__(self) -> None:
        super().__init__()
        self.lines: set[str] = set()

    def emit(self, record: logging.LogRecord) -> None:
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, VariableDoesNotExist) and isinstance(record.args, tuple):
            attribute, owner = error.params
            if dataclasses.is_dataclass(owner) or hasattr(owner, "__struct_fields__"):
                self.lines.add(f"{record.args[1]} reads {type(owner).__name__}.{attribute}")


@pytest.fixture(autouse=True)
def _templates_read_what_is_there() -> Iterator[None]:
    logger, misses = logging.getLogger("django.template"), _Misses()
    logger.setLevel(logging.DEBUG)
    logger.propagate = False
    logger.addHandler(misses)
    yield
    logger.removeHandler(misses)
    assert not misses.lines, f"No such attribute: {sorted(misses.lines)}"
