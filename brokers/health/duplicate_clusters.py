"""One cluster that was added as two brokers: its figures must not count twice. Pure."""

from __future__ import annotations

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from brokers.rabbitmq.identity import Identity, may_be_one_cluster

# What a broker says of a node's uptime is some seconds old.
_STARTED_WITHIN_MS = 15_000


@dataclass(frozen=True, slots=True)
class Cluster:
    """A broker's cluster: the node that answered, and when each node started (Unix milliseconds, NaN where unknown)."""

    identity: Identity
    started_ms: Mapping[str, float]


def is_same(cluster: Cluster, other: Cluster) -> bool:
    """Tell whether two brokers are one cluster: the same name, the same nodes, started at the same moments.

    Names of nodes alone don't tell: many a broker calls its node `rabbit@localhost`. Where no node tells when it
    started, the cluster must have been given a name.
    """
    if not cluster.started_ms or cluster.started_ms.keys() != other.started_ms.keys():
        return False
    if not may_be_one_cluster(cluster.identity, other.identity):
        return False
    apart = [abs(at_ms - other.started_ms[node]) for node, at_ms in cluster.started_ms.items()]
    distances = [distance for distance in apart if not math.isnan(distance)]
    if not distances:
        name = cluster.identity.cluster
        return bool(name) and name == other.identity.cluster and not cluster.identity.unnamed
    return max(distances) <= _STARTED_WITHIN_MS


def twins(clusters: Sequence[tuple[int, Cluster]]) -> dict[int, int]:
    """Return the brokers whose cluster another one before them has already: their id, and that one's."""
    firsts: list[tuple[int, Cluster]] = []
    first_of: dict[int, int] = {}
    for broker_id, cluster in clusters:
        first = next((other_id for other_id, other in firsts if is_same(cluster, other)), None)
        if first is None:
            firsts.append((broker_id, cluster))
        else:
            first_of[broker_id] = first
    return first_of
