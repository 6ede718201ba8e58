"""Formats the number of messages that a delayed-message exchange holds.

On a cluster, this number is only a lower bound. The plugin stores each message on the node that received it, and the
management API reports the count from just one node.
"""

from brokers.core.text import formats
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind

DELAYED_TYPE = "x-delayed-message"
ONE_NODE_ONLY = "Counted on one node only. Other nodes may hold more."


def is_single_node(snapshot: LatestSnapshot | None) -> bool:
    """Return whether the broker is known to have exactly one node."""
    return snapshot is not None and snapshot.table(Kind.BROKER).get_value(0, "nodes") == 1


def format_delayed_message_count(count: int, *, complete: bool) -> str:
    """Format the number of delayed messages, marking it as a lower bound unless `complete` is true."""
    return formats.format_count(count) if complete else f"≥ {formats.format_count(count)}"
