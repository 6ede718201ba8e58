"""Decides how many messages a target queue can take without dropping any. Times are monotonic seconds.

A confirm only shows that the queue had the message for a moment. The queue can still expire it, drop it to make room,
or be deleted with it.
"""

import math
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from brokers.core import clock
from brokers.core.text.formats import format_duration
from brokers.messages.content.source.paths import MessagePaths
from brokers.messages.ledger.spec import Spec
from brokers.messages.ledger.watch_state import QueueSample
from brokers.messages.sending.loop.target_probe import FreeSpace
from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.messages.sending.preparing.routes import TargetQueue
from brokers.messages.sending.routing.destination import Destination
from brokers.messages.sending.watch.protection import MAX_STALL_S, TargetFlow
from brokers.messages.sending.watch.queues import QueueMeter
from brokers.rabbitmq.amqp.properties import get_text_property
from brokers.rabbitmq.management.statistics_lag import STATS_LAG_S

_HOW_TO_OVERRIDE: Final = (
    "To send anyway, turn off “Keep pace with the consumers” (`--no-max-backlog`, or `max_backlog` null in the API), "
    "or select “Disable protection” on a paused job."
)
# Consumers can leave, so a measurement doesn't last.
_VALID_S: Final = 1.0
_RESTART_S: Final = 10.0
# Below this, a message can expire between two measurements.
_MIN_TTL_MS: Final = 500
# The consumers' rate is an average over this time. Until it is known, it is taken to be one message in this time.
_RATE_WINDOW_S: Final = 30.0


@dataclass(slots=True)
class _Target:
    """What a pass has sent to one queue, and what it has seen there."""

    acks_before: int
    least_ready: int
    flow: TargetFlow = field(default_factory=TargetFlow)
    # The total size after each sent message, if the queue limits its bytes.
    sent_bytes: list[int] = field(default_factory=lambda: [0])
    # At each recent measurement: the time, and the numbers of messages sent and finished.
    history: deque[tuple[float, int, int]] = field(default_factory=deque)
    has_had_readers: bool = False
    # A single basic.get shows in the statistics for a while, so only later ones prove that a client is polling.
    began_at: float = field(default_factory=clock.monotonic)
    early_fetches: int | None = None
    # When the consumers last took a message, or none was waiting.
    moved_at: float = field(default_factory=clock.monotonic)
    most_taken: float = -math.inf

    def record_sample(self, sample: QueueSample, now: float) -> QueueSample:
        """Return the sample, with the messages that its statistics may be missing."""
        flow = self.flow
        flow.record_sample(sample, max(0, sample.acks - self.acks_before), now)
        finished = max(flow.processed, flow.acks)
        has_finished_more = bool(self.history) and finished > self.history[-1][2]
        if not sample.ready or has_finished_more or flow.sent - sample.ready > self.most_taken:
            self.moved_at = now
        self.most_taken = max(self.most_taken, flow.sent - sample.ready)
        self.least_ready = min(self.least_ready, sample.ready)
        if self.early_fetches is None and now - self.began_at >= STATS_LAG_S:
            self.early_fetches = sample.fetches
        self.has_had_readers |= self.has_readers(sample)
        self.history.append((now, flow.sent, finished))
        while now - self.history[0][0] > _RATE_WINDOW_S:
            self.history.popleft()
        if sample.is_live:
            return sample
        counted = next((sent for at, sent, _ in reversed(self.history) if now - at >= STATS_LAG_S), self.history[0][1])
        return replace(sample, ready=sample.ready + flow.sent - counted)

    def has_readers(self, sample: QueueSample) -> bool:
        is_still_polled = self.early_fetches is not None and sample.fetches > self.early_fetches
        return bool(sample.consumers) or (sample.is_polled and is_still_polled)

    def estimate_rate(self) -> float:
        """Return a low estimate of the messages that the consumers finish per second."""
        began, _, first = self.history[0]
        now, _, last = self.history[-1]
        # The acks can be as old as the statistics.
        return max((last - first) / (now - began + STATS_LAG_S), 1 / _RATE_WINDOW_S)

    def estimate_ready_bytes(self, sample: QueueSample, size: int) -> float:
        """The newest messages are taken to be the replay's. `size` stands in for an unknown mean size."""
        own = min(sample.ready, len(self.sent_bytes) - 1)
        own_bytes = self.sent_bytes[-1] - self.sent_bytes[-1 - own]
        return own_bytes + (sample.ready - own) * (sample.mean_size or size)


class TargetPacer:
    """Measures the target queues of a replay that keeps pace with its consumers. `paths` are the target vhost's."""

    def __init__(self, spec: Spec, meter: QueueMeter, paths: MessagePaths, *, names_queues: bool) -> None:
        self._spec = spec
        self._meter = meter
        self._paths = paths
        self._names_queues = names_queues
        self._targets: dict[str, _Target] = {}

    def list_limited_queues(self, queues: Sequence[TargetQueue], outgoing: Outgoing) -> list[TargetQueue]:
        """Return the queues that must be measured before they get a message, with the limits that apply to it."""
        if self._spec.max_backlog is None:
            return [replace(queue, ttl_ms=None, unused_ms=None) for queue in queues if queue.capacity]
        # A message that is still in RabbitMQ would expire sooner where it is.
        expiration = get_text_property(outgoing.properties, "expiration") if self._spec.from_archive else None
        if expiration and expiration.isdigit():
            queues = [replace(queue, ttl_ms=int(min(queue.lifetime_ms, int(expiration)))) for queue in queues]
        return [queue for queue in queues if self.can_lose_messages(queue, outgoing.destination)]

    def can_lose_messages(self, queue: TargetQueue, destination: Destination) -> bool:
        has_expiry = queue.ttl_ms is not None or queue.unused_ms is not None
        return has_expiry or bool(queue.capacity) or self._drops_rejection(queue, destination)

    def record_sent(self, queue: TargetQueue, size: int) -> None:
        if target := self._targets.get(queue.name):
            target.flow.sent += 1
            if "max-length-bytes" in queue.capacity:
                target.sent_bytes.append(target.sent_bytes[-1] + size)

    def measure_free_space(self, queue: TargetQueue, destination: Destination, size: int) -> FreeSpace:
        """Call this while all sent messages are confirmed. `size` is the next message's. Raises BrokerError."""
        sample = self._meter.fetch_sample(queue.name)
        now = clock.monotonic()
        if sample is None:
            return FreeSpace(None, valid_until=now + _VALID_S)  # RabbitMQ will return the message
        target = self._targets.setdefault(queue.name, _Target(sample.acks, sample.ready))
        sample = target.record_sample(sample, now)
        if target.has_readers(sample):
            space = self._measure_consumed_queue(queue, target, sample, size)
        else:
            space = self._measure_idle_queue(queue, destination, target, sample, size)
        name = f"Queue {queue.name}" if self._names_queues else "The target queue"
        return replace(space, reason=f"{name} {space.reason}", valid_until=now + _VALID_S, min_ttl_ms=queue.lifetime_ms)

    def _measure_idle_queue(
        self, queue: TargetQueue, destination: Destination, target: _Target, sample: QueueSample, size: int
    ) -> FreeSpace:
        space = _subtract_backlog(queue, sample.ready, target.estimate_ready_bytes(sample, size))
        space.reason = (
            f"has no consumers, and no room for more messages ({queue.describe_capacity()}). Start a consumer, or "
            "raise the limit."
        )
        if hazard := self._find_idle_hazard(queue, destination):
            space = FreeSpace(0, reason=f"has no consumers, and {hazard}. Start a consumer first. {_HOW_TO_OVERRIDE}")
        if sample.is_polled:
            space.wait_s = 2 * STATS_LAG_S
        elif target.has_had_readers:
            space.wait_s = _RESTART_S
        return space

    def _find_idle_hazard(self, queue: TargetQueue, destination: Destination) -> str:
        if queue.unused_ms is not None:
            return f"RabbitMQ deletes it with its messages after {_format_ms(queue.unused_ms)} without use"
        target = self._spec.target
        if target and target.is_named and self._paths.is_delay_queue(queue.name):
            return ""
        if queue.ttl_ms is not None:
            return f"its messages expire after {_format_ms(queue.ttl_ms)}"
        if self._drops_rejection(queue, destination):
            return "RabbitMQ would drop a message that fails there again"
        return ""

    def _drops_rejection(self, queue: TargetQueue, destination: Destination) -> bool:
        return self._spec.max_backlog is not None and destination.drops_rejection and destination.queue == queue.name

    def _measure_consumed_queue(self, queue: TargetQueue, target: _Target, sample: QueueSample, size: int) -> FreeSpace:
        ttl_ms = queue.ttl_ms
        if ttl_ms is not None and ttl_ms < _MIN_TTL_MS:
            reason = f"expires its messages after {ttl_ms} ms, which is too soon to pace a replay."
            return FreeSpace(0, reason=f"{reason} {_HOW_TO_OVERRIDE}")
        if ttl_ms is not None and target.flow.sent and clock.monotonic() - target.moved_at > 0.9 * ttl_ms / 1000:
            reason = f"expires its messages after {_format_ms(ttl_ms)}, and its consumers took none in that time."
            return FreeSpace(0, reason=f"{reason} Check the consumers. Waiting messages may have expired.")
        ready_bytes = target.estimate_ready_bytes(sample, size)
        whole = _subtract_backlog(queue, sample.ready, ready_bytes)
        # Publishers and requeues keep half of the room that the queue has without the replay.
        share = _subtract_backlog(queue, target.least_ready, target.least_ready * (sample.mean_size or size))
        space = FreeSpace(whole.messages, whole.size, wait_s=MAX_STALL_S)
        space.reason = "has no room for more messages until its consumers catch up."
        if space.messages is not None and share.messages is not None:
            space.messages -= share.messages // 2
        if space.size is not None and share.size is not None:
            space.size -= share.size / 2
        if ttl_ms is not None:
            cleared_in_time = int(target.estimate_rate() * ttl_ms / 2000) - sample.ready
            space.messages = cleared_in_time if space.messages is None else min(space.messages, cleared_in_time)
        if not sample.ready and not space.count_messages_that_fit(1, size):
            if whole.count_messages_that_fit(1, size):
                return replace(space, messages=1, size=whole.size)
            return FreeSpace(
                0, reason=f"has no room for the next message ({queue.describe_capacity()}). Raise the limit."
            )
        return space


def _subtract_backlog(queue: TargetQueue, ready: int, ready_bytes: float) -> FreeSpace:
    length = queue.capacity.get("max-length")
    size = queue.capacity.get("max-length-bytes")
    return FreeSpace(None if length is None else length - ready, None if size is None else size - ready_bytes)


def _format_ms(duration_ms: int) -> str:
    return format_duration(max(1, duration_ms / 1000))
