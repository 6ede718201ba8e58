"""Checks that the registered brokers are reachable, using the same checks as the "Test connection" button."""

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor

from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.verdicts import CheckStatus
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.credentials import DecryptionError
from brokers.registry.models import Broker
from brokers.registry.services import get_broker_endpoint
from dashboard.cluster.queries.own_objects import fetch_own_objects
from dashboard.common.process_checks.finding import Finding

_SECONDS = 10.0
_AT_ONCE = 16


def check_brokers() -> Iterator[Finding]:
    """Test the connection to each polled broker, and list what Warren has on it. Raises DatabaseError."""
    for paused in Broker.objects.filter(paused=True).order_by("name"):
        yield from _list_own_objects(paused, is_reachable=False)
    polled = list(Broker.objects.filter(paused=False).order_by("name"))
    if not polled:
        yield Finding(
            "Brokers", "No brokers are being polled. Add one under Settings > Brokers, or set WARREN_BROKERS."
        )
        return
    endpoints: dict[str, Endpoint] = {}
    for broker in polled:
        try:
            endpoints[broker.name] = get_broker_endpoint(broker)
        except DecryptionError as error:
            yield Finding(broker.name, str(error), "Enter the broker's credentials again, or restore the old key.")
        except BrokerError as error:
            yield Finding(broker.name, error.detail, error.remedy or "Enter the broker's URL again.")
    with ThreadPoolExecutor(_AT_ONCE) as pool:
        by_name = {broker.name: broker for broker in polled}
        for finding in pool.map(_check_broker, endpoints, endpoints.values()):
            yield finding
            yield from _list_own_objects(by_name[finding.subject], is_reachable=not finding.remedy)


def _list_own_objects(broker: Broker, *, is_reachable: bool) -> Iterator[Finding]:
    listed = fetch_own_objects(broker, is_reachable=is_reachable)
    if not is_reachable and not listed.objects:
        return
    subject = f"Warren's objects on {broker.name}"
    remedy = "Open Problems for the next step."
    for one in listed.objects:
        yield Finding(subject, str(one), remedy if one.problem else "", is_warning=True)
    if listed.caveat:
        yield Finding(subject, listed.caveat, "Test the connection on the broker's settings page.", is_warning=True)
    elif not listed.objects:
        yield Finding(subject, "None.")


def _check_broker(name: str, endpoint: Endpoint) -> Finding:
    steps = list(run_connection_test(endpoint, total_s=_SECONDS))
    failed = next((step for step in steps if step.verdict is CheckStatus.CRITICAL), None)
    if failed is None:
        notes = [
            f"{step.name}: {step.detail}"
            for step in steps
            if step.verdict is CheckStatus.WARNING and step.name.startswith("Prometheus")
        ]
        return Finding(name, " ".join([f"Reachable at {endpoint.management_url}.", *notes]))
    todo = " ".join([failed.remedy, *failed.commands]).strip()
    return Finding(
        name, f"{failed.name}: {failed.detail}", todo or "Test the connection on the broker's settings page."
    )
