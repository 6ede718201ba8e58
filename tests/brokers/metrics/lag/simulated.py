"""Simulates a queue message by message, and the counters and delayed depths that a poll would see."""

from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.metrics.counters.statistics_interval import BEAT_MS, QueueCounters
from brokers.metrics.lag.time_lag import Lag, LagModel, LagSource, compute_lag

POLL_MS = 5_000
START = 1_000_000
SLOT = np.array([0], dtype=np.uint32)


@dataclass
class SimulatedQueue:
    """A FIFO queue. `came` and `went` are each message's arrival and departure in ms (inf if still queued)."""

    came: NDArray[np.float64]
    went: NDArray[np.float64]
    # Per message: whether it left without an ack, and whether it arrived without a counted publish.
    uncounted_out: NDArray[np.bool_] = field(default_factory=lambda: np.empty(0, dtype=np.bool_))
    uncounted_in: NDArray[np.bool_] = field(default_factory=lambda: np.empty(0, dtype=np.bool_))
    phase_ms: float = 0.0
    # How many messages its consumers may hold.
    prefetch: int = 0

    def __post_init__(self) -> None:
        if not len(self.uncounted_out):
            self.uncounted_out = np.zeros(len(self.came), dtype=np.bool_)
        if not len(self.uncounted_in):
            self.uncounted_in = np.zeros(len(self.came), dtype=np.bool_)

    def published(self, at_ms: float) -> float:
        return float(((self.came <= at_ms) & ~self.uncounted_in).sum())

    def acknowledged(self, at_ms: float) -> float:
        return float(((self.went <= at_ms) & ~self.uncounted_out).sum())

    def total(self, at_ms: float) -> float:
        return float((self.came <= at_ms).sum() - (self.went <= at_ms).sum())

    def last_report_ms(self, at_ms: float, beat_ms: float = 5_000.0) -> float:
        """Return when the queue last reported its depth."""
        return float(np.floor((at_ms - self.phase_ms) / beat_ms) * beat_ms + self.phase_ms)

    def age_s(self, at_ms: float) -> float:
        """Return the age of the oldest message, or 0 if the queue is empty."""
        inside = (self.came <= at_ms) & (self.went > at_ms)
        return float(at_ms - self.came[inside].min()) / 1000.0 if inside.any() else 0.0


def read_queue(
    queue: SimulatedQueue, at_ms: int, *, live: bool = True, sampled_ms: float = 0.0, every_ms: int = BEAT_MS
) -> QueueCounters:
    """Return the reading of one poll. Unless `live`, the counters are `sampled_ms` old."""
    counted_ms = at_ms - (0.0 if live else sampled_ms)
    told_ms = queue.last_report_ms(at_ms, every_ms)
    return QueueCounters(
        at_ms,
        np.array([0], dtype=np.uint32),
        np.array([queue.total(told_ms)]),
        np.array([queue.published(counted_ms)]),
        np.array([queue.acknowledged(counted_ms)]),
        live,
        np.array([min(float(queue.prefetch), queue.total(told_ms))]),
        every_ms=every_ms,
    )


def make_purged_queue(
    came: NDArray[np.float64], pace: NDArray[np.float64], at_ms: float, prefetch: int
) -> SimulatedQueue:
    """Return a queue whose ready messages are purged at `at_ms` while its consumer holds `prefetch`."""
    went = compute_departures(came, pace)
    waiting = np.flatnonzero((came <= at_ms) & (went > at_ms))
    held, gone = waiting[:prefetch], np.zeros(len(came), dtype=np.bool_)
    gone[waiting[prefetch:]] = True
    later = came > at_ms
    free = float(went[held].max(initial=at_ms))
    went[later] = compute_departures(np.maximum(came[later], free), pace[later])
    return SimulatedQueue(came, np.where(gone, at_ms, went), uncounted_out=gone, prefetch=prefetch)


def compute_departures(came: NDArray[np.float64], pace: NDArray[np.float64]) -> NDArray[np.float64]:
    """Return each message's departure time for a single consumer that takes `pace[i]` ms for message i."""
    went = np.empty(len(came))
    free = 0.0
    for place, (moment, took) in enumerate(zip(came, pace, strict=True)):
        free = max(free, moment) + took
        went[place] = free
    return went


def make_arrivals(parts: list[tuple[float, float]], seed_: int = 1) -> np.ndarray:
    """Return random arrival times for consecutive (seconds, messages per second) phases."""
    random = np.random.default_rng(seed_)
    found, begin = [], float(START)
    for seconds, pace in parts:
        found.append(np.sort(random.uniform(begin, begin + seconds * 1000, random.poisson(seconds * pace))))
        begin += seconds * 1000
    return np.concatenate(found)


def estimate_lags(
    queue: SimulatedQueue, seconds: int, *, live: bool = True, sampled_ms: float = 2_500.0, every_ms: int = BEAT_MS
) -> list[tuple]:
    """Poll for `seconds` and return (ms since the start, estimated lag, true lag, source) for each poll."""
    ages = LagModel()
    found = []
    for at in range(START + POLL_MS, START + seconds * 1000, POLL_MS + 13):
        lag = compute_lag(ages, read_queue(queue, at, live=live, sampled_ms=sampled_ms, every_ms=every_ms))
        found.append((at - START, float(lag.time_lag[0]), queue.age_s(at), int(lag.source[0])))
    return found


def find_misses(moments: list[tuple], queue: SimulatedQueue) -> list[tuple]:
    """Return estimates that are over one poll + 5% off the true lag throughout the last statistics interval.

    The interval is extended by half a second, because the last few messages of a backlog may leave unreported.
    """
    wrong = []
    for at, estimate, true, source in moments:
        past = [queue.age_s(START + at - back) for back in range(-500, 5_001, 250)]
        near = any(abs(estimate - age) <= (POLL_MS + 500) / 1000 + 0.05 * age for age in past) or min(
            past
        ) <= estimate <= max(past)
        if not near and not (source == LagSource.AT_LEAST and estimate <= true + 5.0):
            wrong.append((at, estimate, true, source))
    return wrong


def compute_hit_ratio(moments: list[tuple]) -> float:
    """Return the fraction of estimates within one poll + 5% of the true lag at the same time."""
    return float(np.mean([abs(estimate - true) <= POLL_MS / 1000 + 0.05 * true for _, estimate, true, _ in moments]))


def make_reading(
    at_ms: int, total: float, published: float, acknowledged: float, *, live: bool = True
) -> QueueCounters:
    return QueueCounters(at_ms, SLOT, np.array([total]), np.array([published]), np.array([acknowledged]), live)


def feed_readings(ages: LagModel, readings: list[tuple[float, float, float]], begin: int = START) -> Lag:
    """Process (total, published, acknowledged) readings one poll apart and return the last lag."""
    for place, values in enumerate(readings):
        found = compute_lag(ages, make_reading(begin + place * POLL_MS, *values))
    return found
