"""The form of an operation, made from its fields. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from brokers.rabbitmq.operations.operation import Field, FieldKind, InvalidValuesError, Operation

_YES = frozenset({"1", "true", "on", "yes"})


@dataclass(frozen=True, slots=True)
class ShownField:
    """A field as the form draws it. `fixed`: the address names it, so it can't be changed here."""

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
        return "choice" if self.options else "text" if self.field.kind is FieldKind.NAME else self.field.kind.value


def entered_values(operation: Operation, posted: Mapping[str, str]) -> dict[str, Any]:
    """Return what was entered as the operation takes it. Raises InvalidValuesError."""
    values: dict[str, Any] = {}
    errors = {}
    for field in operation.fields:
        text = posted.get(field.name, "").replace("\r\n", "\n")
        try:
            value = _value(field, text)
        except ValueError as error:
            errors[field.name] = str(error)
            continue
        if value is not None:
            values[field.name] = value
    if errors:
        raise InvalidValuesError(errors)
    return operation.read(values)


def _value(field: Field, text: str) -> Any:
    """Return a field's value, None where it was left empty. Raises ValueError."""
    match field.kind:
        case FieldKind.FLAG:
            return text.lower() in _YES
        case FieldKind.NUMBER if text.strip():
            try:
                return int(text.replace(",", ""))
            except ValueError:
                raise ValueError("Enter a whole number.") from None
        case FieldKind.OBJECT if text.strip():
            try:
                return json.loads(text)
            except ValueError:
                raise ValueError('Enter a JSON object, such as {"x-max-length": 1000}.') from None
        case FieldKind.NUMBER | FieldKind.OBJECT:
            return None
    return text or None


def fields_shown(
    operation: Operation,
    entered: Mapping[str, str],
    errors: Mapping[str, str],
    choices: Mapping[str, Sequence[str]],
    *,
    posted: bool,
) -> list[ShownField]:
    """Return the fields with what was entered, or what the address names. `choices`: vhosts and nodes, by field."""
    fields = []
    for field in operation.fields:
        usual = "" if field.required or field.default is None else field.default
        if isinstance(usual, bool):
            usual = "1" if usual else ""
        elif not isinstance(usual, str):
            usual = json.dumps(usual) if usual else ""
        value = entered.get(field.name, "" if posted else usual)
        options = choices.get(field.name, field.choices)
        fixed = operation.deletes and field in operation.named and bool(entered.get(field.name))
        fields.append(ShownField(field, value, errors.get(field.name, ""), () if fixed else options, fixed))
    return fields
