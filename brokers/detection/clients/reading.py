"""Gives the client checks access to a broker, and to what is already stored about it."""

import contextlib
from collections.abc import Iterator, Sequence
from typing import Final

from brokers.core.nul_characters import replace_nul_characters
from brokers.core.text.wording import format_truncated_list
from brokers.detection.detector import Result
from brokers.metrics.series.latest_snapshot import LatestSnapshot
from brokers.metrics.series.metrics import Kind
from brokers.polling.stored_capabilities import load_capabilities
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.versions import parse_major_minor_version
from brokers.registry.connections import get_http_clients
from brokers.registry.models import Broker
from brokers.timeline.models import Baseline
from brokers.timeline.state import State, deserialize_state

_MANY_QUEUES: Final = 5_000
_NAMED: Final = 3
_NAME_LENGTH: Final = 255


def is_large(snapshot: LatestSnapshot) -> bool:
    """Return whether a broker has so many queues that its counters are polled less often than the checks run."""
    return len(snapshot.table(Kind.QUEUE).slots) > _MANY_QUEUES


def get_api(broker: Broker) -> Management:
    return get_http_clients(broker).patient_api


@contextlib.contextmanager
def report_failed_request(result: Result) -> Iterator[None]:
    """Show a broker's error as the check's error, and let the check continue with the evidence that it has."""
    try:
        yield
    except BrokerError as error:
        result.error = result.error or error.detail


def load_release(broker: Broker) -> tuple[int, ...]:
    """Return the broker's major and minor version, or () if unknown."""
    capabilities = load_capabilities(broker)
    return parse_major_minor_version(capabilities.version) if capabilities else ()


def load_definitions(broker: Broker) -> State:
    """Return each vhost's bindings and consumers as of the last definitions refresh."""
    stored = Baseline.objects.filter(broker=broker).values_list("state", flat=True).first()
    return deserialize_state(bytes(stored)) if stored else {}


def clean_name(name: str) -> str:
    """Return a name that a client chose, in a form that can be stored."""
    return replace_nul_characters(name[:_NAME_LENGTH])


def quote_names(names: Sequence[str]) -> str:
    unique = list(dict.fromkeys(names))
    return format_truncated_list([f"“{clean_name(name)}”" for name in unique[:_NAMED]], len(unique))
