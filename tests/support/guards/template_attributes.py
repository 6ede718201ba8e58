"""Fails a test if a template reads a missing attribute, which Django would silently ignore."""

import dataclasses
import logging
from collections.abc import Iterator

import pytest
from django.template import VariableDoesNotExist


class _MissingAttributeFilter(logging.Filter):
    def __init__(self) -> None:
        super().__init__()
        self.lines: set[str] = set()

    def filter(self, record: logging.LogRecord) -> bool:
        error = record.exc_info[1] if record.exc_info else None
        if isinstance(error, VariableDoesNotExist) and isinstance(record.args, tuple):
            attribute, owner = error.params
            if dataclasses.is_dataclass(owner) or hasattr(owner, "__struct_fields__"):
                self.lines.add(f"{record.args[1]} reads {type(owner).__name__}.{attribute}")
        # pytest would format the record, and with it the whole template context, which can take seconds.
        return False


@pytest.fixture(autouse=True)
def _templates_read_what_is_there() -> Iterator[None]:
    logger, misses = logging.getLogger("django.template"), _MissingAttributeFilter()
    logger.setLevel(logging.DEBUG)
    logger.propagate = False
    logger.addFilter(misses)
    yield
    logger.removeFilter(misses)
    assert not misses.lines, f"No such attribute: {sorted(misses.lines)}"
