"""What a process remembers of each broker, and how it forgets brokers that were removed.

_kept = ByBroker(lambda broker_id: _Kept())  # at the top of a module
kept = _kept[broker_id]                      # made at its first use
"""

from __future__ import annotations

from collections.abc import Callable, Collection
from typing import TypeVar

T = TypeVar("T")
_all: list[ByBroker[object]] = []


class ByBroker(dict[int, T]):
    """Entries by broker id. With `make`, one that is not there is made; `end` is called with each that is forgotten."""

    def __init__(self, make: Callable[[int], T] | None = None, end: Callable[[T], object] | None = None) -> None:
        super().__init__()
        self._make, self._end = make, end
        _all.append(self)  # type: ignore[arg-type]

    def __missing__(self, broker_id: int) -> T:
        if self._make is None:
            raise KeyError(broker_id)
        # Of two threads that make one at the same time both get the same.
        return self.setdefault(broker_id, self._make(broker_id))

    def forget(self, broker_id: int | None = None) -> None:
        """Drop what is held of a broker, or of all."""
        for key in list(self) if broker_id is None else [broker_id]:
            entry = self.pop(key, None)
            if entry is not None and self._end is not None:
                self._end(entry)


def forget(broker_id: int | None = None) -> None:
    """Drop all that this process remembers of a broker, or of all brokers."""
    for cache in _all:
        cache.forget(broker_id)


def keep_only(broker_ids: Collection[int]) -> None:
    """Drop what is remembered of brokers that are not among these, since they were removed."""
    for cache in _all:
        for gone in [broker_id for broker_id in list(cache) if broker_id not in broker_ids]:
            cache.forget(gone)
