"""Who a node says that it is, and whether two of them can belong to one cluster. Pure."""

from __future__ import annotations

from dataclasses import dataclass, field


@dataclass(frozen=True, slots=True)
class Identity:
    """A node and its cluster, by the node's own words; empty where it does not report.

    `permanent` is the identifier that a cluster has from its beginning and keeps when it is renamed. `url` is where its
    Prometheus endpoint was found, if that is not the address that was asked for.
    """

    node: str
    cluster: str = ""
    permanent: str = ""
    url: str = field(default="", compare=False)

    @property
    def unnamed(self) -> bool:
        """Nobody named the cluster: each node then calls it after itself [measured on 4.0.5]."""
        return self.cluster.partition("@")[0] == self.node.partition("@")[0]


NOBODY = Identity("")


def may_be_one_cluster(first: Identity, second: Identity) -> bool:
    """Tell whether nothing that two nodes say speaks against their being of one cluster."""
    if first.permanent and second.permanent:
        return first.permanent == second.permanent
    if not first.cluster or not second.cluster or first.cluster == second.cluster:
        return True
    return first.unnamed and second.unnamed
