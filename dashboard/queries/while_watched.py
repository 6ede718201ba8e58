"""What a broker is asked only while somebody looks at it: read in the background, and shared by all who look."""

from __future__ import annotations

import logging
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass
from functools import partial
from typing import Generic, TypeVar

from brokers import leases
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.read_cache import ReadCache
from brokers.registry.connections import http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker

logger = logging.getLogger(__name__)
KEPT_S = 4.0
# What listing one connection or channel costs a broker: seconds of its CPU [measured on 4.0 and 4.3].
_COST_S = 140e-6
# Nobody waits longer for a broker, and a page that is opened no longer than it takes a quick one to answer.
PATIENCE_S = 3.0
FIRST_PAINT_S = 0.15
# What nobody looked at for so long is not shown any more.
_STALE_S = 60.0


@dataclass(frozen=True, kw_only=True)
class Reading:
    """What a broker told at a moment; `problem` says why it told nothing, `remedy` what to do.

    It is read anew after `kept_s` seconds.
    """

    at_ms: int
    problem: str = ""
    remedy: str = ""
    kept_s: float = KEPT_S


R = TypeVar("R", bound=Reading)


def kept_s(objects: int, budget_percent: float) -> float:
    """Return for how many seconds a list of so many objects is kept, so that it costs no more than the budget. Pure."""
    return max(KEPT_S, objects * _COST_S * 100 / budget_percent)


class WhileWatched(Generic[R]):
    """Readings of one kind. `read` makes one in a thread of its own, and may raise BrokerError."""

    def __init__(self, reading_type: type[R], read: Callable[[Management, Broker], R]) -> None:
        self._reading_type, self._read = reading_type, read
        self._cache = ReadCache[R](
            fresh_s=lambda entry: entry.value.kept_s, keep_s=lambda entry: entry.value.kept_s + _STALE_S
        )

    def newest(self, brokers: Collection[Broker], patience_s: float = PATIENCE_S) -> dict[int, R | None]:
        """Return the newest reading of each broker, None for one that takes long and was not read lately."""
        ends = time.monotonic() + patience_s
        threads = [self._cache.refresh(broker, partial(self._read_or_problem, broker)) for broker in brokers]
        for thread in filter(None, threads):
            thread.join(max(0.0, ends - time.monotonic()))
        return {broker.pk: entry.value if (entry := self._cache.peek(broker)) else None for broker in brokers}

    def cached(self, broker_ids: Collection[int]) -> dict[int, R]:
        """Return what is known without waiting for a broker, and ask those whose reading is old."""
        readings = self.newest(Broker.objects.filter(pk__in=broker_ids, paused=False), patience_s=0)
        return {broker_id: reading for broker_id, reading in readings.items() if reading is not None}

    def forget(self, broker_id: int) -> None:
        """Ask a broker anew when somebody looks next: something was changed."""
        self._cache.forget(broker_id, keep_stale=True)

    def _read_or_problem(self, broker: Broker) -> R:
        try:
            pools = http_clients(broker)
            return self._read(Management(pools.endpoint, client=pools.patient), broker)
        except BrokerError as error:
            return self._reading_type(at_ms=leases.now_ms(), problem=error.sentence, remedy=error.remedy)
        except SealedError as error:
            return self._reading_type(at_ms=leases.now_ms(), problem=str(error))
        except Exception:
            logger.exception("Reading from %s failed.", broker.name)
            return self._reading_type(at_ms=leases.now_ms(), problem="This could not be read.")
