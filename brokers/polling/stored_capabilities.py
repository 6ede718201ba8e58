"""Loads what polling has learned about a broker's version and metrics."""

from brokers.polling.fetching.capability_cache import CachedCapabilities, decode_capabilities
from brokers.polling.models import PollState
from brokers.registry.models import Broker


def load_capabilities(broker: Broker) -> CachedCapabilities | None:
    stored = PollState.objects.filter(broker=broker).values_list("capabilities", flat=True).first()
    return decode_capabilities(stored or b"")
