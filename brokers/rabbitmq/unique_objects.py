"""Lists in which an object can stand twice: a node without majority lists what it can't reach as down, too. Pure."""

from __future__ import annotations

from typing import TypeVar

import msgspec

from brokers.rabbitmq.structs import Exchange, Node, Queue, Vhost

S = TypeVar("S", Exchange, Node, Queue, Vhost)


def unique(entries: list[S]) -> list[S]:
    """Return each object once, by vhost and name: the entry that tells most of it, and of equal ones the last."""
    names = [(getattr(entry, "vhost", ""), entry.name) for entry in entries]
    if len(set(names)) == len(names):
        return entries
    by_name: dict[tuple[str, str], S] = {}
    for name, entry in zip(names, entries, strict=True):
        best = by_name.get(name)
        if best is None or _completeness(entry) >= _completeness(best):
            by_name[name] = entry
    return list(by_name.values())


def _completeness(entry: Exchange | Node | Queue | Vhost) -> tuple[int, bool]:
    filled = sum(value is not None for value in msgspec.structs.astuple(entry))
    return filled, getattr(entry, "state", None) != "down"
