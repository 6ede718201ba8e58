"""Computes each node's resource usage and checks whether queue leaders are spread evenly across nodes."""

import math
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, fields

from brokers.core.clock import MINUTE_MS
from brokers.core.severity import Severity
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind

NAN = float("nan")
# The fractions of a limit at which usage is high, and at which it is critical.
NEAR = 0.80
AT_THE_LIMIT = 0.95
# Free disk space is low below this multiple of the limit.
DISK_NEAR = 1.5
MAINTENANCE_MINUTES = 15


@dataclass(frozen=True, slots=True)
class NodeHealth:
    """A node's metrics, NaN if unknown. Sizes are bytes, uptime is seconds, and an active alarm is 1.

    A `*_share` is the fraction of a limit that is in use, or None if unknown.
    """

    slot: int
    name: str
    running: float = NAN
    memory_used: float = NAN
    memory_limit: float = NAN
    disk_free: float = NAN
    disk_limit: float = NAN
    fd_used: float = NAN
    fd_limit: float = NAN
    processes_used: float = NAN
    processes_limit: float = NAN
    memory_alarm: float = NAN
    disk_alarm: float = NAN
    uptime: float = NAN
    connections: float = NAN
    leaders: float = NAN
    partitions: tuple[str, ...] = ()
    drained_ms: int | None = None
    rabbitmq_version: str = ""
    erlang_version: str = ""
    # A short name that is unique in the cluster (see `build_node_name_shortener`). Defaults to the host.
    short: str = ""

    def __post_init__(self) -> None:
        if not self.short:
            object.__setattr__(self, "short", _extract_host(self.name))

    def is_in_planned_maintenance(self, now_ms: int) -> bool:
        return self.drained_ms is not None and abs(now_ms - self.drained_ms) < MAINTENANCE_MINUTES * MINUTE_MS

    @property
    def memory_share(self) -> float | None:
        return _compute_ratio(self.memory_used, self.memory_limit)

    @property
    def disk_share(self) -> float | None:
        """How close the node is to a disk alarm: `disk_limit / disk_free`, from 0 to 1."""
        return (
            None if math.isnan(self.disk_free) else _compute_ratio(min(self.disk_limit, self.disk_free), self.disk_free)
        )

    @property
    def fd_share(self) -> float | None:
        return _compute_ratio(self.fd_used, self.fd_limit)

    @property
    def processes_share(self) -> float | None:
        return _compute_ratio(self.processes_used, self.processes_limit)

    @property
    def is_disk_space_low(self) -> bool:
        return self.disk_limit > 0 and self.disk_free < self.disk_limit * DISK_NEAR


# The names of the metrics in the node table.
FIGURES = tuple(field.name for field in fields(NodeHealth) if field.default is NAN)


def detect_leader_imbalance(nodes: Sequence[NodeHealth]) -> tuple[float, ...]:
    """Return the running nodes' leader counts if they total 50 or more, and one is below half the average."""
    counts = tuple(node.leaders for node in nodes if node.running == 1 and not math.isnan(node.leaders))
    if len(counts) < 2 or sum(counts) < 50 or min(counts) * len(counts) * 2 >= sum(counts):
        return ()
    return counts


def build_node_name_shortener(names: Iterable[str]) -> Callable[[str], str]:
    """Return a function that shortens `rabbit@one` to `one`, unless another node runs on the same host."""
    nodes = set(names)
    shared = Counter(_extract_host(name) for name in nodes)
    return lambda name: name if shared[_extract_host(name)] > (name in nodes) else _extract_host(name)


def _extract_host(name: str) -> str:
    return name.split("@", 1)[-1] or name


def _compute_ratio(part: float, total: float) -> float | None:
    if math.isnan(part) or math.isnan(total) or total <= 0:
        return None
    return part / total


def get_severity_for_resource_usage(share: float | None) -> Severity | None:
    """Return the severity for using a fraction of a limit, or None if the usage is low or unknown."""
    if share is None or share < NEAR:
        return None
    return Severity.CRITICAL if share >= AT_THE_LIMIT else Severity.WARNING


def has_resource_alarm(snapshot: LatestSnapshot) -> bool:
    """Return whether a memory or disk alarm is blocking the broker's publishers."""
    nodes = snapshot.table(Kind.NODE)
    return any((nodes.get_metric_values(name) == 1).any() for name in ("memory_alarm", "disk_alarm"))
