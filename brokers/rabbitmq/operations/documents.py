"""Builds and patches the JSON bodies that are used to edit or restore RabbitMQ objects."""

import json
from collections.abc import Container, Mapping
from copy import deepcopy
from typing import Any, Final

from brokers.rabbitmq.operations.operation import Field, FieldKind, InvalidValuesError, Operation, Record, Values
from brokers.rabbitmq.secrets import MaskedSecretError, restore_secrets

# How the management API shows a binary AMQP argument. Declaring the object again would store this text instead.
_BINARY_MARKER: Final = "Not UTF-8, base64 is: "


def build_body_to_recreate_object(operation: Operation, record: Record) -> dict[str, Any]:
    """Convert an object from a management API response to the request body that would recreate it."""
    document = {key: deepcopy(record[key]) for key in operation.stored_keys or record if key in record}
    # Some versions return an empty object as [], and a missing default queue type as "undefined".
    if document.get("arguments") == []:
        document["arguments"] = {}
    if document.get("default_queue_type") == "undefined":
        del document["default_queue_type"]
    return document


def omit_unrequested_tracing(document: Record, requested: Container[str]) -> dict[str, Any]:
    """Each node has its own tracing flag, so sending back the one that was read could change another node's."""
    return {key: value for key, value in document.items() if key != "tracing" or key in requested}


def patch_document(operation: Operation, document: Record, values: Values) -> dict[str, Any]:
    """Return a copy of a request body with the field values, where None removes a field. Raises InvalidValuesError."""
    patched = deepcopy(dict(document))
    elsewhere = operation.path_field_names | (operation.headers or {}).keys()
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
        place[key] = _prepare_value_for_saving(field, values[field.name], place.get(key))
        for replaced in field.replaces:
            place.pop(replaced, None)
        if field.older_key:
            place[field.older_key] = place[key]
    return patched


def _prepare_value_for_saving(field: Field, value: Any, old: Any) -> Any:
    if field.kind is FieldKind.URIS:
        uris = value.split()
        value = uris if len(uris) > 1 or isinstance(old, list) else value.strip()
    try:
        return restore_secrets(value, old)
    except MaskedSecretError as error:
        raise InvalidValuesError({field.name: str(error)}) from error


def get_field_value(field: Field, document: Record) -> Any:
    value: Any = document
    for key in (field.key or field.name).split("."):
        value = value.get(key) if isinstance(value, Mapping) else None
    return value


def get_settings_without_form_fields(operation: Operation, document: Record) -> dict[str, Any]:
    """Return the settings of a shovel or federation upstream that have no field in Warren's edit form."""
    shown = {field.key.removeprefix("value.") for field in operation.fields if field.key.startswith("value.")}
    value = document.get("value")
    return {key: item for key, item in value.items() if key not in shown} if shown and isinstance(value, dict) else {}


def explain_why_not_restorable(kind: str, record: Record) -> str:
    """Return why the management API can't recreate a deleted object, or "" if it can."""
    if kind == "queue" and record.get("exclusive"):
        return "An exclusive queue belongs to its connection."
    if kind in {"queue", "exchange"} and record.get("name", "").startswith("amq."):
        return "Only RabbitMQ can create names that start with amq."
    if _BINARY_MARKER in json.dumps(record.get("arguments")):
        return f"The {kind} has a binary argument, which the management API can't declare."
    return ""
