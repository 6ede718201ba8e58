"""Limits the number of taps on a broker across all of Warren's processes."""

from typing import Final

from brokers.core.leases import Lease, acquire_lease
from brokers.messages.errors import TapError
from brokers.messages.models import TapSlot
from brokers.registry.models import Broker

MAX_TAPS: Final = 3
LEASE_MS: Final = 20_000


def acquire_slot(broker: Broker) -> Lease:
    """Raises TapError if all slots are in use."""
    for number in range(MAX_TAPS):
        row = TapSlot.objects.filter(pk=TapSlot.objects.get_or_create(broker=broker, number=number)[0].pk)
        if lease := acquire_lease(row, LEASE_MS):
            return lease
    raise TapError(f"{broker.name} already has {MAX_TAPS} taps, which is the limit. The audit log shows who has them.")
