"""Reads the input of `warren access`: permission checks and plan files."""

from __future__ import annotations

import io
import sys
from collections.abc import Iterator, Mapping
from typing import Any, Final, cast

from brokers.core.text_encoding import FileError, parse_json, read_json, split_lines
from brokers.rabbitmq.permissions.question import OF_DECLARATIONS, QuestionError, parse_access_question
from dashboard.integrations.cli.output import CliError, print_to_stderr, read_file

_MAX_LINE_BYTES: Final = 1_000_000
# Far more than the largest number of edits needs.
_MAX_PLAN_BYTES: Final = 10_000_000


def read_question(options: Mapping[str, Any]) -> dict[str, Any]:
    """Return the validated fields of `access may`. Raises CliError."""
    fields = {name: options[name] for name in ("user", "vhost", "operation")}
    for pair in options["arguments"]:
        name, equals, value = pair.partition("=")
        if not equals:
            raise CliError(f"Write {pair!r} as NAME=VALUE, such as queue={pair}.")
        fields[name if name in OF_DECLARATIONS else name.replace("-", "_")] = value
    try:
        parse_access_question(fields)
    except QuestionError as error:
        raise CliError(str(error)) from error
    return fields


def read_plan_file(name: str) -> Any:
    """Return the JSON in a file of edits. Raises CliError."""
    data = read_file(name, _MAX_PLAN_BYTES + 1)
    if len(data) > _MAX_PLAN_BYTES:
        raise CliError(
            f"{name}: The file is larger than {_MAX_PLAN_BYTES // 1_000_000} MB. Split it into several plans."
        )
    try:
        return read_json(data)
    except FileError as error:
        raise CliError(f"{name}: {error}") from error


class QuestionReader:
    """Yields the valid questions on standard input, and reports the other lines."""

    def __init__(self) -> None:
        self.has_errors = False

    def __iter__(self) -> Iterator[dict[str, Any]]:
        try:
            for number, line in split_lines(cast("io.BufferedReader", sys.stdin.buffer), _MAX_LINE_BYTES):
                try:
                    fields = parse_json(line, first_line=number)
                    parse_access_question(fields)
                except (QuestionError, FileError) as error:
                    self.has_errors = True
                    print_to_stderr(str(error) if isinstance(error, FileError) else f"Line {number}: {error}")
                else:
                    yield fields
        except FileError as error:
            raise CliError(str(error)) from error
