"""Predicts how many of a queue's messages a scan will read, without reading any."""

from __future__ import annotations

from dataclasses import dataclass, replace
from typing import Final

from brokers.messages.memory_budget import (
    ASSUMED_HEADROOM,
    MINIMUM,
    PEEK_SHARE,
    SharedMemoryBudget,
    estimate_memory_cost,
)
from brokers.messages.peek_planning import Note, PeekMethod, build_peek_plan
from brokers.messages.queue_counts import fetch_live_counts
from brokers.messages.queue_lock import load_queue_hold
from brokers.messages.read_decision import ReadDecision, decide_read
from brokers.registry.models import Broker

# The properties of a message that was dead-lettered once, which RabbitMQ's statistics leave out.
_PROPERTIES_SIZE: Final = 400


@dataclass(frozen=True, slots=True)
class ScanReach:
    """A scan will read about `count` of `ready` messages. `reason` completes a sentence after "because"."""

    ready: int
    count: int
    reason: str = ""

    @property
    def is_complete(self) -> bool:
        return self.count >= self.ready

    def describe(self) -> str:
        """Return why a scan will stop early, or an empty string."""
        if not self.reason:
            return ""
        return f"A scan will read about {self.count:,} of {self.ready:,} messages, because {self.reason}."


def plan_scan(broker: Broker, vhost: str, queue: str, max_count: int) -> tuple[ReadDecision, ScanReach]:
    """Return the read decision with live counts, limited to the messages that will fit. Raises BrokerError."""
    info, plan = decide_read(broker, vhost, queue, max_count)
    if plan.method not in {PeekMethod.REFUSE, PeekMethod.OFFSET}:
        info = fetch_live_counts(broker, vhost, queue, info)
        plan = build_peek_plan(info.facts)
    reach = predict_scan_reach(broker, ReadDecision(info, plan))
    if reach.reason and plan.method is PeekMethod.RETURN:
        plan = replace(plan, messages=reach.count)
    return ReadDecision(info, plan), reach


def predict_scan_reach(broker: Broker, decision: ReadDecision) -> ScanReach:
    """Predict from the memory that is free now. A long queue costs one request for the nodes."""
    info, plan = decision
    ready = info.facts.ready or 0
    wanted = min(plan.messages, ready)
    if plan.method is PeekMethod.OFFSET or not ready:
        return ScanReach(ready, wanted)
    if plan.method is not PeekMethod.RETURN:
        return ScanReach(ready, 0, "the messages can’t be read and requeued")
    cost = _estimate_message_cost(info.facts.queue_type, info.mean_size)
    if wanted * cost > MINIMUM:
        budget = SharedMemoryBudget(broker, info, PEEK_SHARE)
        allowance, limit = budget.fetch_allowance()
        count = allowance // cost
        requeued = load_queue_hold(broker, info.record.vhost, info.record.name).returned
        if requeued > count:
            budget.extend_to_keep_order()
            count = min(requeued, budget.fetch_allowance()[0] // cost)
        if count < wanted:
            return ScanReach(ready, _round_down(count), limit.value)
    if Note.FEWER in plan.notes:
        return ScanReach(ready, wanted, "the messages must be read one at a time")
    return ScanReach(ready, wanted)


def estimate_scan_capacity(queue_type: str, mean_size: int | None, headroom: int | None) -> int:
    """Return how many messages fit into a scan, from polled values. `headroom` is the node's limit minus its use."""
    if headroom is None:
        headroom = ASSUMED_HEADROOM
    allowance = max(MINIMUM, int(headroom * PEEK_SHARE))
    return _round_down(allowance // _estimate_message_cost(queue_type, mean_size))


def _estimate_message_cost(queue_type: str, mean_size: int | None) -> int:
    return estimate_memory_cost(1, (mean_size or 0) + _PROPERTIES_SIZE, is_quorum=queue_type == "quorum")


def _round_down(count: int) -> int:
    """Keep two significant digits. One message always fits."""
    step: int = 10 ** max(0, len(str(count)) - 2)
    return max(1, count - count % step)
