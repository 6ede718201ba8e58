"""What a record means to the broker, as flat settings that can be compared and shown. Pure."""

from __future__ import annotations

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from brokers.rabbitmq.definitions.sections import (
    BINDINGS,
    QUEUES,
    USERS,
    VHOSTS,
    Record,
    Section,
    canonical,
)
from brokers.rabbitmq.definitions.users import has_password, parse_tags, same_password
from brokers.rabbitmq.errors import clipped
from brokers.rabbitmq.secrets import MASK, hide_secrets

QUEUE_TYPE: Final = "x-queue-type"
_TYPE_MODULES: Final = {f"rabbit_{name}_queue": name for name in ("classic", "quorum", "stream")}
_SECRET_KEY: Final = re.compile(r"passw|secret|token|credential|private", re.IGNORECASE)
_MAX_VALUE_LENGTH: Final = 500


@dataclass(frozen=True, slots=True)
class Change:
    """One setting that differs, as text without secrets. `old` is empty for a new object."""

    setting: str
    old: str
    new: str


def queue_type(value: Any) -> str | None:
    """Return the short name of a queue type, or None if the value means "not set"."""
    return _TYPE_MODULES.get(value, value) if isinstance(value, str) and value not in {"", "undefined"} else None


def vhost_tags(record: Record) -> list[str]:
    """Return a vhost's tags in their order."""
    return parse_tags(record.get("tags", record["metadata"].get("tags") or []))


def vhost_settings(record: Record) -> dict[str, Any]:
    """Return a vhost's settings. An import always sets the description and the tags, and the rest if present."""
    metadata = record["metadata"]
    optional = {
        "default_queue_type": queue_type(metadata.get("default_queue_type")),
        "protected_from_deletion": metadata.get("protected_from_deletion"),
        "tracing": record.get("tracing"),
    }
    description = record.get("description", metadata.get("description"))
    return {
        "description": "" if description in (None, "undefined") else description,
        "tags": sorted(set(vhost_tags(record))),
        **{key: value for key, value in optional.items() if value is not None},
    }


def settings_of(section: Section, record: Record) -> dict[str, Any]:
    """Return the settings of a complete record, without its identity and its password."""
    if section is USERS:
        return {"tags": sorted(set(record["tags"])), **record["limits"]}
    if section is VHOSTS:
        return {"protected_from_deletion": False, "tracing": False, **vhost_settings(record)}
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
        settings[QUEUE_TYPE] = queue_type(settings.get(QUEUE_TYPE)) or "classic"
    return settings


def changes_between(section: Section, old: Record, new: Record) -> tuple[Change, ...]:
    """Return the differences between two records of the same object."""
    if json.dumps(old, sort_keys=True) == json.dumps(new, sort_keys=True):  # unlike ==, this tells 1 from true
        return ()
    before, after = settings_of(section, old), settings_of(section, new)
    changes = []
    for key in sorted(before.keys() | after.keys()):
        if key not in before or key not in after or canonical(before[key]) != canonical(after[key]):
            shown = _show(key, before), _show(key, after)
            changes.append(Change(key, shown[0], shown[1] + (" (hidden part differs)" * (shown[0] == shown[1]))))
    if section is USERS and not same_password(old, new):
        had, has = has_password(old), has_password(new)
        changes.append(Change("password", "set" if had else "none", ("changed" if had else "set") if has else "none"))
    return tuple(changes)


def describe_new(section: Section, record: Record) -> tuple[Change, ...]:
    """Return the settings of a new object that aren't defaults."""
    settings = settings_of(section, record)
    defaults = {**section.defaults, QUEUE_TYPE: "classic", "protected_from_deletion": False, "tracing": False}
    if section in (USERS, VHOSTS):
        defaults |= {"tags": [], "description": ""}
    shown = [Change(key, "", _show(key, settings)) for key in sorted(settings) if settings[key] != defaults.get(key)]
    if section is USERS:
        shown.append(Change("password", "", "set" if has_password(record) else "none"))
    return tuple(shown)


def _show(key: str, settings: Mapping[str, Any]) -> str:
    if key not in settings:
        return "none"
    value = _mask_secret_keys({key: hide_secrets(settings[key])})[key]
    text = value if isinstance(value, str) and _is_plain_text(value) else json.dumps(value, ensure_ascii=False)
    return clipped(text, _MAX_VALUE_LENGTH)


def _is_plain_text(value: str) -> bool:
    """Return False for text that needs quotes: the string "100" is not the number 100."""
    return value == value.strip() and re.fullmatch(r"|true|false|null|none|[-\d.]+", value) is None


def _mask_secret_keys(value: Any) -> Any:
    if isinstance(value, Mapping):
        return {key: MASK if _SECRET_KEY.search(key) else _mask_secret_keys(item) for key, item in value.items()}
    return [_mask_secret_keys(item) for item in value] if isinstance(value, list) else value
