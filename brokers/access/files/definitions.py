"""Reads RabbitMQ's definitions format."""

from collections.abc import Iterator
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from brokers.access.files.contents import Contents, FileUser, explain
from brokers.access.files.nodes import Node
from brokers.core.text.field_errors import describe_msgspec_error
from brokers.core.text_encoding import FileError
from brokers.rabbitmq.permissions.model import Definitions

SECTIONS: Final = ("users", "vhosts", "permissions", "topic_permissions", "exchanges", "queues", "bindings")
DEFINITION_KEYS: Final = frozenset({*SECTIONS, "policies", "parameters", "global_parameters"})
# The fields of each section that decide about access.
_FIELDS: Final = {
    "users": ("name", "tags"),
    "vhosts": ("name",),
    "permissions": ("user", "vhost", "configure", "write", "read"),
    "topic_permissions": ("user", "vhost", "exchange", "write", "read"),
}
_NESTED: Final = frozenset({"permissions", "users", "vhosts", "configure", "write", "read", "read_priv"})


def is_definitions(node: Node) -> bool:
    fields = node.fields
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
    return bool(owners) and not any(isinstance(one, dict) and one.keys() & _NESTED for one in owners)


def read_definitions(node: Node, contents: Contents) -> None:
    """An entry with a placeholder is left out of the definitions, and added as a single entry."""
    fields = dict(node.fields)
    if not any(fields.get(name) for name in ("vhosts", "permissions", "topic_permissions")):
        # The export of one vhost doesn't say which vhost its queues are in.
        fields = {"users": fields.get("users", ())}
    definitions = _convert(fields, Definitions)
    known: dict[str, list[Any]] = {section: [] for section in _FIELDS}
    for section, names in _FIELDS.items():
        node.budget.spend(len(items := getattr(definitions, section)))
        for number, item in enumerate(items):
            values = {name: getattr(item, name) for name in names}
            if not any(map(explain, _flatten(values))):
                known[section].append(item)
                continue
            place = node.get(section).get_item(number).place
            if section == "users":
                contents.add_user(place, item.name, item.tags)
            elif section != "vhosts":
                contents.add_permission(place, values.pop("user"), values.pop("vhost"), values)
    contents.definitions.append(replace(definitions, **{name: tuple(items) for name, items in known.items()}))
    users = _convert(fields.get("users", ()), tuple[FileUser, ...])
    contents.users += (replace(one, tags=()) if any(map(explain, _flatten({"": one.tags}))) else one for one in users)


def _flatten(values: dict[str, Any]) -> Iterator[object]:
    for value in filter(None, values.values()):
        yield from value if isinstance(value, list) else [value]


def _convert(value: Any, shape: Any) -> Any:
    try:
        # YAML's true and false arrive as text.
        return msgspec.convert(value, shape, strict=False)
    except msgspec.ValidationError as error:
        raise FileError(f"Invalid definitions: {describe_msgspec_error(error)}") from None
