"""The registry of job kinds. Each app registers its kinds in `AppConfig.ready()`."""

from collections.abc import Callable, Collection
from dataclasses import dataclass

from brokers.jobs.running_job import RunningJob

RunFunction = Callable[[RunningJob], None]


@dataclass(frozen=True, slots=True)
class JobKind:
    run: RunFunction
    longest_step_s: float
    list_needed_ids: Callable[[], Collection[int]]


_kinds: dict[str, JobKind] = {}


def register_job_kind(
    name: str, run: RunFunction, *, longest_step_s: float = 600, list_needed_ids: Callable[[], Collection[int]] = set
) -> None:
    """Register the function that runs background jobs of the given kind.

    The function must be resumable, because it is called again after a crash, a pause or a user's confirmation. It must
    release its resources whenever it stops.

    If one step of the job takes longer than `longest_step_s` seconds, another worker takes over.
    `list_needed_ids` returns the jobs that must not be deleted, however old they are.
    """
    _kinds[name] = JobKind(run, longest_step_s, list_needed_ids)


def get_job_kind(name: str) -> JobKind:
    """Return a registered job kind. Raises KeyError if the name is unknown."""
    return _kinds[name]


def list_needed_job_ids() -> set[int]:
    return {pk for kind in _kinds.values() for pk in kind.list_needed_ids()}


def list_kind_names() -> list[str]:
    """Return the names of the job kinds that this process can run."""
    return list(_kinds)
