"""Sorts the queues of a snapshot by problem, from the most serious problem to the least serious."""

from collections.abc import Mapping
from functools import cache

import numpy as np

from brokers.detection.analysis import queue_groups
from brokers.detection.analysis.failures import QueueFailure, find_failing_queues
from brokers.detection.analysis.filling import find_nearly_full_queues
from brokers.detection.analysis.message_loss import compute_loss_rates
from brokers.detection.analysis.queue_groups import QueueGroup, group_queues, group_queues_by_harm
from brokers.findings.codes import Code
from brokers.findings.silences.cache import load_expectations
from brokers.jobs.periodic.parts import PartRun
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.exits.failure_state import FailureState
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.registry.temporary_queues import is_known_as_temporary
from brokers.status.details import get_queue_traits
from brokers.status.steps import Step
from brokers.status.stuck_consumers import find_stuck_consumers_per_queue


class QueueChecks:
    """Finds a broker's unhealthy queues. The attributes are those of `HealthAnalysis`, but keyed by snapshot row.

    Each check sets its attribute last, so that a check that fails hides no queue from the later ones.
    """

    def __init__(self, snapshot: LatestSnapshot, lost_before: Mapping[int, float], held: frozenset[int]) -> None:
        self._snapshot = snapshot
        self._lost_before = lost_before
        self._get_expectations = cache(lambda: load_expectations(snapshot.broker_id))
        self._down: set[int] = set()
        self._stalled: set[int] = set()
        self._held: set[int] = set(np.searchsorted(snapshot.table(Kind.QUEUE).slots, sorted(held)).tolist())
        self.lost: dict[int, float] = {}
        self.filling: dict[int, float] = {}
        self.failures: dict[int, QueueFailure] = {}
        self.stuck: dict[int, int] = {}

    def group_unhealthy_queues(self, run: PartRun) -> dict[Step, list[QueueGroup]]:
        """Group the unhealthy queues by problem and vhost.

        A queue with several problems is listed only under the most serious one: down, losing messages, filling up, or
        an unhealthy consumer state. A failure is always reported, and replaces the consumer state that it explains.
        Stuck consumers are reported in addition, unless the queue is down or stalled.

        A queue that Warren itself is reading is not reported for consumer problems.
        """
        checks = {
            Step.QUEUE_DOWN: self._check_availability,
            Step.MESSAGE_LOSS: self._check_message_loss,
            Step.FILLING: self._check_capacity,
            Step.FAILING: self._check_failures,
            Step.CONSUMERS: self._check_consumer_states,
            Step.STUCK_CONSUMERS: self._check_stuck_consumers,
        }
        return {step: run.collect(step, check) for step, check in checks.items()}

    def _check_availability(self) -> list[QueueGroup]:
        objects = self._snapshot.table(Kind.QUEUE).objects
        # Most queues have the same definition as many others.
        by_detail = {queue.detail: queue for queue in objects}
        details = {detail for detail, queue in by_detail.items() if get_queue_traits(queue).broken}
        if not details:
            return []
        down = [row for row, queue in enumerate(objects) if queue.detail in details]
        depths = np.nan_to_num(get_metric_column(self._snapshot, Kind.QUEUE, "total"))
        groups = group_queues_by_harm(self._snapshot, {row: float(depths[row]) for row in down})
        self._down = set(down)
        return groups

    def _check_message_loss(self) -> list[QueueGroup]:
        lost = compute_loss_rates(self._snapshot, self._lost_before)
        rows = sorted(self._select_lasting_queues(lost) - self._down)
        groups = group_queues_by_harm(self._snapshot, {row: lost[row] for row in rows})
        self.lost = lost
        return groups

    def _select_lasting_queues(self, lost: Mapping[int, float]) -> set[int]:
        """A temporary queue's loss is no problem, but alert rules still see it."""
        objects = self._snapshot.table(Kind.QUEUE).objects
        return {row for row in lost if not is_known_as_temporary(objects[row])}

    def _check_capacity(self) -> list[QueueGroup]:
        meant_to_fill = self._get_expectations().list_queues(Code.LOSING_MESSAGES)
        nearly_full = find_nearly_full_queues(self._snapshot, meant_to_fill)
        filling = {row: seconds for row, seconds in nearly_full.items() if row not in self.lost}
        urgency = {row: -seconds for row, seconds in filling.items() if row not in self._down}
        groups = group_queues_by_harm(self._snapshot, urgency)
        self.filling = filling
        return groups

    def _check_failures(self) -> list[QueueGroup]:
        by_slot = find_failing_queues(self._snapshot)
        rows = np.searchsorted(self._snapshot.table(Kind.QUEUE).slots, list(by_slot)).tolist()
        failures = dict(zip(rows, by_slot.values(), strict=True))
        groups = group_queues(self._snapshot, failures)
        self.failures = failures
        return groups

    def _check_consumer_states(self) -> list[QueueGroup]:
        states = queue_groups.group_queues_by_consumer_problem(self._snapshot)
        # Failed work doesn't explain why the consumers are gone, but a crash loop does.
        stopped = set(states[ConsumerState.STOPPED].tolist())
        explained = {
            row for row, found in self.failures.items() if found.state is not FailureState.FAILING or row not in stopped
        }
        overflowing = {*self._select_lasting_queues(self.lost), *self.filling}
        expected = self._select_queues_with_expected_faults(overflowing | explained)
        # An expected fault must not hide a dead consumer. A slow one is why the drops are expected.
        dead = stopped | set(states[ConsumerState.STALLED].tolist())
        reported = {*self._down, *self._held, *(explained - expected), *(overflowing - (expected & dead))}
        groups = []
        for state, rows in states.items():
            groups += group_queues(self._snapshot, (row for row in rows.tolist() if row not in reported), state)
        self._stalled = set(states[ConsumerState.STALLED].tolist())
        return groups

    def _select_queues_with_expected_faults(self, rows: set[int]) -> set[int]:
        if not rows:
            return set()
        objects = self._snapshot.table(Kind.QUEUE).objects
        expected = self._get_expectations().list_queues()
        return {row for row in rows if (objects[row].vhost, objects[row].name) in expected}

    def _check_stuck_consumers(self) -> list[QueueGroup]:
        found = find_stuck_consumers_per_queue(self._snapshot)
        stuck = {row: len(names) for row, names in found.items() if row not in self._held}
        groups = group_queues(self._snapshot, sorted(stuck.keys() - self._down - self._stalled))
        self.stuck = stuck
        return groups
