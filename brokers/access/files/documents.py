"""Finds permissions in JSON and YAML documents.

Entries are recognized by their fields at any depth, so API responses, Kubernetes resources, Helm values, Ansible tasks
and Terraform state need almost no code of their own.
"""

from __future__ import annotations

import base64
import re
from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final, NamedTuple

from brokers.core.text_encoding import FileError, decode_text, parse_json
from brokers.rabbitmq.permissions.findings import PERMISSIONS

UNNAMED: Final = "(unnamed)"
SECTIONS: Final = ("users", "vhosts", "permissions", "topic_permissions", "exchanges", "queues", "bindings")
RENDER_FIRST: Final = "Render it first, for example with `helm template`, and check the output."
_TEMPLATE: Final = re.compile(r"\{\{|\{%|\$\{")
# `ewo`, `eyJ` and so on are the start of a JSON object in base64. A byte order mark is `77u/`.
_BASE64: Final = re.compile(r"(?:e[w-z]|77u/)[A-Za-z0-9+/\s]{40,}=*\s*")
# These hold an object's own fields.
_WRAPPERS: Final = frozenset({"spec", "values", "instances", "attributes"})
# kubectl and Terraform keep older copies of an object in these.
_COPIES: Final = frozenset({"metadata", "status", "prior_state", "resource_changes", "resource_drift", "configuration"})
_KIND: Final = re.compile(r"(?:^|[._])(user|vhost|queue|exchange)s?$")


class _Place(NamedTuple):
    """What a value inherits from the objects around it. `kind` says what a `name` field names."""

    kind: str = ""
    user: str = UNNAMED
    vhost: str = UNNAMED


@dataclass
class PermissionFinder:
    """Collects definitions, and the entries that stand outside of definitions. Raises FileError."""

    # YAML aliases can expand a few lines into millions of values.
    steps_left: int
    definitions: list[Mapping[str, Any]] = field(default_factory=list)
    entries: defaultdict[str, list[dict[str, str]]] = field(default_factory=lambda: defaultdict(list))
    tags: dict[str, Any] = field(default_factory=dict)

    def search(self, value: Any, place: _Place | None = None) -> None:
        place = place or _Place()
        self.steps_left -= 1
        if self.steps_left < 0:
            raise FileError("The file's aliases (*name) expand to too much data. Use fewer aliases.")
        if isinstance(value, list):
            for item in value:
                self.search(item, place)
        elif isinstance(value, dict):
            self._search_mapping(self._merge(value), place)
        elif isinstance(value, str):
            self._search_embedded_file(value)

    def _merge(self, fields: dict[str, Any]) -> dict[str, Any]:
        bases = fields.get("<<", [])
        merged = {name: value for name, value in fields.items() if name != "<<"}
        for base in bases if isinstance(bases, list) else [bases]:
            self.search(None)
            merged = (self._merge(base) if isinstance(base, dict) else {}) | merged
        return merged

    def _search_mapping(self, fields: dict[str, Any], place: _Place) -> None:
        if _is_definitions(fields):
            self.definitions.append(fields)
            return
        # Ansible deletes the first, and the second is an edit in one of Warren's plans.
        if fields.get("state") == "absent" or "operation" in fields:
            return
        place = _enter(fields, place)
        if place.kind == "user" and place.user != UNNAMED and isinstance(fields.get("tags"), str | list):
            self.tags.setdefault(place.user, fields["tags"])
        if place.kind in {"queue", "exchange"} and "mode" not in fields and (name := _get_text(fields, "name")):
            self.entries[f"{place.kind}s"].append({"name": name, "vhost": place.vhost})
        self._read_entry(fields, place)
        for key, value in fields.items():
            if key not in _COPIES:
                # Ansible's module defaults to the vhost `/`.
                vhost = "/" if place.vhost == UNNAMED and key.endswith("rabbitmq_user") else place.vhost
                self.search(value, _Place(place.kind if key in _WRAPPERS else _get_kind(key), place.user, vhost))

    def _read_entry(self, fields: Mapping[str, Any], place: _Place) -> None:
        values = {name: fields.get(name, fields.get(f"{name}_priv")) for name in PERMISSIONS}
        patterns = {name: text for name, text in values.items() if isinstance(text, str)}
        is_topic = "configure" not in patterns and "exchange" in fields
        if not patterns or (place.user == UNNAMED and len(patterns) + is_topic < len(PERMISSIONS)):
            return
        if wrong := next((name for name, value in values.items() if value is not None and name not in patterns), ""):
            raise FileError(f"Invalid permissions of {place.user}, {wrong}: Enter text.")
        if any(_TEMPLATE.search(text) for text in patterns.values()):
            raise FileError(f"The file is a template: a permission pattern has a placeholder. {RENDER_FIRST}")
        entry = dict.fromkeys(PERMISSIONS, "") | patterns | {"user": place.user, "vhost": place.vhost}
        if is_topic:
            entry["exchange"] = _get_text(fields, "exchange")
        self.entries["topic_permissions" if is_topic else "permissions"].append(entry)

    def _search_embedded_file(self, text: str) -> None:
        self.steps_left -= len(text) // 10
        if _BASE64.fullmatch(text):
            try:
                text = decode_text(base64.b64decode(text))
            except ValueError:
                # A password or a key.
                return
        if text.lstrip().startswith("{") and re.search(r'"(?:topic_)?permissions"\s*:\s*\[', text):
            try:
                self.search(parse_json(text))
            except FileError as error:
                advice = f" The file is a template. {RENDER_FIRST}" if _TEMPLATE.search(text) else ""
                raise FileError(f"In the embedded definitions: {error}{advice}") from None


def _is_definitions(fields: Mapping[str, Any]) -> bool:
    if "rabbit_version" in fields or "rabbitmq_version" in fields:
        # Ansible roles have a variable with the second name.
        return any(name in fields for name in SECTIONS)
    vhosts, permissions = fields.get("vhosts"), fields.get("permissions")
    if not all(isinstance(one, dict) for one in (vhosts if isinstance(vhosts, list) else ())):
        return False
    if isinstance(permissions, list) and permissions:
        return bool(vhosts) or all(isinstance(one, dict) and {"user", "vhost"} <= one.keys() for one in permissions)
    # Helm charts nest the permissions in their users or vhosts.
    users = fields.get("users")
    owners = [*vhosts, *(users if isinstance(users, list) else ())] if isinstance(vhosts, list) and vhosts else []
    return bool(owners) and not any(isinstance(one, dict) and one.keys() & {"permissions", "read"} for one in owners)


def _enter(fields: Mapping[str, Any], outer: _Place) -> _Place:
    # Kubernetes has `kind`, and Terraform `type`.
    kind = _get_kind(_get_text(fields, "kind") or _get_text(fields, "type")) or outer.kind
    names = {kind: _get_text(fields, "name")}
    if "kind" in fields or "mode" in fields:
        # The topology operator names a user after its resource, and Terraform's `name` is only a label.
        names = {"user": _get_text(fields.get("metadata"), "name")} if kind == "user" else {}
    user = _get_text(fields, "user") or _get_text(fields, "username") or _get_text(fields.get("userReference"), "name")
    vhost = _get_text(fields, "vhost") or names.get("vhost") or ("/" if "kind" in fields and kind else outer.vhost)
    return _Place(kind, user or names.get("user") or outer.user, vhost)


def _get_kind(key: str) -> str:
    match = _KIND.search(key.lower())
    return match[1] if match else ""


def _get_text(fields: object, name: str) -> str:
    value = fields.get(name) if isinstance(fields, dict) else None
    return value if isinstance(value, str) else ""
