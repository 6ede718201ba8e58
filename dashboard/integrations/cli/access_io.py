"""The input, output and exit statuses that the local and remote `warren access` share."""

from __future__ import annotations

import io
import json
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, Final, cast

import msgspec

from brokers.core.text_encoding import FileError, parse_json, read_json, split_lines
from brokers.rabbitmq.permissions.question import OF_DECLARATIONS, QuestionError, parse_access_question
from dashboard.integrations.cli.access_arguments import SEVERITIES
from dashboard.integrations.cli.output import CliError, escape_for_terminal, escape_json_for_terminal, read_file

DECISION_STATUS: Final = {True: 0, False: 1, None: 2}
ERROR_STATUS: Final = 3
FINDING_FIELDS: Final = ("code", "severity", "says", "user", "vhost", "permission", "expression", "fix", "names")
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

    def __init__(self, report_error: Callable[[str], object]) -> None:
        self._report_error, self.has_errors = report_error, False

    def __iter__(self) -> Iterator[dict[str, Any]]:
        try:
            for number, line in split_lines(cast("io.BufferedReader", sys.stdin.buffer), _MAX_LINE_BYTES):
                try:
                    fields = parse_json(line, first_line=number)
                    parse_access_question(fields)
                except (QuestionError, FileError) as error:
                    self.has_errors = True
                    self._report_error(str(error) if isinstance(error, FileError) else f"Line {number}: {error}")
                else:
                    yield fields
        except FileError as error:
            raise CliError(str(error)) from error


def format_decision(fields: Mapping[str, Any], *, allowed: bool | None, why: str) -> str:
    return escape_json_for_terminal(json.dumps({**fields, "allowed": allowed, "why": why}, ensure_ascii=False))


def format_finding(finding: Mapping[str, Any], *, as_json: bool) -> str:
    if as_json:
        return escape_json_for_terminal(msgspec.json.encode(finding).decode())
    return escape_for_terminal(f"{finding['severity'].capitalize()}: {finding['says']}")


def reaches_severity(severities: Iterable[str], limit: str | None) -> bool:
    return limit is not None and any(SEVERITIES.index(one) >= SEVERITIES.index(limit) for one in severities)


def describe_closing(notes: Iterable[str], losses: Iterable[Mapping[str, Any]]) -> Iterator[str]:
    """Yield the lines that list the connections to close, and the queues that are deleted."""
    yield from notes
    for loss in losses:
        yield f"Deletes {loss['kind']} {loss['name']} in vhost {loss['vhost']}. {loss['detail']}"


def get_apply_status(plan: Mapping[str, Any], *, close_connections: bool) -> int:
    """Return the exit status for an applied plan, given as the API returns it."""
    check = plan.get("connection_check") if close_connections else None
    return int(plan["state"] != "applied" or (check is not None and check["still_open"] != []))
