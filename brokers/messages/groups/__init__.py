"""Groups failed messages by their cause of failure.

Each group is identified by a key that is stored in the database, so the algorithm that computes keys must never change.
Improvements go into a new versioned module instead. This package exports the latest version.
"""

from __future__ import annotations

from brokers.messages.groups.grouping import Group
from brokers.messages.groups.v2 import VERSION, compute_group

__all__ = ["VERSION", "Group", "compute_group"]
