"""The combined log of all processes. Each line is prefixed with the name of its process."""

import json
import logging
import sys
from contextlib import suppress

from dashboard.core.config.json_logs import format_json_log_line

_COLOURS = ("36", "33", "35", "32", "34", "31")
_OWN = "warren"
# An unterminated line is flushed at this length, so that a child can't exhaust the supervisor's memory.
_LONGEST = 64 * 1024


class Log:
    """Writes the output of all processes to stdout, either as JSON lines or as text prefixed with the process name."""

    def __init__(self, names: list[str], *, as_json: bool = False) -> None:
        self._as_json = as_json
        self._stream = sys.stdout
        self._coloured = self._stream.isatty()
        self._width = max(map(len, [_OWN, *names]))
        self._colour = {name: _COLOURS[index % len(_COLOURS)] for index, name in enumerate(names)}
        self._pending: dict[str, bytes] = {}

    def write_line(self, line: str, level: int = logging.INFO) -> None:
        """Log a message from the supervisor itself."""
        self._write(
            _OWN, format_json_log_line(line, logger="supervisor", level=level) if self._as_json and line else line
        )

    def write_child_output(self, name: str, content: bytes) -> None:
        """Log the complete lines in a child's output, and buffer any unfinished line until the rest arrives."""
        *lines, rest = (self._pending.get(name, b"") + content).split(b"\n")
        if len(rest) > _LONGEST:
            lines, rest = [*lines, rest], b""
        self._pending[name] = rest
        for line in lines:
            self._write(name, line.decode(errors="replace").rstrip("\r"))

    def flush_partial_line(self, name: str) -> None:
        rest = self._pending.pop(name, b"")
        if rest:
            self._write(name, rest.decode(errors="replace"))

    def _format_text(self, name: str, line: str) -> str:
        prefix = f"{name:<{self._width}} │ "
        if self._coloured:
            prefix = f"\x1b[{self._colour.get(name, '1')}m{prefix}\x1b[0m"
        return prefix + line

    def _write(self, name: str, line: str) -> None:
        if self._as_json and not line.strip():
            return
        formatted = _format_json(name, line) if self._as_json else self._format_text(name, line)
        try:
            self._stream.write(f"{formatted}\n")
            self._stream.flush()
        except OSError:
            # The terminal is gone, but the supervisor must keep running to stop the children.
            return


def _format_json(name: str, line: str) -> str:
    """Return a line of output as a JSON log record. A line that is already a JSON object is returned unchanged."""
    with suppress(ValueError):
        if isinstance(json.loads(line), dict):
            return line
    return format_json_log_line(line, logger="output", process=name)
