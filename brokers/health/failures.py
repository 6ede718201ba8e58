"""Collects the evidence for each queue whose work is failing, and decides how severe the failure is."""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass

import numpy as np

from brokers.health.details import get_queue_traits
from brokers.health.outcomes import Outcomes, compute_outcomes, load_exit_history
from brokers.lag.exits.failure_state import FailureState
from brokers.lag.exits.readings import STATE
from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind

_NEARLY_ALL = 0.9


@dataclass(frozen=True, slots=True)
class QueueFailure:
    """A queue's failure state and the outcomes that show it."""

    state: FailureState
    outcomes: Outcomes

    @property
    def is_critical(self) -> bool:
        """Whether messages are lost for good, or nearly all work fails."""
        seen = self.outcomes
        if self.state is FailureState.REDELIVERY_LOOP:
            # One message can cause nearly all deliveries while the others succeed.
            return seen.acked == 0
        if self.state is FailureState.EXPIRING:
            return seen.loses_dead_letters or seen.expired > _NEARLY_ALL * (seen.expired + seen.acked)
        is_lost = seen.loses_dead_letters and seen.rejected + seen.over_delivery_limit > 0.1 * seen.failed
        return is_lost or seen.failed > _NEARLY_ALL * (seen.failed + seen.acked)


def find_failing_queues(snapshot: LatestSnapshot, intended: Collection[tuple[str, str]]) -> dict[int, QueueFailure]:
    """Return each queue's failure by queue ID. The queues in `intended` let messages expire on purpose."""
    table = snapshot.table(Kind.QUEUE)
    failures = {}
    for state in (FailureState.FAILING, FailureState.REDELIVERY_LOOP, FailureState.EXPIRING):
        queues = [table.objects[row] for row in np.flatnonzero(table.get_metric_values(STATE) == state).tolist()]
        slots = [
            queue.slot
            for queue in queues
            if not get_queue_traits(queue).broken
            and not (state is FailureState.EXPIRING and (queue.vhost, queue.name) in intended)
        ]
        if slots:
            found = compute_outcomes(load_exit_history(snapshot), slots, of_loops=state is FailureState.REDELIVERY_LOOP)
            failures |= {slot: QueueFailure(state, outcomes) for slot, outcomes in found.items()}
    return failures
