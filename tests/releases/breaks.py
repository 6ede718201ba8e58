"""The intended breaks since the baseline release. The tests accept no other difference from its recording.

Each entry needs a row in the changelog's table of breaks. README.md has an example.
"""

from __future__ import annotations

from typing import Any, NamedTuple


class Name(NamedTuple):
    """A line of `INTERFACE.txt`, with its heading, and the line that replaces it.

    `now` is empty if nothing replaces the line. `recorded` is empty for a new required field.
    """

    interface: str
    recorded: str
    now: str


class Result(NamedTuple):
    """The new value at a path of `scenarios.jsonl`, given as `scenario/step/field/…`."""

    path: str
    now: Any


class Break(NamedTuple):
    """`title` is the bold text that starts the break's row in the changelog."""

    title: str
    names: tuple[Name, ...] = ()
    results: tuple[Result, ...] = ()
    # Describes a change in behavior that no recording shows. Required if there are no names and no results.
    unrecorded: str = ""


BREAKS: tuple[Break, ...] = ()
