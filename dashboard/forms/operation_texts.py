"""Converting between an object's settings and the texts in an operation's form.

An edit form carries the texts that it first showed. Only fields whose text has changed are written, so a value that a
form can't express survives, and so does a colleague's change to another field.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any

from brokers.rabbitmq.operations.documents import document_of, value_of
from brokers.rabbitmq.operations.operation import Field, FieldKind, InvalidValuesError, Operation, Record
from brokers.rabbitmq.secrets import MASK, hide_secrets
from dashboard.forms.operation import YES, OperationForm


def texts_of(operation: Operation, record: Record) -> dict[str, str]:
    """Return an object's settings as its form shows them, with secrets masked."""
    document = hide_secrets(document_of(operation, record))
    return {
        field.name: _text(field, value_of(field, document))
        for field in operation.fields
        if field not in operation.named
    }


def default_text(field: Field) -> str:
    """Return what the form for a new object has in a field."""
    return "" if field.required or not field.default else _text(field, field.default)


def entered_values(operation: Operation, posted: Mapping[str, str]) -> dict[str, Any]:
    """Return the values of a form that creates or deletes an object. Raises InvalidValuesError."""
    filled = [field for field in operation.fields if field.kind is FieldKind.FLAG or posted.get(field.name)]
    return operation.read(OperationForm.parse(filled, posted))


def edited_values(
    operation: Operation, posted: Mapping[str, str], initial: Mapping[str, str], current: Mapping[str, str]
) -> dict[str, Any]:
    """Return the values that name the object, and those that the user has changed. Raises InvalidValuesError.

    `initial` has the texts that the form first showed, and `current` those of the object now.
    """
    changed = [
        field
        for field in operation.fields
        if field.name in initial and not is_same_text(field, posted.get(field.name, ""), initial[field.name])
    ]
    conflicts = {
        field.name: f"Someone else changed this to {current[field.name] or 'blank'}. Save again to overwrite it."
        for field in changed
        if current.get(field.name, initial[field.name]) not in {initial[field.name], posted.get(field.name, "")}
    }
    if conflicts:
        raise InvalidValuesError(conflicts)
    return OperationForm.parse([*operation.named, *changed], posted)


def is_same_text(field: Field, posted: str, shown: str) -> bool:
    """Return whether a browser would post `shown` as `posted`. It changes line breaks, or drops them."""
    if field.kind is FieldKind.FLAG:
        return (posted.lower() in YES) == (shown in YES)
    return posted.replace("\r", "").replace("\n", "") == shown.replace("\r", "").replace("\n", "")


def _text(field: Field, value: Any) -> str:
    if field.kind in {FieldKind.OBJECT, FieldKind.JSON}:
        return json.dumps(value, ensure_ascii=False)
    if value is None or isinstance(value, bool):
        return "1" if value else ""
    if field.secret:
        return MASK if value else ""
    if isinstance(value, list):
        return (" " if field.kind is FieldKind.URIS else ",").join(map(str, value))
    return value if isinstance(value, str) else json.dumps(value)
