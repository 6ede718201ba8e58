"""Writes logs as one JSON object per line (WARREN_LOG_FORMAT=json).

This module must work without Django, because the process supervisor also uses it.
"""

import logging
import os
import sys
import threading
from datetime import UTC, datetime
from typing import Any

from pythonjsonlogger.json import JsonFormatter

# Set for each child process: web, worker, jobs or beat.
PROCESS_VARIABLE = "_WARREN_PROCESS"


class Formatter(JsonFormatter):
    """Writes a fixed set of fields. A record's `extra` attributes are left out: they can contain task arguments."""

    def add_fields(self, log_data: dict[str, Any], record: logging.LogRecord, message_dict: dict[str, Any]) -> None:
        log_data.update(
            time=datetime.fromtimestamp(record.created, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z"),
            level=record.levelname,
            process=getattr(record, "warren_process", None) or os.environ.get(PROCESS_VARIABLE, "warren"),
            logger=record.name,
            message=record.getMessage().strip(),
        )
        if exception := message_dict.get("exc_info"):
            log_data["exception"] = exception


_FORMATTER = Formatter()


def format_json_log_line(message: str, *, logger: str, process: str = "", level: int = logging.INFO) -> str:
    """Format plain text as a JSON log line, for output that bypasses the logging module."""
    record = logging.LogRecord(logger, level, "", 0, message, None, None)
    record.warren_process = process
    return _FORMATTER.format(record)


def log_warnings_and_uncaught_exceptions() -> None:
    """Log warnings and uncaught exceptions, which Python would otherwise print as several lines of text."""
    logging.captureWarnings(True)
    logger = logging.getLogger("uncaught")

    def log_thread_exception(arguments: threading.ExceptHookArgs) -> None:
        if arguments.exc_type is not SystemExit:
            logger.critical("Uncaught exception in a thread", exc_info=arguments.exc_value)

    sys.excepthook = lambda _type, error, _traceback: logger.critical("Uncaught exception", exc_info=error)
    threading.excepthook = log_thread_exception
