"""A repeated exception is logged once a minute, and other records are not filtered."""

import logging

from dashboard.core.config.log_filter import RepeatedErrorFilter


def record(detail: str, *arguments: object, error: Exception | None = None, name: str = "a") -> logging.LogRecord:
    """Return a log record, with exception info if `error` is given."""
    info = (type(error), error, None) if error is not None else None
    return logging.LogRecord(name, logging.ERROR, __file__, 1, detail, arguments, info)


def test_records_without_a_traceback_are_never_filtered_out() -> None:
    sparing = RepeatedErrorFilter()
    assert all(sparing.filter(record("The poll of %s failed", "a")) for _ in range(5))


def test_repeated_error_is_logged_once_a_minute(clock) -> None:
    sparing = RepeatedErrorFilter()
    assert sparing.filter(record("No room in %s", "x-1", error=OSError("full")))
    assert not sparing.filter(record("No room in %s", "x-2", error=OSError("full")))
    assert not sparing.filter(record("No room in %s", "x-3", error=OSError("full")))
    clock.advance(61)
    again = record("No room in %s", "x-4", error=OSError("full"))
    assert sparing.filter(again)
    assert again.getMessage() == "No room in x-4 (2 more like it since)"


def test_different_errors_are_throttled_separately() -> None:
    sparing = RepeatedErrorFilter()
    assert sparing.filter(record("No room", error=OSError("full")))
    assert sparing.filter(record("No room", error=ValueError("full")))
    assert sparing.filter(record("No way", error=OSError("full")))
    assert sparing.filter(record("No room", error=OSError("full"), name="b"))
