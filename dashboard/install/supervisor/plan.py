"""Defines the plan that tells the supervisor which processes to run.

The plan is passed through a pipe instead of a file, so that no password is written to disk.
"""

import json
import os
from dataclasses import asdict, dataclass, field

# Only the preparation needs these secrets.
_NOT_FOR_CHILDREN = ("WARREN_ADMIN_PASSWORD", "WARREN_BROKERS", "WARREN_BROKER_CONFIG")


@dataclass(frozen=True, slots=True)
class Child:
    """The specification of a process that the supervisor keeps running."""

    name: str
    argv: list[str]
    # Added to the environment that all children share.
    environment: dict[str, str] = field(default_factory=dict)
    # Seconds between SIGTERM and SIGKILL at shutdown. The whole shutdown must take less than five seconds.
    patience_s: float = 3.5
    # The signal sent if the supervisor is killed: SIGKILL, or SIGTERM for a child that must stop its own children.
    parent_death_signal: int = 9
    # Stop this child after the others have exited, or after 1.5 s.
    ends_last: bool = False
    # If set, start the child only once this file exists.
    after_file: str = ""
    # The child's standard output bypasses the prefixed log, which then gets only its standard error.
    raw_stdout: bool = False
    # The command is `python -m MODULE ...`, and runs in a fork of the supervisor.
    forked: bool = False
    # If set, restart the child after this many seconds without a healthy report (see `watchdog`).
    hung_after_s: float | None = None
    # Don't restart the child when it exits.
    runs_once: bool = False


@dataclass(frozen=True, slots=True)
class ProcessPlan:
    """The processes to run, Warren's URL, and the welcome message to print once Warren is ready."""

    children: list[Child]
    address: str
    # A URL that returns 200 once Warren is ready, or empty if there is no web process to wait for.
    ready_url: str
    status_file: str
    # If set, Warren is ready only once this file exists.
    ready_file: str = ""
    # Lines to print below the URL once Warren is ready.
    welcome: list[str] = field(default_factory=list)
    json_logs: bool = False
    # The module that the supervisor imports for its forked children.
    preload: str = ""


def build_child_environment() -> dict[str, str]:
    """Return the environment that all children share."""
    kept = {name: value for name, value in os.environ.items() if name.removesuffix("_FILE") not in _NOT_FOR_CHILDREN}
    return kept | {"PYTHONUNBUFFERED": "1"}


def write_plan_to_pipe(plan: ProcessPlan) -> int:
    """Return the read end of a new pipe. It stays open across `exec`, so that the supervisor can read from it."""
    reading, writing = os.pipe()
    content = json.dumps(asdict(plan)).encode()
    # This write doesn't block: a pipe holds 64 KiB, and a plan is about 2 KiB.
    with os.fdopen(writing, "wb") as file:
        file.write(content)
    os.set_inheritable(reading, True)
    return reading


def read_plan_from_pipe(descriptor: int) -> ProcessPlan:
    """Read a plan from a file descriptor, and close the descriptor."""
    with os.fdopen(descriptor, "rb") as file:
        stored = json.load(file)
    children = [Child(**child) for child in stored.pop("children")]
    return ProcessPlan(children=children, **stored)
