"""Identifies RabbitMQ nodes, and checks whether two nodes could be in the same cluster."""

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Identity:
    """The node name and cluster name that a RabbitMQ node reports. Missing values are empty strings.

    - `permanent` is the cluster ID, which doesn't change when the cluster is renamed.
    - `url` is the Prometheus URL that worked, and is only set if it differs from the URL that was given.
    """

    node: str
    cluster: str = ""
    permanent: str = ""
    url: str = field(default="", compare=False)

    @property
    def has_default_cluster_name(self) -> bool:
        """Whether the cluster name is RabbitMQ's default, which is based on the node's name."""
        return self.cluster.partition("@")[0] == self.node.partition("@")[0]


NOBODY = Identity("")


def can_be_same_cluster(first: Identity, second: Identity) -> bool:
    """Return whether two nodes could be in the same cluster, judging by their cluster IDs and names."""
    if first.permanent and second.permanent:
        return first.permanent == second.permanent
    if not first.cluster or not second.cluster or first.cluster == second.cluster:
        return True
    return first.has_default_cluster_name and second.has_default_cluster_name
