"""The sections of a definitions file, and the keys that RabbitMQ reads from each record."""

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from brokers.rabbitmq.operations.operation import LONGEST_NAME
from brokers.rabbitmq.own_queues import is_own_queue, is_private_key, is_replay_exchange, is_tap_object
from brokers.rabbitmq.policies.vhost import is_temporary_policy

Record = dict[str, Any]
Identity = tuple[str, ...]

_TYPE_NAMES: Final = {str: "a string", bool: "true or false", int: "a whole number", dict: "an object"}


class InvalidRecordError(ValueError):
    """A record can't be imported. The error message gives the reason."""


@dataclass(frozen=True, slots=True, eq=False, kw_only=True)
class Section:
    """A top-level list in a definitions file, such as `queues`, and the schema of its records.

    - `keys` names the fields that identify a record.
    - `required` maps the other required fields to their types.
    - `defaults` maps optional fields to their default values.
    - `optional` names the optional fields that have no default.
    """

    name: str
    kind: str
    keys: tuple[str, ...]
    required: Mapping[str, type] = field(default_factory=dict)
    defaults: Mapping[str, Any] = field(default_factory=dict)
    optional: frozenset[str] = frozenset()
    # Whether single-vhost files include this section.
    in_vhost: bool = False
    # Whether existing objects can't be changed. RabbitMQ's import silently skips a conflicting definition.
    immutable: bool = False

    @property
    def label(self) -> str:
        """The singular display name, such as `topic permission`."""
        return self.kind.replace("_", " ")

    @property
    def plural_label(self) -> str:
        return self.name.replace("_", " ")

    def get_record_identity(self, record: Record) -> Identity:
        """Return the key that uniquely identifies a normalized record in this section."""
        return tuple(
            record[key] if isinstance(record[key], str) else to_canonical_json(record[key]) for key in self.keys
        )

    def normalize_record(self, record: Mapping[str, Any]) -> Record:
        """Return a record with defaults filled in and unknown keys removed. Raises InvalidRecordError.

        For a missing key, RabbitMQ 4.0 and earlier would either store `undefined` or fail with HTTP 500.
        """
        complete = {key: record[key] for key in self.optional if record.get(key) is not None}
        for key, expected in (dict.fromkeys(self.keys, str) | dict(self.required)).items():
            if key not in self.defaults:
                if record.get(key) is None:
                    raise InvalidRecordError(f"“{key}” is missing.")
                complete[key] = _validate_value(key, record[key], expected)
        for key, default in self.defaults.items():
            value = record.get(key)
            unset = value is None or (value == "undefined" and not isinstance(default, str))
            complete[key] = default if unset else _validate_value(key, value, type(default))
        for key in self.keys:
            if isinstance(complete[key], str) and len(complete[key].encode()) > LONGEST_NAME and self.in_vhost:
                raise InvalidRecordError(f"“{key}” is longer than {LONGEST_NAME} bytes.")
        return complete

    def get_display_name(self, record: Mapping[str, Any]) -> str:
        """Return the name to display for a record, even if the record is invalid."""
        text = {key: value if isinstance(value := record.get(key), str) else "" for key in self.keys}
        if "source" in text:
            key = f" ({text['routing_key']})" if text["routing_key"] else ""
            return f"{text['source'] or '(default)'} → {text['destination']}{key}"
        detail = text.get("exchange") or text.get("component")
        return (text.get("name") or text.get("user") or "(no name)") + (f" ({detail})" if detail else "")


def to_canonical_json(value: Any) -> str:
    """Return JSON that is the same for equal values. `[]` becomes `{}`, because RabbitMQ treats them as equal."""
    return json.dumps(_convert_empty_lists_to_dicts(value), sort_keys=True, ensure_ascii=False)


def _convert_empty_lists_to_dicts(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {key: _convert_empty_lists_to_dicts(item) for key, item in value.items()}
    if isinstance(value, list):
        return [_convert_empty_lists_to_dicts(item) for item in value] or {}
    return value


def _validate_value(key: str, value: Any, expected: type) -> Any:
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
    optional=frozenset({"description", "tags"}),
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


def is_own_object(section: Section, record: Record) -> bool:
    """Return whether Warren creates this object as needed, so that it is neither exported nor imported."""
    name = str(record.get("name"))
    if section is EXCHANGES:
        return is_replay_exchange(name) or is_tap_object(name)
    if section is BINDINGS:
        is_for_replays = is_replay_exchange(str(record.get("source"))) or is_private_key(str(record.get("routing_key")))
        return is_for_replays or is_own_queue(str(record.get("destination")))
    return (section is QUEUES and is_own_queue(name)) or (section is POLICIES and is_temporary_policy(name))
