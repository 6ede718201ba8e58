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


def _change_default(interface: str, field: str, recorded: object, now: object) -> Name:
    return Name(interface, f"{field}: {recorded!r}", f"{field}: {now!r}")


_QUEUE = "/api/v1/brokers/{broker_id}/queues/{vhost}/{name}"

BREAKS: tuple[Break, ...] = (
    Break(
        "Peeks and exports use the temporary policy by default",
        names=(
            _change_default("api", f"GET {_QUEUE}/messages default allow_policy", False, None),
            _change_default("api", f"GET {_QUEUE}/messages/plan default allow_policy", False, None),
            _change_default("api", f"POST {_QUEUE}/scan default body.allow_policy", True, None),
            _change_default("mcp", "failed_messages default allow_policy", True, None),
            *(
                _change_default("commands", f"{command} messages {verb} default --allow-policy", False, None)
                for command in ("warren", "warren --url URL")
                for verb in ("export", "look", "peek")
            ),
        ),
    ),
    Break(
        "`allow_policy` means the same for every peek",
        unrecorded="No scenario reads a long quorum queue, or runs on an untested RabbitMQ.",
    ),
)
