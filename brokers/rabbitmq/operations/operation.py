"""What an operation is: its call, its fields, the right that it takes, what it destroys, and what undoes it."""

from __future__ import annotations

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from string import Formatter
from typing import Any, Final
from urllib.parse import quote

from brokers.rabbitmq.policy import version_numbers

# Values of an operation by the names of its fields, and what the broker tells of one thing.
Values = Mapping[str, Any]
Record = Mapping[str, Any]
# Reads an address of the management API; None where there is nothing.
Read = Callable[..., Any]
# A name has at most 255 bytes.
LONGEST_NAME: Final = 255
OLDEST_VERSION: Final = (3, 10)
_MAX_DEPTH: Final = 50


class Right(StrEnum):
    """What a person needs on the vhost, or on the broker where the operation names no vhost.

    `MANAGE_BROKER` is needed on the broker in any case: the operation reaches beyond the vhost that it names.
    """

    MANAGE = "manage"
    MANAGE_BROKER = "manage broker"
    PURGE = "purge"
    CLOSE = "close"


class FieldKind(StrEnum):
    """What a field holds. `NAME` has at most 255 bytes, and `URIS` is one URI or several separated by spaces."""

    NAME = "name"
    TEXT = "text"
    NUMBER = "number"
    FLAG = "flag"
    OBJECT = "object"
    JSON = "json"
    URIS = "uris"


class _Required:
    """The default of a field without one."""


REQUIRED: Final = _Required()


@dataclass(frozen=True, slots=True, kw_only=True)
class Field:
    """One field. `key` is its name in the call's body where that differs; a dot leads into an object.

    `older_key` is its name on 3.10. `replaces` lists the keys beside it that RabbitMQ rejects together with it.
    A field that `identifies` the object is part of its name, although it is not in the URL. A `secret` is never shown.
    """

    name: str
    label: str
    says: str = ""
    kind: FieldKind = FieldKind.NAME
    default: Any = REQUIRED
    choices: tuple[str, ...] = ()
    key: str = ""
    older_key: str = ""
    replaces: tuple[str, ...] = ()
    identifies: bool = False
    secret: bool = False

    @property
    def required(self) -> bool:
        """It has no default."""
        return self.default is REQUIRED

    def read(self, value: Any) -> Any:
        """Return a value as the call takes it. Raises ValueError with a sentence."""
        if self.choices and value not in self.choices:
            raise ValueError(f"Choose one of: {', '.join(filter(None, self.choices))}.")
        expected, sentence = _KINDS[self.kind]
        if not isinstance(value, expected) or (expected is int and isinstance(value, bool)):
            raise ValueError(sentence)
        _check_json(value)
        if self.kind is FieldKind.NAME and len(str(value).encode("utf-8", "replace")) > LONGEST_NAME:
            raise ValueError(f"Enter at most {LONGEST_NAME} bytes.")
        return value


def _check_json(value: Any) -> None:
    """Raise ValueError for a value that can't be sent as JSON."""
    level = [value]
    for _ in range(_MAX_DEPTH):
        nested = (item.values() if isinstance(item, dict) else item for item in level if isinstance(item, dict | list))
        level = [child for children in nested for child in children]
    if level:
        raise ValueError(f"The JSON is nested more than {_MAX_DEPTH} levels deep.")
    try:
        json.dumps(value, ensure_ascii=False, allow_nan=False).encode()
    except ValueError:
        raise ValueError("The value contains an invalid character or number.") from None


_KINDS: dict[FieldKind, tuple[type, str]] = {
    FieldKind.JSON: (object, "Enter JSON."),
    FieldKind.URIS: (str, "Enter a URI."),
    FieldKind.NAME: (str, "Enter text."),
    FieldKind.TEXT: (str, "Enter text."),
    FieldKind.NUMBER: (int, "Enter a whole number."),
    FieldKind.FLAG: (bool, "Enter true or false."),
    FieldKind.OBJECT: (dict, "Enter a JSON object."),
}


class InvalidValuesError(Exception):
    """Some values can't be used: `errors` has a sentence for each field."""

    def __init__(self, errors: Mapping[str, str]) -> None:
        super().__init__(" ".join(errors.values()))
        self.errors = dict(errors)


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """One operation.

    `call` is its method and address. Fields in braces stand in the address, those of `headers` in a header, the others
    in the body. `done` says what was done. `undo` names the operation that undoes it, `destroys` says what that doesn't
    bring back, `lasting` why it can't be undone at all. The state before it is read from the same address, or by
    `find`. `stored_keys` are the keys of that JSON that hold settings, if it also has statistics or state.
    """

    name: str
    title: str
    says: str
    call: str
    fields: tuple[Field, ...]
    done: str
    right: Right = Right.MANAGE
    destroys: str = ""
    undo: str = ""
    find: Callable[[Read, Values], Record | None] | None = None
    stored_keys: tuple[str, ...] = ()
    # An API call that leaves out an optional field keeps its stored value, instead of setting the default.
    keeps_omitted: bool = False
    # RabbitMQ responds only when it has finished, which can take minutes.
    slow: bool = False
    headers: Mapping[str, str] | None = None
    lasting: str = ""
    # It deletes a queue's messages, so users type the name even if the queue is empty.
    loses_messages: bool = False
    # The plugin that it needs, and the first release that has it.
    plugin: str = ""
    since: tuple[int, int] = OLDEST_VERSION

    @property
    def verb(self) -> str:
        """What its button says: `Delete`."""
        return self.title.partition(" ")[0]

    @property
    def method(self) -> str:
        """The HTTP method."""
        return self.call.partition(" ")[0]

    @property
    def address(self) -> tuple[str, ...]:
        """The segments of the address after `/api/`, with names of fields in braces."""
        return tuple(self.call.partition(" ")[2].split("/"))

    @property
    def addressed(self) -> frozenset[str]:
        """The fields that stand in the address."""
        return frozenset(name for part in self.address for _, name, _, _ in Formatter().parse(part) if name)

    @property
    def kind(self) -> str:
        """What it is about: `queue`."""
        return self.name.partition(".")[0]

    @property
    def things(self) -> str:
        """What it is about, several of them: `federation links`."""
        return f"{self.kind.replace('_', ' ')}s"

    @property
    def deletes(self) -> bool:
        """It takes something away: pages ask before."""
        return self.method == "DELETE"

    @property
    def named(self) -> tuple[Field, ...]:
        """The fields that name what it is about."""
        return tuple(f for f in self.fields if f.name in self.addressed or f.name == "vhost" or f.identifies)

    @property
    def edits(self) -> bool:
        """It writes an object's JSON, and replaces that of an existing object."""
        return self.method == "PUT" and bool(self.undo)

    def is_in(self, version: str) -> bool:
        """Tell whether a version of RabbitMQ has it. An unknown one may."""
        return self.since <= (version_numbers(version) or self.since)

    def read(self, entered: Values) -> dict[str, Any]:
        """Return the values of all fields, with defaults. Raises InvalidValuesError."""
        values = self.read_given(entered, required=[field for field in self.fields if field.required])
        for field in self.fields:
            if values.get(field.name) is None:
                values[field.name] = _expand(field, field.default, values)
        return values

    def read_given(self, entered: Values, required: Sequence[Field] | None = None) -> dict[str, Any]:
        """Return the values that were entered, without defaults. Raises InvalidValuesError.

        Only the fields that name the object must be there, unless `required` names others.
        """
        values, errors = {}, dict.fromkeys(entered.keys() - {f.name for f in self.fields}, "There is no such field.")
        must_have = self.named if required is None else required
        for field in self.fields:
            value = entered.get(field.name)
            is_missing = value is None or (value == "" and field.name in self.addressed)
            if is_missing and field.required and (field in must_have or field.name in entered):
                errors[field.name] = "This field is required."
            elif field.name in entered:
                try:
                    values[field.name] = field.default if value is None else field.read(value)
                except ValueError as error:
                    errors[field.name] = str(error)
        if errors:
            raise InvalidValuesError(errors)
        return {
            field.name: _expand(field, values.get(field.name, field.default), values)
            for field in self.fields
            if field.name in values or field in self.named
        }

    def segments(self, values: Values) -> list[str]:
        """Return the address for some values."""
        return [part.format_map(values) for part in self.address]


def _expand(field: Field, value: Any, values: Values) -> Any:
    """Put the vhost into a default URI that has a placeholder for it."""
    if isinstance(value, str) and value == field.default and "{vhost}" in value:
        return value.replace("{vhost}", quote(values["vhost"], safe=""))
    return value


@dataclass(frozen=True, slots=True)
class Step:
    """An operation with its values. If the object exists, keys that the values don't set are kept.

    With a `body`, that JSON is sent as it is, and the values only name the object.
    """

    operation: str
    values: dict[str, Any]
    body: dict[str, Any] | None = None


def subject_of(values: Values) -> str:
    """Return what some values are about, as people call it."""
    if values.get("source"):
        return f"{values['source']} → {values.get('destination')}"
    return str(values.get("name") or values.get("user") or values.get("vhost") or values.get("node") or "")
