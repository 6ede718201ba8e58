"""Removes duplicates from management API lists.

Duplicates occur during a network partition: a node on the minority side can list an unreachable object twice, with one
of the entries marked as down.
"""

import msgspec

from brokers.rabbitmq.management.structs import Exchange, Node, Queue, Vhost


def deduplicate_objects[S: (Exchange, Node, Queue, Vhost)](entries: list[S]) -> list[S]:
    """Keep one entry for each vhost and name: the most complete, and of equally complete ones the last."""
    names = [(getattr(entry, "vhost", ""), entry.name) for entry in entries]
    if len(set(names)) == len(names):
        return entries
    by_name: dict[tuple[str, str], S] = {}
    for name, entry in zip(names, entries, strict=True):
        best = by_name.get(name)
        if best is None or _compute_completeness_score(entry) >= _compute_completeness_score(best):
            by_name[name] = entry
    return list(by_name.values())


def _compute_completeness_score(entry: Exchange | Node | Queue | Vhost) -> tuple[int, bool]:
    filled = sum(value is not None for value in msgspec.structs.astuple(entry))
    return filled, getattr(entry, "state", None) != "down"
