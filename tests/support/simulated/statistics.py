"""Simulates a queue as RabbitMQ reports it, with statistics emitted every 5 s and out of phase."""

import math
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

BEAT_S = 5.0
_STEP_S = 0.25
_COUNTERS = ("published", "delivered", "acknowledged", "redelivered")


@dataclass(frozen=True)
class TrafficPhase:
    """A period in which `enter` messages per second are published and up to `take` are consumed.

    `mode` is ack, never, auto, get or nack. A `prefetch` of 0 is unlimited. `enter` may be a function of the seconds
    since the phase began.
    """

    seconds: float
    enter: object = 0.0
    take: float = 0.0
    consumers: int = 0
    prefetch: int = 50
    mode: str = "ack"
    prefill: int = 0


@dataclass(frozen=True)
class StatsTiming:
    """The offsets at which the queue and the channels emit statistics within their 5 s interval.

    `polled_s` is the first poll, and `jitter` is a repeating list of poll offsets. If `merged_s` is set, the management
    database merges counters at its own offset, as in 3.10.
    """

    queue_s: float = 0.0
    publisher_s: float = 0.0
    consumer_s: float = 0.0
    polled_s: float = 0.1
    jitter: Sequence[float] = (0.0,)
    merged_s: float | None = None
    # Counters are current at poll time, as with Prometheus from 4.0. Depths still update once per interval.
    live: bool = False
    # How often the queue emits its depth and consumer count.
    queue_every_s: float = BEAT_S


@dataclass(frozen=True)
class SimulatedPoll:
    """One poll's metrics. `act` is the index of its phase, and `since_s` the time since that began."""

    at_ms: int
    act: int
    since_s: float
    figures: dict[str, float]


class _QueueState:
    def __init__(self) -> None:
        self.ready = self.unacked = 0.0
        self.published = self.delivered = self.acknowledged = self.redelivered = 0.0
        self.consumers = 0
        self.owed = self.able = 0.0

    def begin_phase(self, act: TrafficPhase) -> None:
        # The previous consumers are gone, so their unacked messages are ready again.
        self.ready += self.unacked + act.prefill
        self.published += act.prefill
        self.unacked = 0.0
        self.consumers = act.consumers
        self.owed = self.able = 0.0

    def pass_time(self, act: TrafficPhase, since_s: float, span_s: float) -> None:
        enter = act.enter(since_s) if callable(act.enter) else act.enter
        self.owed += float(enter) * span_s  # type: ignore[arg-type]
        whole = math.floor(self.owed)
        self.owed -= whole
        self.ready += whole
        self.published += whole
        self.able = min(self.able + act.take * span_s, max(act.take * span_s, 1.0) + 1)
        can = math.floor(self.able)
        if act.mode == "get":
            took = min(can, self.ready)
            self.ready -= took
            self.delivered += took
            self.acknowledged += took
            self.able -= took
            return
        if not act.consumers:
            return
        if act.mode == "auto":
            took = min(can, self.ready)
            self.ready -= took
            self.delivered += took
            self.able -= took
            return
        room = math.inf if act.prefetch == 0 else act.prefetch * act.consumers
        done = 0.0
        if act.mode == "ack":
            # Within one step, throughput is limited only by the consumers' rate.
            done = min(can, self.ready + self.unacked)
            self.acknowledged += done
        elif act.mode == "nack":
            again = min(can, self.unacked)
            self.redelivered += again
            self.delivered += again
            done = 0.0
            self.able -= again
        there = self.ready + self.unacked - done
        held = min(room, there)
        self.delivered += max(done + held - self.unacked, 0.0)
        self.able -= done
        self.ready, self.unacked = there - held, held


def simulate_polls(
    acts: Sequence[TrafficPhase], beats: StatsTiming, *, cadence_s: float = 5.0
) -> Iterator[SimulatedPoll]:
    """Simulate the phases, and yield each poll with the most recently emitted statistics."""
    truth = _QueueState()
    told: dict[str, float] = dict.fromkeys(
        ("ready", "unacked", "consumers", "published", "delivered", "acknowledged", "redelivered"), 0.0
    )
    channel = dict(told)
    now_s, number, polls = 0.0, -1, 0
    ends_s = 0.0
    next_poll_s = beats.polled_s + beats.jitter[0]
    total_s = sum(act.seconds for act in acts)
    while now_s < total_s - 1e-6:
        if now_s >= ends_s - 1e-9:
            number += 1
            begun_s, ends_s = ends_s, ends_s + acts[number].seconds
            truth.begin_phase(acts[number])
        truth.pass_time(acts[number], now_s - begun_s, _STEP_S)
        before_s, now_s = now_s, now_s + _STEP_S
        if _is_emission_due(beats.queue_s, before_s, now_s, beats.queue_every_s):
            told.update(ready=truth.ready, unacked=truth.unacked, consumers=float(truth.consumers))
        target = channel if beats.merged_s is not None else told
        if _is_emission_due(beats.publisher_s, before_s, now_s):
            target["published"] = truth.published
        if _is_emission_due(beats.consumer_s, before_s, now_s):
            target.update(delivered=truth.delivered, acknowledged=truth.acknowledged, redelivered=truth.redelivered)
        if beats.merged_s is not None and _is_emission_due(beats.merged_s, before_s, now_s):
            told.update({name: channel[name] for name in _COUNTERS})
        if now_s >= next_poll_s:
            if beats.live:
                told.update({name: getattr(truth, name) for name in _COUNTERS})
            yield SimulatedPoll(1_000_000 + round(now_s * 1000), number, now_s - begun_s, dict(told))
            polls += 1
            next_poll_s = beats.polled_s + polls * cadence_s + beats.jitter[polls % len(beats.jitter)]


def _is_emission_due(phase_s: float, before_s: float, now_s: float, every_s: float = BEAT_S) -> bool:
    return math.floor((now_s - phase_s) / every_s) > math.floor((before_s - phase_s) / every_s)
