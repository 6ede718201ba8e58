"""What runs each kind of job. An app registers its kinds when it is ready."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from brokers.jobs.running_job import RunningJob

RunFunction = Callable[[RunningJob], None]


@dataclass(frozen=True, slots=True)
class JobKind:
    """A kind of job: its run function, and how many seconds it may take between two calls of `Running.check`."""

    run: RunFunction
    longest_step_s: float


_kinds: dict[str, JobKind] = {}


def register(name: str, run: RunFunction, *, longest_step_s: float = 600) -> None:
    """Let `run` do the jobs of a kind.

    It is called again after a crash, a pause or a person's yes, with the counts and the progress that were saved last.
    So it first looks how far it got, and it leaves nothing held when it ends or when `check` raises Stop. Where a step
    takes more than `longest_step_s` seconds, the job counts as stuck, and another worker takes it up.
    """
    _kinds[name] = JobKind(run, longest_step_s)


def kind_of(name: str) -> JobKind:
    """Return a registered kind. Raises KeyError."""
    return _kinds[name]


def names() -> list[str]:
    """Return the names of the kinds that this process can run."""
    return list(_kinds)
