"""The sections of a definitions file, and the keys that RabbitMQ reads from each record. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from brokers.rabbitmq.operations.operation import LONGEST_NAME

Record = dict[str, Any]
Identity = tuple[str, ...]

_TYPE_NAMES: Final = {str: "a string", bool: "true or false", int: "a whole number", dict: "an object"}


class InvalidRecordError(ValueError):
    """A record that can't be imported. The message says why."""


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class Section:
    """One list in a definitions file.

    `keys` identify a record. `required` has the type of each other key that a record needs, `defaults` the value of
    each key that it may omit, and `optional` the keys that RabbitMQ reads and that have no default.
    """

    name: str
    kind: str
    keys: tuple[str, ...]
    required: Mapping[str, type] = field(default_factory=dict)
    defaults: Mapping[str, Any] = field(default_factory=dict)
    optional: frozenset[str] = frozenset()
    # A single-vhost file has this section too.
    in_vhost: bool = False
    # RabbitMQ can't change an existing object, and its import skips a different definition without an error.
    immutable: bool = False

    @property
    def label(self) -> str:
        """The name of one object, such as `topic permission`."""
        return self.kind.replace("_", " ")

    @property
    def plural(self) -> str:
        """The name of several objects."""
        return self.name.replace("_", " ")

    def identity(self, record: Record) -> Identity:
        """Return what distinguishes a complete record from the others in its section."""
        return tuple(record[key] if isinstance(record[key], str) else canonical(record[key]) for key in self.keys)

    def complete(self, record: Mapping[str, Any]) -> Record:
        """Return the keys that RabbitMQ reads, with defaults. Raises InvalidRecordError.

        Up to 4.0 RabbitMQ has no defaults for some keys: it stores `undefined`, or fails with HTTP 500.
        """
        complete = {key: record[key] for key in self.optional if record.get(key) is not None}
        for key, expected in (dict.fromkeys(self.keys, str) | dict(self.required)).items():
            if key not in self.defaults:
                if record.get(key) is None:
                    raise InvalidRecordError(f"“{key}” is missing.")
                complete[key] = _checked(key, record[key], expected)
        for key, default in self.defaults.items():
            value = record.get(key)
            unset = value is None or (value == "undefined" and not isinstance(default, str))
            complete[key] = default if unset else _checked(key, value, type(default))
        for key in self.keys:
            if isinstance(complete[key], str) and len(complete[key].encode()) > LONGEST_NAME and self.in_vhost:
                raise InvalidRecordError(f"“{key}” is longer than {LONGEST_NAME} bytes.")
        return complete

    def describe(self, record: Mapping[str, Any]) -> str:
        """Return the name that users know an object by, also for an invalid record."""
        text = {key: value if isinstance(value := record.get(key), str) else "" for key in self.keys}
        if "source" in text:
            key = f" ({text['routing_key']})" if text["routing_key"] else ""
            return f"{text['source'] or '(default)'} → {text['destination']}{key}"
        detail = text.get("exchange") or text.get("component")
        return (text.get("name") or text.get("user") or "(no name)") + (f" ({detail})" if detail else "")


def canonical(value: Any) -> str:
    """Return JSON text that is equal for equal values. Erlang can't tell an empty list from an empty object."""
    return json.dumps(_without_empty_lists(value), sort_keys=True, ensure_ascii=False)


def _without_empty_lists(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {key: _without_empty_lists(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_without_empty_lists(item) for item in value] or {}
    return value


def _checked(key: str, value: Any, expected: type) -> Any:
    if expected is dict and value == []:
        return {}
    if expected is bool and value in ("true", "false"):
        return value == "true"
    if expected is not object and type(value) is not expected:
        raise InvalidRecordError(f"“{key}” must be {_TYPE_NAMES[expected]}.")
    return value


USERS: Final = Section(
    name="users",
    kind="user",
    keys=("name",),
    defaults={"limits": {}},
    optional=frozenset({"tags", "administrator", "password", "password_hash", "hashing_algorithm", "permissions"}),
)
VHOSTS: Final = Section(
    name="vhosts",
    kind="vhost",
    keys=("name",),
    defaults={"metadata": {}},
    optional=frozenset({"description", "tags", "tracing"}),
)
PERMISSIONS: Final = Section(
    name="permissions",
    kind="permission",
    keys=("vhost", "user"),
    required={"configure": str, "write": str, "read": str},
)
EXCHANGES: Final = Section(
    name="exchanges",
    kind="exchange",
    keys=("vhost", "name"),
    required={"type": str},
    defaults={"durable": True, "auto_delete": False, "internal": False, "arguments": {}},
    in_vhost=True,
    immutable=True,
)
TOPIC_PERMISSIONS: Final = Section(
    name="topic_permissions",
    kind="topic_permission",
    keys=("vhost", "user", "exchange"),
    required={"write": str, "read": str},
)
GLOBAL_PARAMETERS: Final = Section(
    name="global_parameters", kind="global_parameter", keys=("name",), required={"value": object}
)
POLICIES: Final = Section(
    name="policies",
    kind="policy",
    keys=("vhost", "name"),
    required={"pattern": str, "definition": dict},
    defaults={"apply-to": "all", "priority": 0},
    in_vhost=True,
)
QUEUES: Final = Section(
    name="queues",
    kind="queue",
    keys=("vhost", "name"),
    defaults={"durable": True, "auto_delete": False, "arguments": {}},
    in_vhost=True,
    immutable=True,
)
BINDINGS: Final = Section(
    name="bindings",
    kind="binding",
    keys=("vhost", "source", "destination_type", "destination", "routing_key", "arguments"),
    defaults={"destination_type": "queue", "routing_key": "", "arguments": {}},
    in_vhost=True,
)
PARAMETERS: Final = Section(
    name="parameters",
    kind="parameter",
    keys=("vhost", "component", "name"),
    required={"value": object},
    in_vhost=True,
)
# The order of RabbitMQ's import, except that parameters come last: a shovel declares a missing queue with default
# settings, which would then conflict with the queue in the file.
SECTIONS: Final = {
    section.name: section
    for section in (
        USERS,
        VHOSTS,
        PERMISSIONS,
        EXCHANGES,
        TOPIC_PERMISSIONS,
        GLOBAL_PARAMETERS,
        POLICIES,
        QUEUES,
        BINDINGS,
        PARAMETERS,
    )
}
