"""The number of messages that a delayed-message exchange holds, as pages show it.

The plugin stores each message on the node that received it, and the management API counts only the node that answers.
On a cluster, the count is therefore a lower bound.
"""

from __future__ import annotations

from brokers.series.latest_snapshot import LatestSnapshot
from brokers.series.metrics import Kind
from dashboard import formats

DELAYED_TYPE = "x-delayed-message"
ONE_NODE_ONLY = "Counted on one node only. Other nodes may hold more."


def is_single_node(snapshot: LatestSnapshot | None) -> bool:
    """Return whether the broker is known to have exactly one node, so that its count is complete."""
    return snapshot is not None and snapshot.table(Kind.BROKER).value(0, "nodes") == 1


def format_delayed(count: int, *, complete: bool) -> str:
    """Return the count, marked as a lower bound unless it is complete."""
    return formats.count(count) if complete else f"≥ {formats.count(count)}"
