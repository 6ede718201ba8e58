"""Decides what a requested group key means. Programs and links keep the keys of earlier releases.

A key selects the messages that it stood for in the last grouping version that found it in the queue. A former key
therefore selects its successors, and a key that is still in use never selects more than its own group.
"""

from __future__ import annotations

from collections.abc import Collection

from brokers.messages.models import FailureGroup


def load_key_versions(broker_id: int, vhost: str, queue: str, keys: Collection[str]) -> dict[str, int]:
    """Return the oldest grouping version in which each key applies. An unknown key applies in all of them."""
    if not keys:
        return {}
    groups = FailureGroup.objects.filter(broker_id=broker_id, vhost=vhost, queue=queue, key__in=keys)
    return dict.fromkeys(keys, 0) | dict(groups.values_list("key", "grouping_version"))
