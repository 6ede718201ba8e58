"""Who has which permissions, as definitions and the management API tell it. Password hashes are not read."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any

import msgspec

from brokers.rabbitmq.permissions.expression import Engine, engine_of

TagList = tuple[str, ...]


class User(msgspec.Struct, frozen=True):
    """A user of the broker's own database."""

    name: str
    # A list, or text with commas: brokers tell both.
    tags: Any = ()

    @property
    def tag_list(self) -> TagList:
        """The tags one by one."""
        parts = self.tags.split(",") if isinstance(self.tags, str) else self.tags or ()
        return tuple(str(tag).strip() for tag in parts if str(tag).strip())


class PermissionRow(msgspec.Struct, frozen=True):
    """One user's permissions in one vhost: an expression each."""

    user: str
    vhost: str
    configure: str
    write: str
    read: str


class TopicRow(msgspec.Struct, frozen=True):
    """One user's topic permissions on one exchange. Those on the default exchange, `""`, limit nothing."""

    user: str
    vhost: str
    exchange: str
    write: str
    read: str


class Vhost(msgspec.Struct, frozen=True):
    """A vhost by its name."""

    name: str


class Exchange(msgspec.Struct, frozen=True):
    """What of an exchange counts for permissions."""

    name: str
    vhost: str
    type: str = "direct"
    internal: bool = False


class Queue(msgspec.Struct, frozen=True):
    """A queue by its name."""

    name: str
    vhost: str


class Definitions(msgspec.Struct, frozen=True):
    """The parts of a definitions file that permissions hang on."""

    users: tuple[User, ...] = ()
    vhosts: tuple[Vhost, ...] = ()
    permissions: tuple[PermissionRow, ...] = ()
    topic_permissions: tuple[TopicRow, ...] = ()
    exchanges: tuple[Exchange, ...] = ()
    queues: tuple[Queue, ...] = ()
    rabbitmq_version: str = ""


# Every vhost has these; definitions leave them out.
_BUILT_IN = {
    "amq.direct": "direct",
    "amq.fanout": "fanout",
    "amq.headers": "headers",
    "amq.match": "headers",
    "amq.topic": "topic",
    "amq.rabbitmq.trace": "topic",
}
DEFAULT_EXCHANGE = "amq.default"


@dataclass(frozen=True)
class Access:
    """Everything that decides who may do what on a broker, indexed."""

    rabbitmq: str
    engine: Engine
    users: Mapping[str, User]
    vhosts: frozenset[str]
    rows: Mapping[tuple[str, str], PermissionRow]
    topics: Mapping[tuple[str, str], tuple[TopicRow, ...]]
    exchanges: Mapping[tuple[str, str], Exchange]
    queues: Mapping[str, tuple[str, ...]] = field(default_factory=dict)

    def exchange(self, vhost: str, name: str) -> Exchange | None:
        """Return an exchange, None where there is none of the name."""
        if name in _BUILT_IN:
            return Exchange(name, vhost, _BUILT_IN[name], internal=name == "amq.rabbitmq.trace")
        return self.exchanges.get((vhost, name))


def access_of(definitions: Definitions, rabbitmq: str = "", erlang: str = "") -> Access:
    """Return definitions indexed, to be judged as a broker of these versions does."""
    rabbitmq = rabbitmq or definitions.rabbitmq_version
    topics: dict[tuple[str, str], tuple[TopicRow, ...]] = {}
    for row in definitions.topic_permissions:
        topics[row.user, row.vhost] = (*topics.get((row.user, row.vhost), ()), row)
    queues: dict[str, list[str]] = {}
    for queue in definitions.queues:
        queues.setdefault(queue.vhost, []).append(queue.name)
    return Access(
        rabbitmq,
        engine_of(rabbitmq, erlang),
        {user.name: user for user in definitions.users},
        frozenset(vhost.name for vhost in definitions.vhosts),
        {(row.user, row.vhost): row for row in definitions.permissions},
        topics,
        {(exchange.vhost, exchange.name): exchange for exchange in definitions.exchanges},
        {vhost: tuple(names) for vhost, names in queues.items()},
    )
