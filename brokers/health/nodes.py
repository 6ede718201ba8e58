"""A node's figures, how near they are to their limits, and what a cluster's nodes say together. Pure."""

from __future__ import annotations

import math
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, fields

NAN = float("nan")
# Shares of a limit from which on little room is left, and from which on there is next to none.
NEAR = 0.80
AT_THE_LIMIT = 0.95
# Free disk below this many times its limit is little.
DISK_NEAR = 1.5


@dataclass(frozen=True, slots=True)
class NodeFigures:
    """One node of a cluster. Figures are NaN where unknown; sizes in bytes, uptime in seconds, alarms 0 or 1."""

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
    rabbitmq_version: str = ""
    erlang_version: str = ""
    # What tells it from the cluster's other nodes: see short_names. Its host, unless another is given.
    short: str = ""

    def __post_init__(self) -> None:
        if not self.short:
            object.__setattr__(self, "short", _host(self.name))

    @property
    def memory_share(self) -> float | None:
        """Memory used over its limit, None where unknown."""
        return _share(self.memory_used, self.memory_limit)

    @property
    def disk_share(self) -> float | None:
        """How much of the way to the disk limit is gone: the limit over what is free, 1 at the limit."""
        return None if math.isnan(self.disk_free) else _share(min(self.disk_limit, self.disk_free), self.disk_free)

    @property
    def fd_share(self) -> float | None:
        """File descriptors used over their limit, None where unknown."""
        return _share(self.fd_used, self.fd_limit)

    @property
    def processes_share(self) -> float | None:
        """Erlang processes used over their limit, None where unknown."""
        return _share(self.processes_used, self.processes_limit)

    @property
    def disk_low(self) -> bool:
        """Little disk is left above the limit."""
        return self.disk_limit > 0 and self.disk_free < self.disk_limit * DISK_NEAR


# The figures that a node's table has, by name.
FIGURES = tuple(field.name for field in fields(NodeFigures) if field.default is NAN)


def uneven_leaders(nodes: Sequence[NodeFigures]) -> tuple[float, ...]:
    """Return how many queues each running node leads where one leads less than half of its share; empty where even.

    Below 50 queues it does not matter.
    """
    counts = tuple(node.leaders for node in nodes if node.running == 1 and not math.isnan(node.leaders))
    if len(counts) < 2 or sum(counts) < 50 or min(counts) * len(counts) * 2 >= sum(counts):
        return ()
    return counts


def short_names(names: Iterable[str]) -> Callable[[str], str]:
    """Return what shortens the names of a cluster's nodes as far as they stay distinct.

    `rabbit@one` is `one`, unless another node runs on the same host: then its whole name is needed.
    """
    nodes = set(names)
    shared = Counter(_host(name) for name in nodes)
    return lambda name: name if shared[_host(name)] > (name in nodes) else _host(name)


def _host(name: str) -> str:
    return name.split("@", 1)[-1] or name


def _share(part: float, total: float) -> float | None:
    if math.isnan(part) or math.isnan(total) or total <= 0:
        return None
    return part / total
