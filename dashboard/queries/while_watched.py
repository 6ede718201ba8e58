"""What a broker is asked only while somebody looks at it: read in the background, and shared by all who look."""

from __future__ import annotations

import threading
import time
from collections.abc import Callable, Collection
from dataclasses import dataclass, field
from typing import Generic, TypeVar

from brokers import leases
from brokers.by_broker import ByBroker
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management import Management
from brokers.registry.connections import Clients, http_clients
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker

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


@dataclass
class _BrokerState(Generic[R]):
    """What was read of one broker last. `lock` is held while it is read."""

    reading: R | None = None
    due: float = 0.0
    lock: threading.Lock = field(default_factory=threading.Lock)
    read: threading.Event = field(default_factory=threading.Event)


def kept_s(objects: int, budget_percent: float) -> float:
    """Return for how many seconds a list of so many objects is kept, so that it costs no more than the budget. Pure."""
    return max(KEPT_S, objects * _COST_S * 100 / budget_percent)


class WhileWatched(Generic[R]):
    """Readings of one kind. `read` makes one in a thread of its own, and may raise BrokerError."""

    def __init__(self, reading_type: type[R], read: Callable[[Management, Broker], R]) -> None:
        self._reading_type, self._read = reading_type, read
        self._states: ByBroker[_BrokerState[R]] = ByBroker(lambda _: _BrokerState())

    def newest(self, brokers: Collection[Broker], patience_s: float = PATIENCE_S) -> dict[int, R | None]:
        """Return the newest reading of each broker, None for one that takes long and was not read lately."""
        ends = time.monotonic() + patience_s
        states = [(broker.pk, self._ask(broker)) for broker in brokers]
        for _, state in states:
            state.read.wait(max(0.0, ends - time.monotonic()))
        return {broker_id: state.reading for broker_id, state in states}

    def cached(self, broker_ids: Collection[int]) -> dict[int, R]:
        """Return what is known without waiting for a broker, and ask those whose reading is old."""
        states = {broker.pk: self._ask(broker) for broker in Broker.objects.filter(pk__in=broker_ids, paused=False)}
        return {broker_id: state.reading for broker_id, state in states.items() if state.reading is not None}

    def forget(self, broker_id: int) -> None:
        """Ask a broker anew when somebody looks next: something was changed."""
        state = self._states.get(broker_id)
        if state is not None:
            state.due = time.monotonic()

    def _ask(self, broker: Broker) -> _BrokerState[R]:
        state = self._states[broker.pk]
        if time.monotonic() > state.due + _STALE_S:
            state.reading = None
        if time.monotonic() >= state.due and state.lock.acquire(blocking=False):
            state.read.clear()
            try:
                pools = http_clients(broker)
            except (BrokerError, SealedError) as error:
                _keep(state, self._reading_type(at_ms=leases.now_ms(), problem=str(error)))
            else:
                threading.Thread(target=self._run, args=(state, pools, broker), name="watched", daemon=True).start()
        return state

    def _run(self, state: _BrokerState[R], pools: Clients, broker: Broker) -> None:
        reading = self._reading_type(at_ms=leases.now_ms(), problem="This could not be read.")
        try:
            reading = self._read(Management(pools.endpoint, client=pools.patient), broker)
        except BrokerError as error:
            reading = self._reading_type(at_ms=leases.now_ms(), problem=error.sentence, remedy=error.remedy)
        finally:
            _keep(state, reading)


def _keep(state: _BrokerState[R], reading: R) -> None:
    state.reading = reading
    state.due = time.monotonic() + reading.kept_s
    state.lock.release()
    state.read.set()
