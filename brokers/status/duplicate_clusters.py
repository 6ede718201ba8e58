"""Detects when two of Warren's brokers point to the same RabbitMQ cluster, to avoid counting its metrics twice."""

import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from brokers.rabbitmq.identity import Identity, can_be_same_cluster

# A node's reported uptime is a few seconds old.
_STARTED_WITHIN_MS = 15_000


@dataclass(frozen=True, slots=True)
class Cluster:
    """A cluster's identity and the start time of each node (Unix milliseconds, NaN if unknown)."""

    identity: Identity
    started_ms: Mapping[str, float]


def is_same_cluster(cluster: Cluster, other: Cluster) -> bool:
    """Return whether two clusters are the same, by comparing their names, nodes and node start times.

    Start times are compared because unrelated clusters often share a node name such as `rabbit@localhost`. If no start
    times are known, a matching cluster name counts only if it is not the default name.
    """
    if not cluster.started_ms or cluster.started_ms.keys() != other.started_ms.keys():
        return False
    if not can_be_same_cluster(cluster.identity, other.identity):
        return False
    apart = [abs(at_ms - other.started_ms[node]) for node, at_ms in cluster.started_ms.items()]
    distances = [distance for distance in apart if not math.isnan(distance)]
    if not distances:
        name = cluster.identity.cluster
        return bool(name) and name == other.identity.cluster and not cluster.identity.has_default_cluster_name
    return max(distances) <= _STARTED_WITHIN_MS


def find_duplicate_brokers(clusters: Sequence[tuple[int, Cluster]]) -> dict[int, int]:
    """Map the ID of each broker that has the same cluster as an earlier one in the list to that one's ID."""
    firsts: list[tuple[int, Cluster]] = []
    first_of: dict[int, int] = {}
    for broker_id, cluster in clusters:
        first = next((other_id for other_id, other in firsts if is_same_cluster(cluster, other)), None)
        if first is None:
            firsts.append((broker_id, cluster))
        else:
            first_of[broker_id] = first
    return first_of
