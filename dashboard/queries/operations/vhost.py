"""How a vhost is set up, and what a person may change of it."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights


@dataclass(frozen=True, slots=True)
class VhostSettings:
    """Settings in words, and the operations that are offered."""

    words: tuple[str, ...] = ()
    offers: tuple[Operation, ...] = ()


def vhost_settings(rights: Rights, broker: Broker, vhost: str) -> VhostSettings:
    """Ask a broker how a vhost is set up; nothing for who may not change it, or where the broker doesn't tell."""
    if not may(rights, OPERATIONS["vhost.set"], broker.pk, vhost):
        return VhostSettings()
    try:
        record = OperationCalls(acting_client(broker)).read("vhosts", vhost)
    except BrokerError:
        return VhostSettings()
    if not isinstance(record, dict):
        return VhostSettings()
    offers = ["vhost.set"]
    # Brokers before 4.1 have no protection, and tell nothing of it.
    if "protected_from_deletion" in record:
        offers.append("vhost.unprotect" if record["protected_from_deletion"] else "vhost.protect")
    return VhostSettings(tuple(_words(record)), tuple(OPERATIONS[name] for name in offers))


def _words(record: Mapping[str, Any]) -> Iterator[str]:
    kind = record.get("default_queue_type")
    if kind not in {None, "undefined"}:
        yield f"Queues are {kind} by default"
    if record.get("tracing"):
        yield "tracing is on"
    if record.get("protected_from_deletion"):
        yield "protected from deletion"
