"""Represents a broker's users, vhosts, permissions and limits as comparable key-value records."""

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any, NamedTuple

import msgspec

from brokers.rabbitmq.permissions.model import PermissionRow, TopicRow, User, Vhost


class RecordKind(StrEnum):
    """The type of a user, vhost, permission or limit record. The values are stored in the database."""

    VHOST = "vhost"
    USER = "user"
    VHOST_LIMITS = "vhost_limits"
    USER_LIMITS = "user_limits"
    PERMISSIONS = "permissions"
    TOPIC_PERMISSIONS = "topic_permissions"


class Key(NamedTuple):
    """Identifies a user, vhost, permission or limit. Fields that don't apply are empty."""

    kind: RecordKind
    user: str = ""
    vhost: str = ""
    exchange: str = ""


Value = Mapping[str, Any]
Records = dict[Key, Value]


class Change(NamedTuple):
    """A record's old and new values. None means that the record does not exist."""

    key: Key
    before: Value | None
    after: Value | None


class UserWithLimits(User, frozen=True):
    """A user with its limits. The password hash is not decoded."""

    limits: dict[str, int] | list[Any] = {}


class VhostLimits(msgspec.Struct, frozen=True):
    """A vhost's limits, as returned by `GET /api/vhost-limits`."""

    vhost: str
    value: dict[str, int] | list[Any] = {}


class VhostWithMetadata(Vhost, frozen=True):
    description: str | None = None
    tags: Any = ()
    default_queue_type: str | None = None
    # RabbitMQ 4.1 and later.
    protected_from_deletion: bool | None = None


def build_records(
    users: Iterable[UserWithLimits],
    vhosts: Iterable[Vhost],
    permissions: Iterable[PermissionRow],
    topic_permissions: Iterable[TopicRow],
    vhost_limits: Iterable[VhostLimits],
) -> Records:
    records: Records = {}
    for user in users:
        records[Key(RecordKind.USER, user.name)] = {"tags": sorted(set(user.tag_list))}
        if user.limits:
            records[Key(RecordKind.USER_LIMITS, user.name)] = dict(user.limits)
    for vhost in vhosts:
        records[Key(RecordKind.VHOST, vhost=vhost.name)] = _get_vhost_metadata(vhost)
    for limits in vhost_limits:
        if limits.value:
            records[Key(RecordKind.VHOST_LIMITS, vhost=limits.vhost)] = dict(limits.value)
    for row in permissions:
        value = {"configure": row.configure, "write": row.write, "read": row.read}
        records[Key(RecordKind.PERMISSIONS, row.user, row.vhost)] = value
    for topic in topic_permissions:
        value = {"write": topic.write, "read": topic.read}
        records[Key(RecordKind.TOPIC_PERMISSIONS, topic.user, topic.vhost, topic.exchange)] = value
    return records


def diff_records(before: Mapping[Key, Value], after: Mapping[Key, Value]) -> list[Change]:
    """Return the changes between two sets of records, sorted by key."""
    return [
        Change(key, before.get(key), after.get(key))
        for key in sorted({*before, *after})
        if not is_same_value(key, before.get(key), after.get(key))
    ]


def is_same_value(key: Key, first: Value | None, second: Value | None) -> bool:
    """For a vhost, only its existence is compared."""
    return (first is None) == (second is None) if key.kind is RecordKind.VHOST else first == second


def _get_vhost_metadata(vhost: Vhost) -> dict[str, Any]:
    if not isinstance(vhost, VhostWithMetadata):
        return {}
    tags = vhost.tags.split(",") if isinstance(vhost.tags, str) else vhost.tags or ()
    metadata = {
        "description": vhost.description or "",
        "tags": [str(tag) for tag in tags if str(tag)],
        # RabbitMQ 3.10 reports "undefined" if there is no default.
        "default_queue_type": "" if vhost.default_queue_type in {None, "undefined"} else vhost.default_queue_type,
    }
    described = {name: value for name, value in metadata.items() if value}
    return described | ({"protected": True} if vhost.protected_from_deletion else {})
