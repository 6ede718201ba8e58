"""Converts the records in a definitions file to flat settings that can be compared and displayed."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from brokers.core.text.secret_names import is_secret_name
from brokers.rabbitmq.definitions.sections import (
    BINDINGS,
    EXCHANGES,
    QUEUES,
    USERS,
    VHOSTS,
    Record,
    Section,
    to_canonical_json,
)
from brokers.rabbitmq.definitions.users import has_password, has_same_password, parse_tags
from brokers.rabbitmq.errors import truncate_as_single_line
from brokers.rabbitmq.operations.arguments import describe_invalid_type
from brokers.rabbitmq.secrets import MASK, hide_secrets

QUEUE_TYPE: Final = "x-queue-type"
_TYPE_MODULES: Final = {f"rabbit_{name}_queue": name for name in ("classic", "quorum", "stream")}
_MAX_VALUE_LENGTH: Final = 500


@dataclass(frozen=True, slots=True)
class Change:
    """A setting's old and new values, formatted for display with secrets masked.

    `old` is empty if the setting belongs to a newly created object.
    """

    setting: str
    old: str
    new: str


def normalize_queue_type(value: Any) -> str | None:
    """Return the short name of a queue type, such as `quorum`, or None if no type is set."""
    return _TYPE_MODULES.get(value, value) if isinstance(value, str) and value not in {"", "undefined"} else None


def get_vhost_tags(record: Record) -> list[str]:
    """Return the tags in a vhost's record, without sorting them."""
    return parse_tags(record.get("tags", record["metadata"].get("tags") or []))


def get_vhost_settings(record: Record) -> dict[str, Any]:
    """The description and tags are included even if they are empty, because an import always overwrites them."""
    metadata = record["metadata"]
    optional = {
        "default_queue_type": normalize_queue_type(metadata.get("default_queue_type")),
        "protected_from_deletion": metadata.get("protected_from_deletion"),
    }
    description = record.get("description", metadata.get("description"))
    return {
        "description": "" if description in (None, "undefined") else description,
        "tags": sorted(set(get_vhost_tags(record))),
        **{key: value for key, value in optional.items() if value is not None},
    }


def flatten_settings(section: Section, record: Record) -> dict[str, Any]:
    """Return an object's settings as a flat dict, without passwords and identifying fields such as the name."""
    if section is USERS:
        return {"tags": sorted(set(record["tags"])), **record["limits"]}
    if section is VHOSTS:
        return {"protected_from_deletion": False, **get_vhost_settings(record)}
    if section is BINDINGS:
        return dict(record["arguments"])
    settings = {key: value for key, value in record.items() if key not in section.keys}
    if isinstance(value := record.get("value"), dict) or value == []:
        settings = dict(value)
        if record.get("component") == "operator_policy":
            settings = {"apply-to": "all", "priority": 0, **settings}
    for key in ("arguments", "definition"):
        if isinstance(settings.get(key), dict):
            inner = settings.pop(key)
            taken = {*settings, *section.defaults}
            settings |= {f"{key}.{name}" if name in taken else name: value for name, value in inner.items()}
    if section is QUEUES:
        settings[QUEUE_TYPE] = normalize_queue_type(settings.get(QUEUE_TYPE)) or "classic"
    return settings


def describe_invalid_argument(section: Section, record: Record) -> str:
    """Return an error message if a normalized record has a known argument or policy key of the wrong type."""
    if section in (QUEUES, EXCHANGES):
        arguments = record["arguments"]
        if section is EXCHANGES:
            return describe_invalid_type({key: arguments[key] for key in arguments.keys() & {"alternate-exchange"}})
        return describe_invalid_type(arguments, "x-")
    policy = record["value"] if record.get("component") == "operator_policy" else record
    definition = policy.get("definition") if isinstance(policy, dict) else None
    return describe_invalid_type(definition) if isinstance(definition, dict) else ""


def diff_records(section: Section, old: Record, new: Record) -> tuple[Change, ...]:
    """Return the differences between two records of the same object."""
    if json.dumps(old, sort_keys=True) == json.dumps(new, sort_keys=True):  # unlike ==, this distinguishes 1 from true
        return ()
    before, after = flatten_settings(section, old), flatten_settings(section, new)
    changes = []
    for key in sorted(before.keys() | after.keys()):
        if key not in before or key not in after or to_canonical_json(before[key]) != to_canonical_json(after[key]):
            shown = _format_setting(key, before), _format_setting(key, after)
            changes.append(Change(key, shown[0], shown[1] + (" (hidden part differs)" * (shown[0] == shown[1]))))
    if section is USERS and not has_same_password(old, new):
        had, has = has_password(old), has_password(new)
        changes.append(Change("password", "set" if had else "none", ("changed" if had else "set") if has else "none"))
    return tuple(changes)


def list_non_default_settings(section: Section, record: Record) -> tuple[Change, ...]:
    settings = flatten_settings(section, record)
    defaults = {**section.defaults, QUEUE_TYPE: "classic", "protected_from_deletion": False}
    if section in (USERS, VHOSTS):
        defaults |= {"tags": [], "description": ""}
    shown = [
        Change(key, "", _format_setting(key, settings))
        for key in sorted(settings)
        if settings[key] != defaults.get(key)
    ]
    if section is USERS:
        shown.append(Change("password", "", "set" if has_password(record) else "none"))
    return tuple(shown)


def _format_setting(key: str, settings: Mapping[str, Any]) -> str:
    if key not in settings:
        return "none"
    value = _mask_secret_values({key: hide_secrets(settings[key])})[key]
    if not isinstance(value, str) or not _can_display_without_quotes(value):
        value = json.dumps(value, ensure_ascii=False)
    return truncate_as_single_line(value, _MAX_VALUE_LENGTH)


def _can_display_without_quotes(value: str) -> bool:
    """For example, the string "100" needs quotes because it would look like a number."""
    return value == value.strip() and re.fullmatch(r"|true|false|null|none|[-\d.]+", value) is None


def _mask_secret_values(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {key: MASK if is_secret_name(key) else _mask_secret_values(item) for key, item in value.items()}
    return [_mask_secret_values(item) for item in value] if isinstance(value, list) else value
