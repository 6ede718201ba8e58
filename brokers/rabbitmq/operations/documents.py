"""An object is the JSON that RabbitMQ returns for it. Edits patch that document, and undo sends it back. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping
from copy import deepcopy
from typing import Any, Final

from brokers.rabbitmq.operations.operation import Field, FieldKind, InvalidValuesError, Operation, Record, Values
from brokers.rabbitmq.secrets import MaskedSecretError, restore_secrets

# How the management API shows an AMQP argument that is binary. It would be declared again as this text.
_BINARY_MARKER: Final = "Not UTF-8, base64 is: "


def document_of(operation: Operation, record: Record) -> dict[str, Any]:
    """Return the body with which `operation` would create an object exactly as RabbitMQ has returned it."""
    document = {key: deepcopy(record[key]) for key in operation.stored_keys or record if key in record}
    # Some versions return an empty object as [], and a missing default queue type as "undefined".
    if document.get("arguments") == []:
        document["arguments"] = {}
    if document.get("default_queue_type") == "undefined":
        del document["default_queue_type"]
    return document


def patch(operation: Operation, document: Record, values: Values) -> dict[str, Any]:
    """Return a copy of a document with some fields set. None removes a key. Raises InvalidValuesError."""
    patched = deepcopy(dict(document))
    elsewhere = operation.addressed | (operation.headers or {}).keys()
    for field in operation.fields:
        if field.name in elsewhere or field.name not in values:
            continue
        *path, key = (field.key or field.name).split(".")
        place = patched
        for part in path:
            place = place.setdefault(part, {})
        if values[field.name] is None:
            place.pop(key, None)
            continue
        place[key] = _stored_value(field, values[field.name], place.get(key))
        for replaced in field.replaces:
            place.pop(replaced, None)
        if field.older_key:
            place[field.older_key] = place[key]
    return patched


def _stored_value(field: Field, value: Any, old: Any) -> Any:
    if field.kind is FieldKind.URIS:
        uris = value.split()
        value = uris if len(uris) > 1 or isinstance(old, list) else value.strip()
    try:
        return restore_secrets(value, old)
    except MaskedSecretError as error:
        raise InvalidValuesError({field.name: str(error)}) from error


def value_of(field: Field, document: Record) -> Any:
    """Return a field's value in a document, or None."""
    value: Any = document
    for key in (field.key or field.name).split("."):
        value = value.get(key) if isinstance(value, Mapping) else None
    return value


def keys_without_field(operation: Operation, document: Record) -> dict[str, Any]:
    """Return the settings of a shovel or upstream that its form doesn't show."""
    shown = {field.key.removeprefix("value.") for field in operation.fields if field.key.startswith("value.")}
    value = document.get("value")
    return {key: item for key, item in value.items() if key not in shown} if shown and isinstance(value, dict) else {}


def why_not_restorable(kind: str, record: Record) -> str:
    """Return why the management API can't create an object again as it is, or "" if it can."""
    if kind == "queue" and record.get("exclusive"):
        return "An exclusive queue belongs to its connection."
    if kind in {"queue", "exchange"} and record.get("name", "").startswith("amq."):
        return "Only RabbitMQ can create names that start with amq."
    if _BINARY_MARKER in json.dumps(record.get("arguments")):
        return f"The {kind} has a binary argument, which the management API can't declare."
    return ""
