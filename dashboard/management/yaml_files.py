"""File handling and output shared by the `rules`, `teams` and `dashboards` commands."""

from __future__ import annotations

import sys
from collections.abc import Callable
from pathlib import Path
from typing import TypeVar

from django.core.management.base import CommandError, OutputWrapper

from brokers.alerts.rule_import import summarize_difference
from brokers.alerts.rules_file import D, FileDifference, RulesFileError
from dashboard.cli.output import escape_for_terminal
from dashboard.cli.reports import describe_changes_from_file

_Parsed = TypeVar("_Parsed")


def read_and_parse_file(name: str, parse: Callable[[bytes], _Parsed]) -> _Parsed:
    """Read and parse a file, or stdin if `name` is `-`. Raises CommandError on failure."""
    try:
        data = sys.stdin.buffer.read() if name == "-" else Path(name).read_bytes()
    except OSError as error:
        raise CommandError(f"Can't read {name}: {error.strerror}.") from error
    try:
        return parse(data)
    except RulesFileError as error:
        raise CommandError(f"{error}\nNothing was changed.") from error


def write_to_file_or_stdout(stdout: OutputWrapper, name: str, text: str) -> None:
    """Write text to a file, or to stdout if `name` is `-`. Raises CommandError on failure."""
    if name == "-":
        stdout.write(text, ending="")
        return
    try:
        Path(name).write_text(text, encoding="utf-8")
    except OSError as error:
        raise CommandError(f"Can't write {name}: {error.strerror}.") from error


def print_file_changes(stdout: OutputWrapper, diff: FileDifference[D], *, prune: bool) -> None:
    """Print the entries that a YAML file adds, changes or omits."""
    for line in describe_changes_from_file(summarize_difference(diff), prune=prune):
        stdout.write(escape_for_terminal(line))
