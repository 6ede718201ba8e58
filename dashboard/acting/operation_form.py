"""The form of an operation, built from its fields. Pure.

An edit form carries the texts that it first showed. Only fields whose text has changed are written, so a value that a
form can't express survives, and so does a colleague's change to another field.
"""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.operations.documents import document_of, value_of
from brokers.rabbitmq.operations.operation import Field, FieldKind, InvalidValuesError, Operation, Record
from brokers.rabbitmq.secrets import MASK, hide_secrets

_YES = frozenset({"1", "true", "on", "yes"})
_DRAWN_AS = {FieldKind.NAME: "text", FieldKind.URIS: "text", FieldKind.JSON: "object"}


@dataclass(frozen=True, slots=True)
class ShownField:
    """A field as the form draws it. A `fixed` one names the object, so it can't be changed here."""

    field: Field
    value: str
    error: str
    options: Sequence[str]
    fixed: bool

    @property
    def says(self) -> str:
        """Its help, which the API has in Markdown."""
        return self.field.says.replace("`", "")

    @property
    def how(self) -> str:
        """How it is drawn: `flag`, `choice`, `object`, `number` or `text`."""
        return "choice" if self.options else _DRAWN_AS.get(self.field.kind, self.field.kind.value)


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
    return operation.read(
        _parse([f for f in operation.fields if f.kind is FieldKind.FLAG or posted.get(f.name)], posted)
    )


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
        field.name: f"Someone has changed this to {current[field.name] or 'nothing'}. Save again to overwrite that."
        for field in changed
        if current.get(field.name, initial[field.name]) not in {initial[field.name], posted.get(field.name, "")}
    }
    if conflicts:
        raise InvalidValuesError(conflicts)
    return _parse([*operation.named, *changed], posted)


def is_same_text(field: Field, posted: str, shown: str) -> bool:
    """Return whether a browser would post `shown` as `posted`. It changes line breaks, or drops them."""
    if field.kind is FieldKind.FLAG:
        return (posted.lower() in _YES) == (shown in _YES)
    return posted.replace("\r", "").replace("\n", "") == shown.replace("\r", "").replace("\n", "")


def fields_shown(
    operation: Operation,
    texts: Mapping[str, str],
    errors: Mapping[str, str],
    choices: Mapping[str, Sequence[str]],
    initial: Mapping[str, str] | None,
) -> list[ShownField]:
    """Return the fields with their texts. `choices` has vhosts and nodes. Only an edit has `initial`."""
    fields = []
    for field in operation.fields:
        value = texts.get(field.name, "")
        options = list(choices.get(field.name, field.choices))
        stored = (initial or {}).get(field.name)
        if options and stored is not None and stored not in options:
            options.insert(0, stored)
        fixed = (operation.deletes or initial is not None) and field in operation.named and bool(value)
        fields.append(ShownField(field, value, errors.get(field.name, ""), () if fixed else options, fixed))
    return fields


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


def _parse(fields: Sequence[Field], posted: Mapping[str, str]) -> dict[str, Any]:
    values, errors = {}, {}
    for field in fields:
        try:
            values[field.name] = _value(field, posted.get(field.name, "").replace("\r\n", "\n"))
        except ValueError as error:
            errors[field.name] = str(error)
    if errors:
        raise InvalidValuesError(errors)
    return values


def _value(field: Field, text: str) -> Any:
    """Return a field's value, or None for an empty one, which then gets its default. Raises ValueError."""
    match field.kind:
        case FieldKind.FLAG:
            return text.lower() in _YES
        case FieldKind.NUMBER if text.strip():
            try:
                return int(text.replace(",", ""))
            except ValueError:
                raise ValueError("Enter a whole number.") from None
        case FieldKind.OBJECT | FieldKind.JSON if text.strip():
            try:
                return json.loads(text)
            except (ValueError, RecursionError):
                raise ValueError('Enter a JSON object, such as {"x-max-length": 1000}.') from None
        case FieldKind.NUMBER | FieldKind.OBJECT | FieldKind.JSON:
            return None
    return text or None
