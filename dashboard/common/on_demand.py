"""Fetches broker data in the background, only while a user is viewing it.

All viewers share the cached result.
"""

import logging
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial

from brokers.core import clock
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.registry.connections import get_http_clients
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.registry.read_cache import ReadCache

logger = logging.getLogger(__name__)
KEPT_S = 4.0
# The broker CPU seconds needed to list one connection or channel, measured on 4.0 and 4.3.
_COST_S = 140e-6
# The longest wait for a broker, and the shorter wait used while a page is first loading.
PATIENCE_S = 3.0
FIRST_PAINT_S = 0.15
# A reading is discarded this long after it expires.
_STALE_S = 60.0


@dataclass(frozen=True, kw_only=True)
class FetchResult:
    """The result of one request, cached for `kept_s` seconds. A failure has a `problem` and a suggested `remedy`."""

    at_ms: int
    problem: str = ""
    remedy: str = ""
    kept_s: float = KEPT_S


def compute_cache_ttl_seconds(objects: int, budget_percent: float) -> float:
    """Return how many seconds to cache a list of `objects` items that was fetched from a broker.

    Longer lists are cached for longer, so that repeated fetching uses at most `budget_percent` percent of one CPU core
    on the broker.
    """
    return max(KEPT_S, objects * _COST_S * 100 / budget_percent)


class OnDemandReader[R: FetchResult]:
    """Fetches one type of data from each broker in a background thread and caches it. `read` may raise BrokerError."""

    def __init__(self, reading_type: type[R], read: Callable[[Management, Broker], R]) -> None:
        self._reading_type, self._read = reading_type, read
        self._cache = ReadCache[R](
            fresh_s=lambda entry: entry.value.kept_s, keep_s=lambda entry: entry.value.kept_s + _STALE_S
        )

    def fetch_latest_results(self, brokers: Collection[Broker], patience_s: float = PATIENCE_S) -> dict[int, R | None]:
        """Return the latest data by broker ID, waiting up to `patience_s` seconds for it to be refreshed.

        If a broker doesn't respond in time, its cached data is returned, or None if there is no recent data in the
        cache.
        """
        ends = clock.monotonic() + patience_s
        threads = [self._cache.refresh(broker, partial(self._fetch_or_return_error, broker)) for broker in brokers]
        for thread in filter(None, threads):
            thread.join(max(0.0, ends - clock.monotonic()))
        return {broker.pk: entry.value if (entry := self._cache.peek(broker)) else None for broker in brokers}

    def get_cached_results(self, broker_ids: Collection[int]) -> dict[int, R]:
        """Return each broker's cached data without waiting. Expired data is refreshed in the background."""
        readings = self.fetch_latest_results(Broker.objects.filter(pk__in=broker_ids, paused=False), patience_s=0)
        return {broker_id: reading for broker_id, reading in readings.items() if reading is not None}

    def invalidate(self, broker_id: int) -> None:
        """Mark a broker's cached data as expired, so that the next request fetches it again."""
        self._cache.invalidate(broker_id, keep_stale=True)

    def _fetch_or_return_error(self, broker: Broker) -> R:
        try:
            pools = get_http_clients(broker)
            return self._read(pools.patient_api, broker)
        except BrokerError as error:
            return self._reading_type(at_ms=clock.now_ms(), problem=error.detail, remedy=error.remedy)
        except DecryptionError as error:
            return self._reading_type(at_ms=clock.now_ms(), problem=str(error))
        except Exception:
            logger.exception("Reading from %s failed.", broker.name)
            return self._reading_type(at_ms=clock.now_ms(), problem="This could not be read.")
