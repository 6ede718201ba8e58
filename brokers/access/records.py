"""Users, vhosts, permissions and limits of a broker as records: one value for each key, easy to compare. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from typing import Any, NamedTuple

import msgspec

from brokers.rabbitmq.permissions.model import PermissionRow, TopicRow, User, Vhost


class RecordKind(StrEnum):
    """What a record is of. The values are stored."""

    VHOST = "vhost"
    USER = "user"
    VHOST_LIMITS = "vhost_limits"
    USER_LIMITS = "user_limits"
    PERMISSIONS = "permissions"
    TOPIC_PERMISSIONS = "topic_permissions"


class Key(NamedTuple):
    """Names one record. Fields that a kind has no use for are empty."""

    kind: RecordKind
    user: str = ""
    vhost: str = ""
    exchange: str = ""


Value = Mapping[str, Any]
Records = dict[Key, Value]


class Change(NamedTuple):
    """One record before and after; None: there is none."""

    key: Key
    before: Value | None
    after: Value | None


class LimitedUser(User, frozen=True):
    """A user with its limits. The password's hash is not read."""

    limits: dict[str, int] | list[Any] = {}


class VhostLimits(msgspec.Struct, frozen=True):
    """The limits of a vhost as `GET /api/vhost-limits` tells them."""

    vhost: str
    value: dict[str, int] | list[Any] = {}


class DescribedVhost(Vhost, frozen=True):
    """A vhost with what it was made with."""

    description: str | None = None
    tags: Any = ()
    default_queue_type: str | None = None
    # From 4.1 on.
    protected_from_deletion: bool | None = None


def records_of(
    users: Iterable[LimitedUser],
    vhosts: Iterable[Vhost],
    permissions: Iterable[PermissionRow],
    topic_permissions: Iterable[TopicRow],
    vhost_limits: Iterable[VhostLimits],
) -> Records:
    """Return what a broker told as records."""
    records: Records = {}
    for user in users:
        records[Key(RecordKind.USER, user.name)] = {"tags": sorted(set(user.tag_list))}
        if user.limits:
            records[Key(RecordKind.USER_LIMITS, user.name)] = dict(user.limits)
    for vhost in vhosts:
        records[Key(RecordKind.VHOST, vhost=vhost.name)] = _described(vhost)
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


def changes(before: Mapping[Key, Value], after: Mapping[Key, Value]) -> list[Change]:
    """Return what differs, in the order of the keys."""
    return [
        Change(key, before.get(key), after.get(key))
        for key in sorted({*before, *after})
        if not same(key, before.get(key), after.get(key))
    ]


def same(key: Key, first: Value | None, second: Value | None) -> bool:
    """Tell whether two values of a record mean the same. Of a vhost only its being there counts."""
    return (first is None) == (second is None) if key.kind is RecordKind.VHOST else first == second


def _described(vhost: Vhost) -> dict[str, Any]:
    if not isinstance(vhost, DescribedVhost):
        return {}
    tags = vhost.tags.split(",") if isinstance(vhost.tags, str) else vhost.tags or ()
    metadata = {
        "description": vhost.description or "",
        "tags": [str(tag) for tag in tags if str(tag)],
        # 3.10 says "undefined" for none.
        "default_queue_type": "" if vhost.default_queue_type in {None, "undefined"} else vhost.default_queue_type,
    }
    described = {name: value for name, value in metadata.items() if value}
    return described | ({"protected": True} if vhost.protected_from_deletion else {})
