"""What owners and client libraries say about how queues are worked."""

from collections.abc import Mapping
from dataclasses import dataclass
from typing import NamedTuple

import numpy as np
from numpy.typing import NDArray

from brokers.core.object_cache import cache_per_object
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.details import decode_queue_detail
from brokers.registry.slots import ObjectIndex

# These numbers are stored, so add new patterns at the end. 0 means unknown.
CODES = {pattern: code for code, pattern in enumerate(WorkPattern, 1)}


class WorkOverride(NamedTuple):
    """An owner's work pattern for a queue. An interval of 0 is learned instead."""

    pattern: WorkPattern
    interval_s: float = 0


@dataclass(frozen=True, slots=True)
class WorkHints:
    """Each queue's declared pattern and interval (0 if there is none), and the `workers_*` flags of its details."""

    codes: NDArray[np.uint8]
    interval_s: NDArray[np.float64]
    blocked: NDArray[np.bool_]
    full: NDArray[np.bool_]

    @classmethod
    def build_empty(cls, queues: int) -> WorkHints:
        return cls(np.zeros(queues, dtype=np.uint8), np.zeros(queues), *np.zeros((2, queues), dtype=np.bool_))

    def has_pattern(self, pattern: WorkPattern) -> NDArray[np.bool_]:
        matches: NDArray[np.bool_] = self.codes == CODES[pattern]
        return matches


def build_work_hints(
    directory: ObjectIndex, slots: NDArray[np.uint32], overrides: Mapping[int, WorkOverride]
) -> WorkHints:
    """Return the hints for the given queues. An owner takes precedence over a library."""
    hints, queues = WorkHints.build_empty(len(slots)), directory.by_slot.get(Kind.QUEUE, {})
    for row, slot in enumerate(slots.tolist()):
        if slot in queues and b'"library_pattern"' in queues[slot].detail:
            hints.codes[row], hints.blocked[row], hints.full[row] = _decode_hint(queues[slot].detail)
        if slot in overrides:
            hints.codes[row], hints.interval_s[row] = CODES[overrides[slot].pattern], overrides[slot].interval_s
    return hints


@cache_per_object
def _decode_hint(raw: bytes) -> tuple[int, bool, bool]:
    detail = decode_queue_detail(raw)
    code = CODES[detail.library_pattern.pattern] if detail.library_pattern else 0
    return code, detail.workers_blocked, detail.workers_full
