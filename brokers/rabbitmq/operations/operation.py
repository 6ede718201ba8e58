"""Classes that describe management API operations, such as declaring a queue, and their inputs."""

import json
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from string import Formatter
from typing import Any, Final
from urllib.parse import quote

from brokers.rabbitmq.versions import parse_version_numbers

# An operation's values by field name, and the broker's JSON for one object.
Values = Mapping[str, Any]
Record = Mapping[str, Any]
# Reads a management API path. Returns None if it is not found.
Read = Callable[..., Any]
# The maximum length of a name in bytes.
LONGEST_NAME: Final = 255
OLDEST_VERSION: Final = (3, 10)
_MAX_DEPTH: Final = 50


class RequiredPermission(StrEnum):
    """The Warren permission that a user needs in order to run an operation.

    The user normally needs the permission only in the vhost that the operation targets. `MANAGE_BROKER` must be granted
    for the whole broker, because the operations that require it can affect other vhosts.
    """

    MANAGE = "manage"
    MANAGE_BROKER = "manage broker"
    PURGE = "purge"
    CLOSE = "close"


class FieldKind(StrEnum):
    """The type of an input field.

    `NAME` is a string of at most 255 bytes, and `URIS` is a string of space-separated URIs.
    """

    NAME = "name"
    TEXT = "text"
    NUMBER = "number"
    FLAG = "flag"
    OBJECT = "object"
    JSON = "json"
    URIS = "uris"


# The default of a field that has none.
REQUIRED: Final = object()


@dataclass(frozen=True, slots=True, kw_only=True)
class Field:
    """An input field of a management API operation.

    - `key` is the field's dotted path in the request body. It defaults to `name`.
    - `older_key` is an alternative key that RabbitMQ 3.10 expects.
    - `replaces` lists conflicting keys, which are removed from the body when this field is set.
    - `identifies` marks a field that helps to identify the object but is not in the URL.
    - `secret` marks a field whose value must never be displayed.
    - `unit` is the unit of a number, such as `ms`.
    - `settings_prefix` marks an object of queue settings, whose keys are policy keys with this prefix.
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
    unit: str = ""
    settings_prefix: str | None = None

    @property
    def is_required(self) -> bool:
        return self.default is REQUIRED

    def validate(self, value: Any) -> Any:
        """Validate and return a value. Raises ValueError with a message for the user."""
        if self.choices and value not in self.choices:
            raise ValueError(f"Choose one of: {', '.join(filter(None, self.choices))}.")
        expected, detail = _KINDS[self.kind]
        if not isinstance(value, expected) or (expected is int and isinstance(value, bool)):
            raise ValueError(detail)
        _validate_json_value(value)
        if self.kind is FieldKind.NAME and len(str(value).encode("utf-8", "replace")) > LONGEST_NAME:
            raise ValueError(f"Enter at most {LONGEST_NAME} bytes.")
        return value


def _validate_json_value(value: Any) -> None:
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
    """Some field values are invalid. `errors` maps each invalid field to an error message."""

    def __init__(self, errors: Mapping[str, str]) -> None:
        super().__init__(" ".join(errors.values()))
        self.errors = dict(errors)


@dataclass(frozen=True, slots=True, kw_only=True)
class Operation:
    """The definition of a management API operation, such as deleting a queue.

    - `call` is the HTTP method and path, with field names in braces as placeholders.
    - `headers` maps fields to HTTP headers. Fields that aren't in the path or a header are sent in the body.
    - `done` is the message shown on success.
    - `undo` names the operation that reverses this one.
    - `destroys` tells the user what is lost even if the operation is undone.
    - `lasting` tells the user why the operation can't be undone.
    - `find` is a function that fetches the object, for paths that don't support GET.
    - `stored_keys` lists the keys in the object's JSON that are settings rather than statistics or state.
    """

    name: str
    title: str
    says: str
    call: str
    fields: tuple[Field, ...]
    done: str
    right: RequiredPermission = RequiredPermission.MANAGE
    destroys: str = ""
    undo: str = ""
    find: Callable[[Read, Values], Record | None] | None = None
    stored_keys: tuple[str, ...] = ()
    # If an API call omits an optional field, keep the stored value instead of applying the default.
    keeps_omitted: bool = False
    # RabbitMQ responds only when it has finished, which can take minutes.
    slow: bool = False
    headers: Mapping[str, str] | None = None
    lasting: str = ""
    # The operation deletes a queue's messages, so users must type the name to confirm, even if the queue is empty.
    loses_messages: bool = False
    # The required plugin, and the first RabbitMQ release that supports the operation.
    plugin: str = ""
    since: tuple[int, int] = OLDEST_VERSION

    @property
    def button_label(self) -> str:
        return self.title.partition(" ")[0]

    @property
    def method(self) -> str:
        return self.call.partition(" ")[0]

    @property
    def path_template(self) -> tuple[str, ...]:
        """The path segments after `/api/`, with field names in braces."""
        return tuple(self.call.partition(" ")[2].split("/"))

    @property
    def path_field_names(self) -> frozenset[str]:
        return frozenset(name for part in self.path_template for _, name, _, _ in Formatter().parse(part) if name)

    @property
    def kind(self) -> str:
        """The kind of object that the operation affects, such as `queue`."""
        return self.name.partition(".")[0]

    @property
    def object_kind_plural(self) -> str:
        """The plural of the object kind, such as `federation links`."""
        return f"{self.kind.replace('_', ' ')}s"

    @property
    def is_delete(self) -> bool:
        """Whether this is a DELETE request, which requires confirmation in the UI."""
        return self.method == "DELETE"

    @property
    def identifying_fields(self) -> tuple[Field, ...]:
        """The fields that identify the object being changed, such as vhost and name."""
        return tuple(f for f in self.fields if f.name in self.path_field_names or f.name == "vhost" or f.identifies)

    @property
    def is_edit(self) -> bool:
        """Whether this is a PUT request that creates an object or replaces all of its settings."""
        return self.method == "PUT" and bool(self.undo)

    def is_supported_by(self, version: str) -> bool:
        """Return whether a RabbitMQ version supports this operation. Return True if the version is unknown."""
        return self.since <= (parse_version_numbers(version) or self.since)

    def validate_input_with_defaults(self, entered: Values) -> dict[str, Any]:
        """Validate the entered values, and use defaults for omitted fields. Raises InvalidValuesError."""
        values = self.validate_partial_input(entered, required=[field for field in self.fields if field.is_required])
        for field in self.fields:
            if values.get(field.name) is None:
                values[field.name] = _expand_vhost_placeholder(field, field.default, values)
        return values

    def validate_partial_input(self, entered: Values, required: Sequence[Field] | None = None) -> dict[str, Any]:
        """Validate the entered values without filling in omitted settings. Raises InvalidValuesError.

        `required` lists the fields that may not be omitted. By default, these are the identifying fields.
        """
        values, errors = {}, dict.fromkeys(entered.keys() - {f.name for f in self.fields}, "There is no such field.")
        must_have = self.identifying_fields if required is None else required
        for field in self.fields:
            value = entered.get(field.name)
            is_missing = value is None or (value == "" and field.name in self.path_field_names)
            if is_missing and field.is_required and (field in must_have or field.name in entered):
                errors[field.name] = "This field is required."
            elif field.name in entered:
                try:
                    values[field.name] = field.default if value is None else field.validate(value)
                except ValueError as error:
                    errors[field.name] = str(error)
        if errors:
            raise InvalidValuesError(errors)
        return {
            field.name: _expand_vhost_placeholder(field, values.get(field.name, field.default), values)
            for field in self.fields
            if field.name in values or field in self.identifying_fields
        }

    def build_path_segments(self, values: Values) -> list[str]:
        return [part.format_map(values) for part in self.path_template]


def _expand_vhost_placeholder(field: Field, value: Any, values: Values) -> Any:
    """Replace `{vhost}` in a default value, such as `amqp:///{vhost}`. Other values are returned unchanged."""
    if isinstance(value, str) and value == field.default and "{vhost}" in value:
        return value.replace("{vhost}", quote(values["vhost"], safe=""))
    return value


@dataclass(frozen=True, slots=True)
class Step:
    """A request to run the named operation with the given field values.

    The request body is normally built from `values`, and omitted settings keep their current values. If `body` is
    given, it is sent as is, and `values` is only used to identify the object.
    """

    operation: str
    values: dict[str, Any]
    body: dict[str, Any] | None = None


def describe_changed_object(values: Values) -> str:
    if values.get("source"):
        return f"{values['source']} → {values.get('destination')}"
    return str(values.get("name") or values.get("user") or values.get("vhost") or values.get("node") or "")
