"""Predicts how many of a queue's messages a scan will read, without reading any."""

from dataclasses import dataclass, replace
from typing import Final

from brokers.messages.index.segments import iter_messages
from brokers.messages.index.selection import Selection, select_messages
from brokers.messages.index.store import ScanUnavailableError, find_latest_scan
from brokers.messages.reading.consuming.memory_budget import (
    ASSUMED_HEADROOM,
    MINIMUM,
    PEEK_SHARE,
    SharedMemoryBudget,
    estimate_memory_cost,
)
from brokers.messages.reading.queue_lock import load_queue_hold
from brokers.messages.reading.queues.counts import fetch_live_counts
from brokers.messages.reading.queues.facts import QueueInfo
from brokers.messages.reading.queues.planning import Note, PeekMethod, build_peek_plan
from brokers.messages.reading.read_decision import ReadDecision, decide_read
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.models import Broker

# The properties of a message that was dead-lettered once.
_PROPERTIES_SIZE: Final = 400
# The size to assume for a stack trace in a header.
_TRACE_SIZE: Final = 8 << 10
_SAMPLES: Final = 8


@dataclass(frozen=True, slots=True)
class ScanReach:
    """A peek will read about `count` of `ready` messages. `reason` completes a sentence after "because"."""

    ready: int
    count: int
    reason: str = ""
    # Set if the size of the headers is unknown, and could lower the count.
    caveat: str = ""

    @property
    def is_complete(self) -> bool:
        return self.count >= self.ready

    def describe(self) -> str:
        """Return why a scan will stop early, or an empty string."""
        if not self.reason:
            return ""
        text = f"A peek will read about {self.count:,} of {self.ready:,} messages, because {self.reason}."
        return f"{text} {self.caveat}".strip()


def plan_scan(broker: Broker, vhost: str, queue: str, max_count: int) -> tuple[ReadDecision, ScanReach]:
    """Return the read decision with live counts, limited to the messages that will fit. Raises BrokerError."""
    info, plan = decide_read(broker, vhost, queue, max_count, allow_policy=True)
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
    unreported = _measure_unreported_size(broker, info)
    is_quorum = info.facts.queue_type == "quorum"
    size = (info.mean_size or 0) + (_PROPERTIES_SIZE if unreported is None else unreported)
    cost = estimate_memory_cost(1, size, is_quorum=is_quorum)
    highest_cost = estimate_memory_cost(1, size + (_TRACE_SIZE if unreported is None else 0), is_quorum=is_quorum)
    reach = ScanReach(ready, wanted, "the messages must be read one at a time" if Note.FEWER in plan.notes else "")
    if wanted * highest_cost <= MINIMUM:
        return reach
    budget = SharedMemoryBudget(broker, info, PEEK_SHARE)
    allowance, limit = budget.fetch_allowance()
    count = allowance // cost
    requeued = load_queue_hold(broker, info.record.vhost, info.record.name).returned
    if requeued > count:
        budget.extend_to_keep_order()
        count = min(requeued, budget.fetch_allowance()[0] // cost)
    if count < wanted:
        reach = ScanReach(ready, _round_down(count), limit.value)
    fewest = max(1, count * cost // highest_cost)
    if fewest >= reach.count:
        return reach
    caveat = f"Large headers, such as stack traces, can limit the read to about {_round_down(fewest):,} messages."
    return replace(reach, caveat=caveat)


def estimate_scan_capacity(queue_type: str, mean_size: int | None, headroom: int | None) -> int:
    """Return how many messages fit into a scan, from polled values. `headroom` is the node's limit minus its use."""
    if headroom is None:
        headroom = ASSUMED_HEADROOM
    allowance = max(MINIMUM, int(headroom * PEEK_SHARE))
    is_quorum = queue_type == "quorum"
    size = (mean_size or 0) + (0 if is_quorum else _PROPERTIES_SIZE)
    return _round_down(allowance // estimate_memory_cost(1, size, is_quorum=is_quorum))


def _measure_unreported_size(broker: Broker, info: QueueInfo) -> int | None:
    """Return the bytes per message that RabbitMQ's statistics leave out, or None if that is unknown.

    A quorum queue on 4.3 counts the properties (measured). For other queues, the last scan has a sample.
    """
    if info.facts.queue_type == "quorum" and parse_major_minor_version(info.facts.version) >= (4, 3):
        return 0
    scan = find_latest_scan(broker.pk, info.record.vhost, info.record.name)
    if scan is None:
        return None
    try:
        selected = select_messages(scan, Selection())
        rows = selected.rows[:: selected.count // _SAMPLES + 1].tolist()
        sizes = [len(message.raw.properties) for message in iter_messages(scan, selected.index, rows)]
    except ScanUnavailableError:
        return None
    return sum(sizes) // len(sizes) if sizes else None


def _round_down(count: int) -> int:
    """Keep two significant digits. One message always fits."""
    step: int = 10 ** max(0, len(str(count)) - 2)
    return max(1, count - count % step)
