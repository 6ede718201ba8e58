"""Limits how many jobs a worker runs at once, so that no job waits for a different kind of work."""

import threading
from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import Final, NamedTuple

JOBS_AT_ONCE: Final = 4
# With two, one slow broker doesn't hold up the others.
AUTOMATIC_JOBS_AT_ONCE: Final = 2
# A paced job uses little CPU, but it has a database connection. Further paced jobs use regular slots.
PACED_JOBS_AT_ONCE: Final = 32


class Pool(NamedTuple):
    """The jobs that compete for the same slots."""

    kind: str
    is_automatic: bool


@dataclass(frozen=True, slots=True)
class Slot:
    """A running job's place in its pool. The job sets `paced` once it waits for a rate limit or its target."""

    pool: Pool | None
    paced: threading.Event = field(default_factory=threading.Event)


def has_free_slot(pool: Pool, slots: Iterable[Slot], jobs_at_once: int) -> bool:
    used = [slot for slot in slots if slot.pool == pool]
    if pool.is_automatic:
        return len(used) < AUTOMATIC_JOBS_AT_ONCE
    paced = sum(slot.paced.is_set() for slot in used)
    return len(used) - min(paced, PACED_JOBS_AT_ONCE) < jobs_at_once
