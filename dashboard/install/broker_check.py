"""Whether the registered brokers can be reached from here, as *Test connection* finds."""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from brokers.rabbitmq.connect_check import check
from brokers.rabbitmq.connect_verdicts import Verdict
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.credentials import SealedError
from brokers.registry.models import Broker
from brokers.registry.services import endpoint_of
from dashboard.install.finding import Finding

_SECONDS = 10.0
_AT_ONCE = 16


def brokers() -> Iterator[Finding]:
    """Yield a finding for each broker that is polled. Raises DatabaseError."""
    polled = list(Broker.objects.filter(paused=False).order_by("name"))
    if not polled:
        yield Finding(
            "Brokers", "No brokers are being polled. Add one under Settings > Brokers, or set WARREN_BROKERS."
        )
        return
    endpoints: dict[str, Endpoint] = {}
    for broker in polled:
        try:
            endpoints[broker.name] = endpoint_of(broker)
        except SealedError as error:
            yield Finding(broker.name, str(error), "Enter the broker's credentials again, or restore the old key.")
        except BrokerError as error:
            yield Finding(broker.name, error.sentence, error.remedy or "Enter the broker's URL again.")
    with ThreadPoolExecutor(_AT_ONCE) as pool:
        yield from pool.map(_reached, endpoints, endpoints.values())


def _reached(name: str, endpoint: Endpoint) -> Finding:
    failed = next((step for step in check(endpoint, total_s=_SECONDS) if step.verdict is Verdict.CRITICAL), None)
    if failed is None:
        return Finding(name, f"Reachable at {endpoint.management_url}.")
    todo = " ".join([failed.remedy, *failed.commands]).strip()
    return Finding(
        name, f"{failed.name}: {failed.sentence}", todo or "Test the connection on the broker's settings page."
    )
