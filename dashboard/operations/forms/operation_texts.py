"""Converts the settings of a RabbitMQ object to and from form values.

When an object is edited, only the fields that the user changed are saved. This avoids overwriting someone else's
concurrent changes, or values that the form can't display.
"""

import json
from collections.abc import Mapping
from typing import Any

from brokers.rabbitmq.operations.documents import build_body_to_recreate_object, get_field_value
from brokers.rabbitmq.operations.operation import Field, FieldKind, InvalidValuesError, Operation, Record
from brokers.rabbitmq.secrets import MASK, hide_secrets
from dashboard.operations.forms.operation import YES, OperationForm


def format_settings_for_form(operation: Operation, record: Record) -> dict[str, str]:
    """Return an object's settings as its form shows them, with secrets masked."""
    document = hide_secrets(build_body_to_recreate_object(operation, record))
    return {
        field.name: _format_field_value(field, get_field_value(field, document))
        for field in operation.fields
        if field not in operation.identifying_fields
    }


def format_default_value(field: Field) -> str:
    """Return a field's default value as text, for prefilling the form that creates an object."""
    return "" if field.is_required or not field.default else _format_field_value(field, field.default)


def parse_entered_values(operation: Operation, posted: Mapping[str, str]) -> dict[str, Any]:
    """Parse and validate the form that creates or deletes an object. Raises InvalidValuesError."""
    filled = [field for field in operation.fields if field.kind is FieldKind.FLAG or posted.get(field.name)]
    return operation.validate_input_with_defaults(OperationForm.parse_submitted_values(filled, posted))


def parse_edited_values(
    operation: Operation, posted: Mapping[str, str], initial: Mapping[str, str], current: Mapping[str, str]
) -> dict[str, Any]:
    """Parse a submitted edit form, and return the values that the user changed.

    The fields that identify the edited object, such as its name, are always included. `initial` holds the values from
    when the form was opened, and `current` holds the values on the broker now.

    Raises InvalidValuesError if a value is invalid, or if someone else has changed the same field in the meantime.
    """
    changed = [
        field
        for field in operation.fields
        if field.name in initial and not is_field_unchanged(field, posted.get(field.name, ""), initial[field.name])
    ]
    conflicts = {
        field.name: f"Someone else changed this to {current[field.name] or 'blank'}. Save again to overwrite it."
        for field in changed
        if current.get(field.name, initial[field.name]) not in {initial[field.name], posted.get(field.name, "")}
    }
    if conflicts:
        raise InvalidValuesError(conflicts)
    return OperationForm.parse_submitted_values([*operation.identifying_fields, *changed], posted)


def is_field_unchanged(field: Field, posted: str, shown: str) -> bool:
    """Return whether a submitted value equals the displayed one, ignoring line breaks, which browsers alter."""
    if field.kind is FieldKind.FLAG:
        return (posted.lower() in YES) == (shown in YES)
    return posted.replace("\r", "").replace("\n", "") == shown.replace("\r", "").replace("\n", "")


def _format_field_value(field: Field, value: Any) -> str:
    if field.kind in {FieldKind.OBJECT, FieldKind.JSON}:
        return json.dumps(value, ensure_ascii=False)
    if value is None or isinstance(value, bool):
        return "1" if value else ""
    if field.secret:
        return MASK if value else ""
    if isinstance(value, list):
        return (" " if field.kind is FieldKind.URIS else ",").join(map(str, value))
    return value if isinstance(value, str) else json.dumps(value)
