"""Counters for load test clients and the metrics derived from them."""

from collections import Counter
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import accumulate
from math import exp, log

# Buckets are 1% wide, so counting every message takes little memory.
_PER_E = 100


def compute_histogram_buckets(latencies_ns: Iterable[int]) -> list[int]:
    return [round(log(latency) * _PER_E) if latency > 0 else 0 for latency in latencies_ns]


def compute_percentile_ms(histogram: Mapping[int, int], share: float) -> float | None:
    """Return a percentile of a latency histogram in milliseconds, or None if the histogram is empty.

    `share` is between 0 and 1. The result uses the nearest-rank method and is accurate to 0.5%.
    """
    rank, ascending = share * sum(histogram.values()), sorted(histogram)
    for bucket, count in zip(ascending, accumulate(histogram[bucket] for bucket in ascending), strict=True):
        if count >= rank:
            return round(exp(bucket / _PER_E) / 1e6, 3)
    return None


@dataclass(frozen=True, slots=True)
class LoadFigures:
    """A load test's message counts and latencies, either for one second or for the whole test.

    Latency is measured from publish to delivery. `client_cpu` is the fraction of one core used by the busiest client,
    averaged over the period. Unknown values are null.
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
class ClientCounters:
    """The message counts and latencies of one or more load test clients.

    `blocked` is the broker's reason for blocking publishers. `error` is the reason a client stopped.
    """

    sent: int = 0
    nacked: int = 0
    deliveries: Counter[int] = field(default_factory=Counter)
    confirms: Counter[int] = field(default_factory=Counter)
    cpu_s: float = 0.0
    blocked: str = ""
    error: str = ""

    def add(self, other: ClientCounters) -> None:
        self.sent += other.sent
        self.nacked += other.nacked
        self.deliveries.update(other.deliveries)
        self.confirms.update(other.confirms)
        self.cpu_s += other.cpu_s
        self.blocked = self.blocked or other.blocked

    def compute_metrics(self, seconds: int, *, with_confirms: bool) -> LoadFigures:
        """Return the metrics for a period of `seconds`. Without confirms, the confirmed and nacked counts are None."""
        return LoadFigures(
            sent=self.sent,
            received=self.deliveries.total(),
            confirmed=self.confirms.total() if with_confirms else None,
            nacked=self.nacked if with_confirms else None,
            p50_ms=compute_percentile_ms(self.deliveries, 0.5),
            p95_ms=compute_percentile_ms(self.deliveries, 0.95),
            p99_ms=compute_percentile_ms(self.deliveries, 0.99),
            confirm_p99_ms=compute_percentile_ms(self.confirms, 0.99),
            client_cpu=round(self.cpu_s / seconds, 3),
        )
