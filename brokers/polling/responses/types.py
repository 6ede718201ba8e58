"""Types for the raw data that a poll fetches from a broker."""

from collections.abc import Mapping
from dataclasses import dataclass, field

import numpy as np
from numpy.typing import NDArray

from brokers.polling.responses.costs import RequestCost
from brokers.rabbitmq.errors import BrokerError

# One metric family of one node: raw label bytes and values, in the same order.
Samples = tuple[list[bytes], NDArray[np.float64]]

# Seconds that a node may need after its VM starts to open all its listeners.
STARTING_S = 60

NO_SAMPLES: Samples = ([], np.empty(0))


@dataclass(frozen=True, slots=True)
class NodeReport:
    """A node's status as reported by the management API. NaN and None mean unknown."""

    name: str
    running: bool | None = None
    memory_used: float = float("nan")
    memory_limit: float = float("nan")
    memory_alarm: bool | None = None
    disk_free: float = float("nan")
    disk_limit: float = float("nan")
    disk_alarm: bool | None = None
    fd_used: float = float("nan")
    fd_limit: float = float("nan")
    processes_used: float = float("nan")
    processes_limit: float = float("nan")
    uptime_s: float = float("nan")
    partitions: tuple[str, ...] | None = None
    # The version, rates mode and plugins, which determine the node's capabilities. Empty if not reported.
    runs: str = ""

    @property
    def lacks_prometheus_plugin(self) -> bool:
        """Whether the Prometheus plugin is known to be disabled on this node."""
        plugins = self.runs.split()
        return "rabbitmq_management" in plugins and "rabbitmq_prometheus" not in plugins

    @property
    def has_just_started(self) -> bool:
        """Whether the node started so recently that some listeners may not be open yet."""
        return self.uptime_s < STARTING_S


@dataclass(frozen=True, slots=True)
class ObjectMetrics:
    """The management API's queues, exchanges or vhosts. Each column has one value per name, or NaN if unknown."""

    names: list[tuple[str, str]]
    columns: Mapping[str, NDArray[np.float64]]


@dataclass(frozen=True, slots=True)
class Scrape:
    """The broker responses collected during one poll. Missing data is None.

    - `at_ms`: when the last queue depths arrived, in Unix milliseconds on Warren's clock.
    - `exposed`: the Prometheus metrics of each node that responded.
    - `silent`: the running nodes whose Prometheus endpoint did not respond.
    """

    at_ms: int
    nodes: tuple[NodeReport, ...] | None = None
    exposed: Mapping[str, Mapping[str, Samples]] | None = None
    silent: tuple[str, ...] = ()
    # The reason for each silent node.
    unanswered: Mapping[str, str] = field(default_factory=dict)
    # True if some running nodes are not scraped through Prometheus, so their queues come from the management API.
    partial: bool = False
    # In a partial scrape, the last queue list from the management API, if this poll did not request one.
    listed: ObjectMetrics | None = None
    queues: ObjectMetrics | None = None
    exchanges: ObjectMetrics | None = None
    vhosts: ObjectMetrics | None = None
    # Broker-wide values from the management API's overview, by metric name.
    overview: Mapping[str, float] | None = None
    # True if every node reported its counters. Otherwise a missing counter is unknown rather than zero.
    asked_counters: bool = True
    # Errors from failed management API requests, by path.
    untold: Mapping[str, BrokerError] = field(default_factory=dict)
    measures: tuple[RequestCost, ...] = ()
    # CPU seconds used by the threads that fetched and parsed the responses.
    cpu_s: float = 0.0

    @property
    def lacks_queue_data(self) -> bool:
        """Whether neither Prometheus nor the management API returned queue data."""
        return self.exposed is None and self.queues is None

    @property
    def uses_overview_totals(self) -> bool:
        """Whether broker totals must come from `/api/overview`, because Prometheus doesn't cover all nodes."""
        return self.exposed is None or self.partial

    @property
    def has_missing_counters(self) -> bool:
        """Whether any node's counters are missing, which makes cluster totals unknown."""
        return bool(self.silent) or not self.asked_counters
