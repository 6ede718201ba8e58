"""Thirty slowdowns and their true causes. Never change a case to make Warren pass."""

from dataclasses import dataclass, replace
from enum import StrEnum, auto
from typing import Any


class Cause(StrEnum):
    INPUT = auto()
    CONSUMERS = auto()
    HANDLING = auto()
    PREFETCH = auto()
    REDELIVERIES = auto()


class Arrivals(StrEnum):
    JITTERED = auto()
    POISSON = auto()
    # Exactly periodic, so RabbitMQ's statistics always sample the same moment of the cycle.
    CLOCKWORK = auto()
    # One burst a second, as from an outbox relay.
    BURSTS = auto()


class Style(StrEnum):
    SEQUENTIAL = auto()
    # Sequential, with exponentially distributed handling times.
    UNEVEN = auto()
    # Handles all of its prefetched messages at once.
    PARALLEL = auto()
    # Acks all that it holds every `work_s` seconds.
    BATCH = auto()


@dataclass(frozen=True)
class Phase:
    """`rate` is in messages per second, and `requeued` is the fraction of deliveries that fail."""

    rate: float
    consumers: int
    work_s: float
    prefetch: int = 10
    requeued: float = 0


@dataclass(frozen=True)
class Slowdown:
    name: str
    causes: frozenset[Cause]
    # None if the queue is created with its fault.
    before: Phase | None
    after: Phase
    style: Style = Style.SEQUENTIAL
    arrivals: Arrivals = Arrivals.JITTERED
    queue_type: str = "classic"
    single_active: bool = False


def _case(name: str, causes: set[Cause], before: Phase, change: dict[str, Any], **options: Any) -> Slowdown:
    return Slowdown(name, frozenset(causes), before, replace(before, **change), **options)


INPUT, CONSUMERS, HANDLING, PREFETCH, REDELIVERIES = Cause

SLOWDOWNS = (
    _case("slow-dependency", {HANDLING}, Phase(2, 1, 0.02), {"work_s": 1.2}),
    _case("slow-quorum-workers", {HANDLING}, Phase(6, 3, 0.1), {"work_s": 1}, queue_type="quorum"),
    _case("slow-with-prefetch-1", {HANDLING}, Phase(3, 2, 0.2, prefetch=1), {"work_s": 1.5}),
    _case("busy-worker-slows", {HANDLING}, Phase(4, 1, 0.15), {"work_s": 0.4}),
    _case("uneven-work", {HANDLING}, Phase(4, 2, 0.05), {"work_s": 1.2}, style=Style.UNEVEN, arrivals=Arrivals.POISSON),
    _case("long-jobs", {HANDLING}, Phase(0.5, 2, 2, prefetch=1), {"work_s": 9}),
    _case("slow-async-worker", {HANDLING}, Phase(5, 1, 0.3), {"work_s": 5}, style=Style.PARALLEL),
    _case("slow-with-harmless-prefetch", {HANDLING}, Phase(3, 1, 0.05, prefetch=20), {"work_s": 1, "prefetch": 2}),
    _case("slow-with-less-input", {HANDLING}, Phase(6, 1, 0.05), {"rate": 3, "work_s": 1}),
    _case("surge", {INPUT}, Phase(2, 1, 0.25), {"rate": 8}),
    _case("quorum-surge", {INPUT}, Phase(3, 3, 0.5), {"rate": 10}, queue_type="quorum", arrivals=Arrivals.POISSON),
    _case("clockwork-surge", {INPUT}, Phase(1, 1, 0.5, prefetch=1), {"rate": 4}, arrivals=Arrivals.CLOCKWORK),
    _case("relay-surge", {INPUT}, Phase(2, 1, 0.3), {"rate": 8}, arrivals=Arrivals.BURSTS),
    _case("surge-without-prefetch", {INPUT}, Phase(2, 1, 0.3, prefetch=0), {"rate": 6}),
    _case("surge-with-standbys", {INPUT}, Phase(2, 3, 0.3), {"rate": 6}, single_active=True),
    _case("scaled-down", {CONSUMERS}, Phase(6, 4, 0.4), {"consumers": 1}),
    _case("half-the-quorum-workers", {CONSUMERS}, Phase(5, 6, 0.9, prefetch=1), {"consumers": 3}, queue_type="quorum"),
    Slowdown("new-batch-consumer", frozenset({PREFETCH}), None, Phase(4, 1, 10, prefetch=16), Style.BATCH),
    _case("async-prefetch-lowered", {PREFETCH}, Phase(6, 1, 1, prefetch=50), {"prefetch": 2}, style=Style.PARALLEL),
    _case("batch-prefetch-lowered", {PREFETCH}, Phase(4, 2, 10, prefetch=100), {"prefetch": 8}, style=Style.BATCH),
    _case("requeues", {REDELIVERIES}, Phase(3, 1, 0.2), {"requeued": 0.6}),
    _case("quorum-requeues", {REDELIVERIES}, Phase(5, 2, 0.3), {"requeued": 0.5}, queue_type="quorum"),
    _case("surge-and-scaled-down", {INPUT, CONSUMERS}, Phase(3, 4, 0.6), {"rate": 6, "consumers": 2}),
    _case("surge-and-slow", {INPUT, HANDLING}, Phase(3, 1, 0.05), {"rate": 6, "work_s": 0.8}),
    _case("scaled-down-and-slow", {CONSUMERS, HANDLING}, Phase(6, 3, 0.1), {"consumers": 2, "work_s": 1}),
    _case("slow-and-requeues", {HANDLING, REDELIVERIES}, Phase(3, 1, 0.05), {"work_s": 0.6, "requeued": 0.4}),
    _case("surge-fills-prefetch", {INPUT, PREFETCH}, Phase(3, 1, 1.5, prefetch=8), {"rate": 10}, style=Style.PARALLEL),
    _case(
        "everything-at-once",
        {INPUT, CONSUMERS, HANDLING},
        Phase(4, 3, 0.1),
        {"rate": 7, "consumers": 2, "work_s": 1.5},
        queue_type="quorum",
    ),
    # These consumers were so idle that each completes more messages after slowing down than before.
    _case("surge-hides-slow", {INPUT, HANDLING}, Phase(1, 1, 0.02), {"rate": 6, "work_s": 0.4}),
    _case("scale-down-hides-slow", {CONSUMERS, HANDLING}, Phase(3, 4, 0.05), {"consumers": 1, "work_s": 0.6}),
)
