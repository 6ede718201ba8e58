"""Groups failed messages by their cause of failure."""

from brokers.messages.groups.grouping import VERSION, Group, compute_group

__all__ = ["VERSION", "Group", "compute_group"]
