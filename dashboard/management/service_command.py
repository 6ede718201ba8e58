"""The base class of the `up`, `run` and `prepare` commands, which format their output like the log."""

import logging
import sys
from io import TextIOBase
from typing import Any, TextIO

from django.conf import settings

from dashboard.core.config.json_logs import format_json_log_line
from dashboard.management.base import WarrenCommand


class ServiceCommand(WarrenCommand):
    """A management command that writes its output as JSON lines if WARREN_LOG_FORMAT is `json`."""

    def execute(self, *args: Any, **options: Any) -> str | None:
        if settings.WARREN_LOG_FORMAT == "json":
            options["stdout"] = _JsonLogWriter(options.get("stdout") or sys.stdout, logging.INFO)
            options["stderr"] = _JsonLogWriter(options.get("stderr") or sys.stderr, logging.ERROR)
        return super().execute(*args, **options)

    def report_progress(self, line: str) -> None:
        """Write a line immediately, even if the output is a pipe or a file."""
        self.stdout.write(line)
        self.stdout.flush()


class _JsonLogWriter(TextIOBase):
    def __init__(self, stream: TextIO, level: int) -> None:
        self._stream = stream
        self._level = level

    def write(self, text: str) -> int:
        self._stream.write(format_json_log_line(text, logger="startup", level=self._level) + "\n")
        self._stream.flush()
        return len(text)
