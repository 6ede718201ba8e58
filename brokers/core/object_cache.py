"""Caches of values that are derived from an object's name or settings.

They must be large enough for the largest broker. On a small one, temporary queues would keep filling them for days, so
they are emptied regularly. For 10,000 queues, one pass through a `cachetools.TTLCache` takes 18 ms of CPU, not 1.
"""

from collections.abc import Callable
from functools import lru_cache
from typing import Any, cast

from brokers.core import clock

_MAX_ENTRIES = 65_536
_INTERVAL_S = 900
_clear_functions: list[Callable[[], None]] = []
_cleared_at = clock.monotonic()


def cache_per_object[F: Callable[..., Any]](function: F) -> F:
    cached = lru_cache(maxsize=_MAX_ENTRIES)(function)
    _clear_functions.append(cached.cache_clear)
    return cast("F", cached)


def clear_object_caches_if_due() -> None:
    global _cleared_at  # noqa: PLW0603 - the caches belong to the process
    if abs(clock.monotonic() - _cleared_at) >= _INTERVAL_S:
        _cleared_at = clock.monotonic()
        for clear in _clear_functions:
            clear()
