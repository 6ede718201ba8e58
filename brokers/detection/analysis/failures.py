"""Collects the evidence for each queue whose work is failing, and decides how severe the failure is."""

from dataclasses import dataclass

import numpy as np

from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.exits.readings import RATIO, STATE, select_series
from brokers.metrics.exits.routes import ExitSettings
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.status.details import get_queue_traits
from brokers.status.loss_evidence import is_known_route
from brokers.status.outcomes import Outcomes, compute_outcomes, load_exit_history

# The failure ratio above which a problem becomes critical, and down to which it stays critical.
_NEARLY_ALL, _STILL_MOST = 0.9, 0.65


@dataclass(frozen=True, slots=True)
class QueueFailure:
    """A queue's failure state and the outcomes that show it."""

    state: FailureState
    outcomes: Outcomes
    # Whether nearly all attempts are failing.
    is_total: bool
    # Why and how many messages were destroyed, if that is what the failure mostly consists of.
    loss: tuple[Reason, float] | None = None

    @property
    def is_critical(self) -> bool:
        """Whether messages are lost for good, or nearly all work fails."""
        seen = self.outcomes
        if self.state is FailureState.REDELIVERY_LOOP:
            # One message can cause nearly all deliveries while the others succeed.
            return seen.acked == 0
        return self.loss is not None or self.is_total


def find_failing_queues(snapshot: LatestSnapshot) -> dict[int, QueueFailure]:
    """Return each queue's failure by queue ID."""
    table = snapshot.table(Kind.QUEUE)
    failures: dict[int, QueueFailure] = {}
    for state in (FailureState.FAILING, FailureState.REDELIVERY_LOOP, FailureState.EXPIRING):
        queues = [table.objects[row] for row in np.flatnonzero(table.get_metric_values(STATE) == state).tolist()]
        slots = [queue.slot for queue in queues if not get_queue_traits(queue).broken]
        if slots:
            history = load_exit_history(snapshot)
            ratios = select_series(history.readings, np.array(slots, dtype=np.uint32))[RATIO]
            since_last_dip = ~np.logical_or.accumulate(ratios[::-1] < _STILL_MOST)
            are_total = np.any(since_last_dip & (ratios[::-1] > _NEARLY_ALL), axis=0)
            found = compute_outcomes(history, slots, of_loops=state is FailureState.REDELIVERY_LOOP)
            for slot, is_total in zip(slots, are_total.tolist(), strict=True):
                loss = _find_loss(state, found[slot], history.routes.get_settings(slot))
                failures[slot] = QueueFailure(state, found[slot], is_total, loss)
    return failures


def _find_loss(state: FailureState, seen: Outcomes, own: ExitSettings) -> tuple[Reason, float] | None:
    if own.is_temporary or state is FailureState.REDELIVERY_LOOP:
        return None
    if state is FailureState.EXPIRING:
        if is_known_route(own, Reason.EXPIRED):
            return (Reason.EXPIRED, float(np.nansum([seen.expired, seen.other])))
        return None
    lost = float(np.nansum([seen.rejected, seen.over_delivery_limit]))
    reason = Reason.DELIVERY_LIMIT if seen.over_delivery_limit > 0 else Reason.REJECTED
    is_mostly_lost = lost >= seen.failed / 2 if seen.failed else not (seen.error_queues or seen.retry_queues)
    return (reason, lost) if is_mostly_lost and is_known_route(own, reason) else None
