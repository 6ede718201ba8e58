"""In-process caches with one entry per broker, which can be evicted when the broker is removed.

Define each cache at module level. If a cache has a factory function, its entries are created on first access.
Entries hold state such as open connections, so they must not expire by size or age, as those of a library's cache do.
"""

from collections.abc import Callable, Collection

_all: list[BrokerCache[object]] = []


class BrokerCache[T](dict[int, T]):
    """A dict keyed by broker ID. `make` creates missing entries, and `end` is called with each evicted entry."""

    def __init__(self, make: Callable[[int], T] | None = None, end: Callable[[T], object] | None = None) -> None:
        super().__init__()
        self._make, self._end = make, end
        _all.append(self)  # type: ignore[arg-type]

    def __missing__(self, broker_id: int) -> T:
        if self._make is None:
            raise KeyError(broker_id)
        # setdefault() gives concurrent threads the same entry.
        return self.setdefault(broker_id, self._make(broker_id))

    def evict(self, broker_id: int | None = None) -> None:
        """Remove a broker's entry, or all entries if `broker_id` is None."""
        for key in list(self) if broker_id is None else [broker_id]:
            entry = self.pop(key, None)
            if entry is not None and self._end is not None:
                self._end(entry)


def clear_broker_caches(broker_id: int | None = None) -> None:
    """Remove a broker from every cache in this process, or all brokers if `broker_id` is None."""
    for cache in _all:
        cache.evict(broker_id)


def evict_removed_brokers(broker_ids: Collection[int]) -> None:
    """Remove the cache entries of all brokers that are not in `broker_ids`."""
    for cache in _all:
        for gone in [broker_id for broker_id in list(cache) if broker_id not in broker_ids]:
            cache.evict(gone)
