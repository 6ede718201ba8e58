"""Redis's status for pages and /readyz. The checks run in the background, so a frozen Redis doesn't block requests."""

import math
import threading
from concurrent.futures import Future, wait
from dataclasses import dataclass, replace
from functools import cache

from django.conf import settings

from brokers.core import clock
from brokers.core.thread_pool import ThreadPool
from brokers.polling import clock_reset
from brokers.polling.state import BrokerState
from dashboard.common.process_checks.finding import Finding
from dashboard.common.process_checks.presence import check_presence
from dashboard.common.process_checks.redis_check import check_redis

UNAVAILABLE = "Redis unavailable"
_MAX_AGE_S = 5.0
# While a check is running, an older success is not reported.
_MAX_SUCCESS_AGE_S = 15.0
# The request that starts a check waits this long, which is enough unless Redis is timing out.
_WAIT_S = 0.25


@dataclass(frozen=True, slots=True)
class RedisStatus:
    """`processes` is whether a worker and beat use this Redis. It is None if the connection failed."""

    connection: Finding
    processes: Finding | None


class _StatusCache:
    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._pool = ThreadPool(1, "redis-status")
        self._pending: Future[None] | None = None
        self._checked_at = -math.inf
        self._status: RedisStatus | None = None

    def get(self) -> RedisStatus | None:
        with self._lock:
            if self._pending is None and clock.monotonic() - self._checked_at > _MAX_AGE_S:
                self._pending = self._pool.submit(self._refresh)
                wait([self._pending], _WAIT_S)
            if self._pending and self._pending.done():
                finished, self._pending = self._pending, None
                finished.result()
            is_outdated = clock.monotonic() - self._checked_at > _MAX_SUCCESS_AGE_S
            return None if is_outdated and self._status and not self._status.connection.remedy else self._status

    def _refresh(self) -> None:
        connection = check_redis()
        self._status = RedisStatus(connection, None if connection.remedy else check_presence("worker", "beat"))
        self._checked_at = clock.monotonic()


_get_cache = cache(_StatusCache)


def _get_status() -> RedisStatus | None:
    return _get_cache().get() if settings.WARREN_REDIS else None


def check_redis_without_blocking() -> list[Finding]:
    """Return the latest result of `check_redis`, unless Redis isn't used or has no current result yet."""
    status = _get_status()
    return [status.connection] if status else []


def get_redis_outage() -> Finding | None:
    return next((finding for finding in check_redis_without_blocking() if finding.remedy), None)


def find_redis_cause(state: BrokerState) -> Finding | None:
    """Return the problem with Redis that explains why a broker isn't being polled, if there is one."""
    if not state.collector_stopped or state.no_room or state.remedy == clock_reset.REMEDY:
        return None
    status = _get_status()
    finding = (status.processes or status.connection) if status else None
    return finding if finding and finding.remedy else None


def add_redis_cause(state: BrokerState) -> BrokerState:
    """Replace the general explanation of a stopped collector if Redis is the cause."""
    cause = find_redis_cause(state)
    return replace(state, reason=cause.detail, remedy=cause.remedy) if cause else state
