"""What a thing is set to now, to fill the form that changes it."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Operation
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker


def current_values(broker: Broker, operation: Operation, params: Mapping[str, str]) -> dict[str, str]:
    """Return them as a form has them; nothing where the address names no such thing, or sets fields itself."""
    names = {field.name for field in operation.named}
    if operation.method != "PUT" or operation.find is not None or {*params} - {"back"} != names:
        return {}
    try:
        record = OperationCalls(acting_client(broker)).read(*operation.segments(params))
    except BrokerError:
        return {}
    values = operation.values_of(record, params) if isinstance(record, dict) else {}
    return {name: _text(value) for name, value in values.items()}


def _text(value: Any) -> str:
    if isinstance(value, bool):
        return "1" if value else ""
    return value if isinstance(value, str) else json.dumps(value)
