"""What the clients of a load test count, and the figures that follow from it. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import accumulate
from math import exp, log

# Buckets are 1 % wide, so that every message is counted in little memory.
_PER_E = 100


def buckets(latencies_ns: Iterable[int]) -> list[int]:
    """Return the histogram's bucket of each latency."""
    return [round(log(latency) * _PER_E) if latency > 0 else 0 for latency in latencies_ns]


def percentile_ms(histogram: Mapping[int, int], share: float) -> float | None:
    """Return a percentile by nearest rank, exact to 0.5 %; None of an empty histogram."""
    rank, ascending = share * sum(histogram.values()), sorted(histogram)
    for bucket, count in zip(ascending, accumulate(histogram[bucket] for bucket in ascending), strict=True):
        if count >= rank:
            return round(exp(bucket / _PER_E) / 1e6, 3)
    return None


@dataclass(frozen=True, slots=True)
class LoadFigures:
    """Message counts and publish-to-delivery latency for one second or a whole run. Unknown values are null.

    `client_cpu` is the share of one core that the busiest client took; of a run, the mean of its seconds.
    """

    sent: int
    received: int
    confirmed: int | None
    nacked: int | None
    p50_ms: float | None
    p95_ms: float | None
    p99_ms: float | None
    confirm_p99_ms: float | None
    client_cpu: float


@dataclass(slots=True)
class Tally:
    """Counts of one client or of several. `blocked` is the broker's reason, `error` why a client ended."""

    sent: int = 0
    nacked: int = 0
    deliveries: Counter[int] = field(default_factory=Counter)
    confirms: Counter[int] = field(default_factory=Counter)
    cpu_s: float = 0.0
    blocked: str = ""
    error: str = ""

    def add(self, other: Tally) -> None:
        """Add the counts of another client, or of another second."""
        self.sent += other.sent
        self.nacked += other.nacked
        self.deliveries.update(other.deliveries)
        self.confirms.update(other.confirms)
        self.cpu_s += other.cpu_s
        self.blocked = self.blocked or other.blocked

    def figures(self, seconds: int, *, with_confirms: bool) -> LoadFigures:
        """Return the figures. Without confirms nobody knows what the broker rejected."""
        return LoadFigures(
            sent=self.sent,
            received=self.deliveries.total(),
            confirmed=self.confirms.total() if with_confirms else None,
            nacked=self.nacked if with_confirms else None,
            p50_ms=percentile_ms(self.deliveries, 0.5),
            p95_ms=percentile_ms(self.deliveries, 0.95),
            p99_ms=percentile_ms(self.deliveries, 0.99),
            confirm_p99_ms=percentile_ms(self.confirms, 0.99),
            client_cpu=round(self.cpu_s / seconds, 3),
        )
