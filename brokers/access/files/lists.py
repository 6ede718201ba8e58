"""Reads lists of permissions: API responses, tables, Helm values and the variables of Ansible roles.

A chart or a role has its own defaults, so a field that an entry leaves out is unresolved.
"""

from __future__ import annotations

import re
from dataclasses import replace
from typing import Final

from brokers.access.files.contents import UNNAMED, Contents, Unresolved, explain
from brokers.access.files.nodes import Node
from brokers.rabbitmq.permissions.findings import PERMISSIONS

_LIST: Final = re.compile(r"(?:^|[._])(user|vhost|queue|exchange)s?$", re.IGNORECASE)
_NESTED: Final = ("permissions", "topic_permissions")


class ListReader:
    def __init__(self, contents: Contents) -> None:
        self._contents = contents
        # The place and name of each listed user. Its permissions can be anywhere in the file.
        self._users: list[tuple[str, str]] = []

    def read_row(self, row: Node) -> bool:
        """Return whether a mapping is a permission that needs no context, as in the management API."""
        fields = row.fields
        if {"user", "vhost"} <= fields.keys() and read_patterns(row.get("permissions")):
            # Charts pass this form on to the topology operator, for which a missing pattern is empty.
            self._contents.claim(fields["permissions"])
            whole = dict.fromkeys(PERMISSIONS["exchange" in fields["permissions"] :], "") | fields["permissions"]
            self._read_permission(replace(row, value=whole), fields["user"], fields["vhost"])
            return True
        # A command's output omits the user or vhost that it was given.
        is_output = bool(re.fullmatch(r"(\[\d+\])*", row.path))
        is_named = is_output or (_get_user(row) is not None and "vhost" in fields)
        if not is_named or len(read_patterns(row)) + ("exchange" in fields) < len(PERMISSIONS) or "operation" in fields:
            return False
        self._read_permission(row, UNNAMED, UNNAMED)
        if "tags" in fields:
            self._contents.add_user(row.place, _get_user(row) or UNNAMED, fields["tags"])
        return True

    def read_list(self, node: Node) -> bool:
        """Return whether a field, such as `rabbitmq_users`, holds RabbitMQ's users, vhosts, queues or exchanges."""
        match = _LIST.search(node.key)
        if match is None:
            return False
        kind, entries = match[1].lower(), list(node.iter_entries())
        if kind in {"queue", "exchange"}:
            for entry in (one for one in entries if {"name", "vhost"} <= one.fields.keys()):
                fields = entry.fields
                self._contents.add_object(entry.place, kind, fields["name"], fields["vhost"], fields.get("type"))
            return False
        is_users = kind == "user" and node.key.endswith("s") and "rabbit" in node.path.lower()
        if not any(_has_permissions(one) for one in entries) and not (is_users and not node.fields):
            return False
        for entry in entries:
            self._read_owner(entry, kind)
        return True

    def finish(self) -> None:
        contents = self._contents
        known = {user for user, _ in contents.rows} | {one.user for one in contents.unresolved}
        contents.unresolved += (
            Unresolved(place, f"{user} has no patterns, so it gets the role's or chart's defaults", user)
            for place, user in self._users
            if user not in known
        )

    def _read_owner(self, entry: Node, kind: str) -> None:
        contents, fields = self._contents, entry.fields
        if not fields:
            contents.unresolved.append(Unresolved(entry.place, f"a {kind} {explain(entry.value) or 'is only text'}"))
            return
        if fields.get("state") == "absent":
            return
        names = {"user": _get_user(entry), "vhost": fields.get("vhost")}
        names[kind] = names[kind] or fields.get("name")
        if kind == "user":
            contents.add_user(entry.place, names["user"], fields.get("tags"))
            if not explain(names["user"]):
                self._users.append((entry.place, str(names["user"])))
        if read_patterns(entry):
            self._read_permission(entry, names["user"], names["vhost"])
        for key in (*_NESTED, "vhosts" if kind == "user" else "users"):
            for one in entry.get(key).iter_entries():
                own = names if key in _NESTED else names | {key[:-1]: one.fields.get("name")}
                for permission in list(one.get("permissions").iter_entries()) or [one]:
                    self._read_permission(permission, own["user"], own["vhost"], entry.place)

    def _read_permission(self, entry: Node, user: object, vhost: object, place: str = "") -> None:
        self._contents.claim(entry.value)
        if entry.fields.get("state") == "absent":
            return
        patterns = read_patterns(entry)
        is_topic = "exchange" in entry.fields and "configure" not in patterns
        values = {name: patterns.get(name) for name in PERMISSIONS[is_topic:]}
        values |= {"exchange": entry.fields["exchange"]} if is_topic else {}
        user, vhost = _get_user(entry) or user, entry.fields.get("vhost", vhost)
        self._contents.add_permission(place or entry.place, user, vhost, values)


def read_patterns(entry: Node) -> dict[str, object]:
    """Return the patterns that a mapping has."""
    values = {name: entry.fields.get(name, entry.fields.get(f"{name}_priv")) for name in PERMISSIONS}
    is_entry = any(isinstance(value, str) for value in values.values())
    return {name: value for name, value in values.items() if is_entry and value is not None}


def looks_like_permission(entry: Node) -> bool:
    """Return whether a mapping has two patterns, or one pattern and a sign that it is about RabbitMQ."""
    has_sign = "permission" in entry.path.lower() or "vhost" in entry.fields
    return len(read_patterns(entry)) + has_sign > 1


def _get_user(entry: Node) -> object:
    return entry.fields.get("user", entry.fields.get("username"))


def _has_permissions(entry: Node) -> bool:
    nested = (one for key in (*_NESTED, "vhosts", "users") for one in entry.get(key).iter_entries())
    return bool(read_patterns(entry)) or any(map(_has_permissions, nested))
