"""Unbinds a vhost's taps, in any process, while Warren itself removes a route."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Final

from django.db.models import F

from brokers.core import clock
from brokers.core.leases import Lease
from brokers.messages.errors import TapError
from brokers.messages.models import TapSlot
from brokers.messages.tap.running import Tap
from brokers.messages.tap.slots import remove_exchange
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.registry.models import Broker

UNBINDING_OPERATIONS: Final = frozenset({"queue.delete", "exchange.delete", "binding.delete"})
_RESPONSE_S: Final = 10.0
# The steps of a bulk operation share one release.
_LINGER_S: Final = 0.5
# A process that is killed never withdraws its request.
_LONGEST_RELEASE_S: Final = 120.0


@contextmanager
def release_taps(broker: Broker, vhost: str, operation: str) -> Iterator[None]:
    """Keep taps unbound during an operation that needs it, and remove any that don't respond. Raises BrokerError."""
    if operation not in UNBINDING_OPERATIONS:
        yield
        return
    in_vhost = TapSlot.objects.filter(broker=broker, vhost=vhost).exclude(exchange="")
    slots = in_vhost.filter(exchange__in=list(in_vhost.values_list("exchange", flat=True)))
    with ExitStack() as cleanup:
        slots.update(release_requests=F("release_requests") + 1)
        cleanup.callback(slots.update, release_requests=F("release_requests") - 1)
        bound = slots.exclude(released_exchange=F("exchange"))
        deadline = clock.monotonic() + _RESPONSE_S
        while bound.filter(claimed_until_ms__gt=clock.now_ms()).exists() and clock.monotonic() < deadline:
            clock.sleep(0.05)
        for name in bound.values_list("exchange", flat=True):
            if not remove_exchange(broker, vhost, name):
                detail = f"Nothing was changed, because Warren couldn’t remove the live tap {name} first."
                raise BrokerError(ErrorKind.TOO_SLOW, detail, "Try again.")
            slots.filter(exchange=name).update(released_exchange=name)
        yield


class ReleaseResponder:
    """The tap's side of `release_taps`."""

    def __init__(self, tap: Tap, slot: Lease) -> None:
        self._tap = tap
        self._row = slot.row.filter(exchange=tap.source.tap_name)
        self._requested_at = 0.0
        self._idle_at = clock.monotonic()

    def poll(self) -> None:
        """Raises TapError."""
        now = clock.monotonic()
        if slot := self._row.filter(release_requests__gt=0).first():
            self._requested_at = now
            if self._tap.release() and slot.released_exchange != slot.exchange:
                self._row.update(released_exchange=slot.exchange)
            if now - self._idle_at > _LONGEST_RELEASE_S:
                raise TapError("The tap was paused for too long, while Warren was removing bindings in this vhost.")
            return
        self._idle_at = now
        is_due = self._requested_at and now - self._requested_at > _LINGER_S
        if is_due and self._row.filter(release_requests=0).update(released_exchange=""):
            self._requested_at = 0.0
            self._tap.resume()
