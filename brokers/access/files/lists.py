"""Reads lists of permissions: API responses, tables, Helm values and the variables of Ansible roles.

An entry can inherit its user and vhost from the entries around it. A chart or a role has its own defaults, so any other
field that is left out is unresolved.
"""

import re
from typing import Final, NamedTuple

from brokers.access.files.ansible import is_play
from brokers.access.files.contents import UNNAMED, Contents, Unresolved, explain
from brokers.access.files.nodes import Node
from brokers.rabbitmq.permissions.findings import PERMISSIONS

_KIND: Final = re.compile(r"(?:^|[._])(user|vhost|queue|exchange)(?:s?$|s_)")
_REMOVED: Final = re.compile(r"users_(?:to_)?(?:absent|removed?|deleted?)$|(?:absent|removed?|deleted?)_users$")
# Roles and images create this user as an administrator.
_ADMIN: Final = re.compile(r"rabbit\w{0,40}_(?:admin|default)_user(?:name)?", re.IGNORECASE)
_BOOLEANS: Final = frozenset({"true", "false", "yes", "no"})
# A command's output omits the user or vhost that the command was given.
_OUTPUT: Final = re.compile(r"(\[\d+\])?")


class Owner(NamedTuple):
    """What an entry inherits. `kind` says what its `name` field names."""

    kind: str = ""
    user: object = None
    vhost: object = None

    def enter(self, key: str) -> Owner:
        """Return what the value of a field inherits. A list's items have no key."""
        match = _KIND.search(key.lower())
        return self._replace(kind=match[1] if match else "") if key and key != "spec" else self


class ListReader:
    def __init__(self, contents: Contents) -> None:
        self._contents = contents
        self._users: list[tuple[Node, object]] = []
        self._admins: list[Node] = []
        # Permissions without a user. They are fine if an alias repeats them for one.
        self.strays: list[Node] = []

    def read(self, entry: Node, outer: Owner) -> Owner | None:
        """Read a value's own fields. Return what its children inherit, or None if they are to be skipped."""
        fields = entry.fields
        # The second is an edit in one of Warren's plans.
        if fields.get("state") == "absent" or "operation" in fields:
            return None
        if _REMOVED.search(entry.key):
            return None
        if entry.text.lower() in _BOOLEANS:
            return None
        if entry.text and _ADMIN.fullmatch(entry.key):
            self._admins.append(entry)
        if entry.text and outer.kind == "user" and _is_user_list(entry):
            reason = f"a user {explain(entry.text) or 'has only a name'}"
            self._contents.unresolved.append(Unresolved(entry.place, reason))
        # An Ansible play's `user` is an SSH login.
        if not fields or is_play(entry):
            return outer
        names = {outer.kind: fields.get("name")}
        user = entry.get("user", "username").text or entry.get("userReference").get("name").text or names.get("user")
        owner = Owner(outer.kind, user or outer.user, entry.get("vhost").text or names.get("vhost") or outer.vhost)
        if outer.kind in {"queue", "exchange"} and names[outer.kind] and owner.vhost:
            self._contents.add_object(entry.place, outer.kind, names[outer.kind], owner.vhost, fields.get("type"))
        if user and (outer.kind == "user" or "tags" in fields):
            self._users.append((entry, user))
        elif outer.kind == "user" and _is_user_list(entry) and not _holds_users(entry):
            reason = "Warren doesn't read users without a `user` or `name` field"
            self._contents.unresolved.append(Unresolved(entry.place, reason))
        self._read_permission(entry, owner)
        return owner

    def finish(self) -> None:
        contents = self._contents
        granted = {user for user, _ in contents.rows}
        # RabbitMQ creates no default user if it loads definitions.
        self.strays += (one for one in self._admins if one.text not in granted and not contents.definitions)
        for entry, user in self._users:
            name, tags = None if explain(user) else str(user), entry.get("tags")
            is_admin = any("administrator" in one.text for one in tags.iter_entries())
            if name not in granted and not is_admin and not _is_user_list(entry):
                continue
            if tags.value or name not in granted:
                contents.add_user(entry.place, user, tags.value)
            if "state" in entry.fields and (why := explain(entry.fields["state"])):
                contents.unresolved.append(Unresolved(entry.place, f"state {why}", name))
            if name and name not in granted and not _OUTPUT.fullmatch(entry.path):
                reason = f"{name} has no patterns, so it gets the role's or chart's defaults"
                contents.unresolved.append(Unresolved(entry.place, reason, name))

    def _read_permission(self, entry: Node, owner: Owner) -> None:
        given = {name: entry.get(name, f"{name}_priv") for name in PERMISSIONS}
        found = [one.key for one in given.values() if isinstance(one.value, str)]
        has_sign = owner.user or owner.vhost or "permission" in entry.path.lower()
        # Timeouts have fields named `read` and `write` too.
        if not found or not (has_sign or set(found) - {"read", "write"}):
            return
        is_topic = "exchange" in entry.fields and given["configure"].value is None
        is_output = _OUTPUT.fullmatch(entry.path) and len(found) + is_topic == len(PERMISSIONS) and not entry.is_base
        if not owner.user and not is_output:
            self.strays.append(entry)
            return
        # Charts pass this form on to the topology operator, for which a missing pattern is empty.
        default = "" if entry.key == "permissions" else None
        values = {name: default if one.value is None else one.value for name, one in given.items()}
        if is_topic:
            values = {"exchange": entry.fields["exchange"], "write": values["write"], "read": values["read"]}
        unnamed = UNNAMED if is_output else None
        self._contents.claim(entry.value)
        self._contents.add_permission(entry.place, owner.user or unnamed, owner.vhost or unnamed, values)


def _holds_users(entry: Node) -> bool:
    """Return whether a mapping only groups entries that name their users."""
    items = [item for child in entry.iter_children() for item in child.iter_entries() if item.fields]
    return bool(items) and all(item.get("user", "username").text for item in items)


def _is_user_list(entry: Node) -> bool:
    """Return whether an entry is in a variable such as `rabbitmq_users`."""
    path = entry.path.lower()
    return "rabbit" in path and "users" in path.rpartition(".")[2]
