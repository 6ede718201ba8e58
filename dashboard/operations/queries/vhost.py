"""Fetches a vhost's settings and lists the operations that can change them."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.connections import get_management_user_client
from brokers.registry.models import Broker
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Rights


@dataclass(frozen=True, slots=True)
class VhostSettings:
    """A vhost's settings as display text, and the operations that a user can run to change the settings."""

    words: tuple[str, ...] = ()
    offers: tuple[Operation, ...] = ()


def fetch_vhost_settings(rights: Rights, broker: Broker, vhost: str) -> VhostSettings:
    """Fetch a vhost's settings. The result is empty if the user can't edit them or the request fails."""
    if not can_run_operation(rights, OPERATIONS["vhost.set"], broker.pk, vhost):
        return VhostSettings()
    try:
        record = OperationCalls(get_management_user_client(broker)).fetch_json("vhosts", vhost)
    except BrokerError:
        return VhostSettings()
    if not isinstance(record, dict):
        return VhostSettings()
    offers = ["vhost.set"]
    # Brokers before 4.1 have no deletion protection and omit this field.
    if "protected_from_deletion" in record:
        offers.append("vhost.unprotect" if record["protected_from_deletion"] else "vhost.protect")
    return VhostSettings(tuple(_describe_settings(record)), tuple(OPERATIONS[name] for name in offers))


def _describe_settings(record: Mapping[str, Any]) -> Iterator[str]:
    kind = record.get("default_queue_type")
    if kind not in {None, "undefined"}:
        yield f"Queues are {kind} by default"
    if record.get("tracing"):
        yield "tracing is on"
    if record.get("protected_from_deletion"):
        yield "protected from deletion"
