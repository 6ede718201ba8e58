"""The base class of the `up`, `run` and `prepare` commands, which format their output like the log."""

import logging
import os
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from io import TextIOBase
from typing import Any, TextIO

from django.conf import settings

from dashboard.core.config import environment as env
from dashboard.core.config.data_folder import BASE_DIR
from dashboard.core.config.json_logs import format_json_log_line
from dashboard.install.supervisor.start_checks import CannotStartError, convert_storage_errors_to_start_errors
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

    @contextmanager
    def exit_on_start_error(self) -> Iterator[None]:
        try:
            with convert_storage_errors_to_start_errors():
                yield
        except CannotStartError as error:
            self.stderr.write(str(error))
            sys.exit(1)


def change_to_base_dir() -> None:
    """Make the paths in the environment absolute first, so that they still work afterward."""
    os.environ["WARREN_DATA_DIR"] = str(settings.WARREN_DATA_DIR)
    os.environ["WARREN_STATIC_DIR"] = str(settings.STATIC_ROOT)
    env.make_file_paths_absolute()
    os.chdir(BASE_DIR)


class _JsonLogWriter(TextIOBase):
    def __init__(self, stream: TextIO, level: int) -> None:
        self._stream = stream
        self._level = level

    def write(self, text: str) -> int:
        self._stream.write(format_json_log_line(text, logger="startup", level=self._level) + "\n")
        self._stream.flush()
        return len(text)
