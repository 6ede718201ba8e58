"""Data classes for a broker's users and permissions.

The data comes from a definitions file or the management API. Password hashes are never loaded.
"""

from collections.abc import Mapping, Set
from dataclasses import dataclass, field
from typing import Any

import msgspec

from brokers.rabbitmq.own_queues import is_tap_object
from brokers.rabbitmq.permissions.expression import Engine, get_regex_engine

TagList = tuple[str, ...]


class User(msgspec.Struct, frozen=True):
    """A user in the broker's internal database."""

    name: str
    # A list or a comma-separated string. Brokers use both forms.
    tags: Any = ()

    @property
    def tag_list(self) -> TagList:
        parts = self.tags.split(",") if isinstance(self.tags, str) else self.tags or ()
        return tuple(str(tag).strip() for tag in parts if str(tag).strip())


class PermissionRow(msgspec.Struct, frozen=True):
    user: str
    vhost: str
    configure: str
    write: str
    read: str


class TopicRow(msgspec.Struct, frozen=True):
    user: str
    vhost: str
    exchange: str
    write: str
    read: str


class Vhost(msgspec.Struct, frozen=True):
    name: str


class Exchange(msgspec.Struct, frozen=True):
    """The exchange attributes that affect permissions."""

    name: str
    vhost: str
    type: str = "direct"
    internal: bool = False


class Queue(msgspec.Struct, frozen=True):
    name: str
    vhost: str
    type: Any = None
    arguments: Any = None

    @property
    def is_stream(self) -> bool:
        declared = self.arguments.get("x-queue-type") if isinstance(self.arguments, dict) else None
        return "stream" in (declared, self.type)


class Binding(msgspec.Struct, frozen=True):
    vhost: str = ""
    source: str = ""
    destination: str = ""


class Definitions(msgspec.Struct, frozen=True):
    """The parts of a definitions file that affect permissions."""

    users: tuple[User, ...] = ()
    vhosts: tuple[Vhost, ...] = ()
    permissions: tuple[PermissionRow, ...] = ()
    topic_permissions: tuple[TopicRow, ...] = ()
    exchanges: tuple[Exchange, ...] = ()
    queues: tuple[Queue, ...] = ()
    bindings: tuple[Binding, ...] = ()
    rabbitmq_version: str = ""


# Every vhost has these exchanges, but definitions omit them.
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
class AccessIndex:
    """An index of a broker's users, permissions and objects, for evaluating access checks."""

    rabbitmq: str
    engine: Engine
    users: Mapping[str, User]
    vhosts: frozenset[str]
    rows: Mapping[tuple[str, str], PermissionRow]
    topics: Mapping[tuple[str, str], tuple[TopicRow, ...]]
    exchanges: Mapping[tuple[str, str], Exchange]
    queues: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    # The names of the queues and exchanges that are bound to each (vhost, exchange).
    destinations: Mapping[tuple[str, str], Set[str]] = field(default_factory=dict)
    # The (vhost, name) of each queue that is a stream.
    streams: Set[tuple[str, str]] = frozenset()

    def get_exchange(self, vhost: str, name: str) -> Exchange | None:
        """Return a declared or built-in exchange, or None if it doesn't exist."""
        if name in _BUILT_IN:
            return Exchange(name, vhost, _BUILT_IN[name], internal=name == "amq.rabbitmq.trace")
        return self.exchanges.get((vhost, name))


def build_access_index(definitions: Definitions, rabbitmq: str = "", erlang: str = "") -> AccessIndex:
    rabbitmq = rabbitmq or definitions.rabbitmq_version
    topics: dict[tuple[str, str], tuple[TopicRow, ...]] = {}
    for row in definitions.topic_permissions:
        topics[row.user, row.vhost] = (*topics.get((row.user, row.vhost), ()), row)
    queues: dict[str, list[str]] = {}
    for queue in definitions.queues:
        queues.setdefault(queue.vhost, []).append(queue.name)
    destinations: dict[tuple[str, str], set[str]] = {}
    for binding in definitions.bindings:
        if not is_tap_object(binding.destination):
            destinations.setdefault((binding.vhost, binding.source), set()).add(binding.destination)
    return AccessIndex(
        rabbitmq,
        get_regex_engine(rabbitmq, erlang),
        {user.name: user for user in definitions.users},
        frozenset(vhost.name for vhost in definitions.vhosts),
        {(row.user, row.vhost): row for row in definitions.permissions},
        topics,
        {(one.vhost, one.name): one for one in definitions.exchanges if not is_tap_object(one.name)},
        {vhost: tuple(names) for vhost, names in queues.items()},
        destinations,
        frozenset((queue.vhost, queue.name) for queue in definitions.queues if queue.is_stream),
    )
