"""Types that record which API reported a snapshot's counters, and the counters' previous values."""

from collections.abc import Mapping
from dataclasses import dataclass, field

from brokers.metrics.series.codec import Snapshot
from brokers.polling.responses.types import Samples
from brokers.polling.snapshot.counters import RawCounters


@dataclass(frozen=True, slots=True)
class NodeCounters:
    """The queue and exchange counters that each node reported in one poll."""

    at_ms: int = 0
    exposed: Mapping[str, Mapping[str, Samples]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class CounterBaseline:
    """The earlier data that a poll needs to compute how much the broker's counters increased.

    - `frame`: the last snapshot for which every node responded.
    - `parts`: the raw counter values of that snapshot.
    - `last`: the latest snapshot, even if some nodes didn't respond.
    - `tallies`: each node's queue and exchange counters, if this process has cached them. They are not necessarily from
      the same poll as `frame`.
    """

    frame: Snapshot | None = None
    parts: RawCounters | None = None
    last: Snapshot | None = None
    tallies: NodeCounters = field(default_factory=NodeCounters)


@dataclass(frozen=True, slots=True)
class CounterSource:
    """Records which API the counters come from, and whether a missing counter means zero."""

    # Counters from different sources are never compared.
    source: str
    # Per-queue and per-exchange counters come from Prometheus (RabbitMQ 4.0 and later).
    counters_exposed: bool
    # True if the broker keeps per-object counters, so a missing counter means zero.
    counted: bool = True
