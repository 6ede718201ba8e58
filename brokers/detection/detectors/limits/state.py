"""What the limit check remembers between runs. Pages read the usage of each limit from it."""

from enum import StrEnum
from typing import Final, NamedTuple

import msgspec

from brokers.detection.detectors.limits.growth import Reading

DETECTOR_NAME: Final = "limits"
NEAR_SHARE: Final = 0.9


class Resource(StrEnum):
    CONNECTIONS = "connections"
    CHANNELS = "channels"
    QUEUES = "queues"
    CONSUMERS = "consumers"

    @property
    def singular(self) -> str:
        return self.removesuffix("s")


class Scope(StrEnum):
    BROKER = "broker"
    NODE = "node"
    VHOST = "vhost"
    USER = "user"
    CONNECTION = "connection"


class LimitKey(NamedTuple):
    scope: Scope
    name: str
    resource: Resource

    @property
    def setting(self) -> str:
        """The name of the limit in RabbitMQ."""
        match self.scope:
            case Scope.CONNECTION:
                return "channel_max"
            case Scope.BROKER:
                return "cluster_queue_limit"
            case Scope.NODE:
                return "connection_max" if self.resource is Resource.CONNECTIONS else "channel_max_per_node"
        return f"max-{self.resource}"


class Usage(msgspec.Struct, frozen=True):
    limit: int
    used: int | None = None
    # RabbitMQ doesn't report the limit, so it is the count at which clients began to fail.
    is_estimate: bool = False

    @property
    def share(self) -> float | None:
        if not self.limit:
            return 1.0
        return None if self.used is None else self.used / self.limit

    @property
    def is_near(self) -> bool:
        return (self.share or 0) >= NEAR_SHARE

    @property
    def is_reached(self) -> bool:
        return (self.share or 0) >= 1


class Holder(NamedTuple):
    """What a count belongs to.

    `name` is a client's host for connections, a connection for channels, a name family for queues, and a queue for
    consumers.
    """

    resource: Resource
    vhost: str
    name: str
    user: str = ""
    client: str = ""


class Owner(msgspec.Struct, frozen=True):
    """The client behind a count, if it is known, and the queues whose teams are notified."""

    vhost: str = ""
    user: str = ""
    client: str = ""
    queues: tuple[str, ...] = ()
    node: str = ""


class Leak(msgspec.Struct):
    owner: Owner
    # Its value is 0 if the start of the leak was not observed.
    start: Reading
    peak: Reading
    value: int


class Pressure(msgspec.Struct):
    """A limit whose usage is high."""

    usage: Usage
    since_ms: int
    reached_ms: int | None = None
    last_reached_ms: int = 0
    # The limit has been reached while clients were failing.
    is_refusing: bool = False
    is_reported: bool = False
    follows_change: bool = False
    # When the usage rose to the limit and collapsed, because RabbitMQ closed the connection that exceeded it.
    collapses_ms: list[int] = []
    # Who holds the most, how many, and for queues, their name family.
    owner: Owner = Owner()
    held: int = 0
    family: str = ""
    identified_ms: int = 0


class Totals(NamedTuple):
    """The broker's totals at one check. Unknown values are NaN."""

    at_ms: int
    connections: float
    channels: float
    queues: float
    connections_opened: float
    connections_closed: float
    channels_closed: float


class State(msgspec.Struct):
    totals: list[Totals] = []
    configured: dict[LimitKey, int] = {}
    configured_ms: int = 0
    # The limits that were set or lowered between the last two readings.
    tightened: list[LimitKey] = []
    # When RabbitMQ last refused to list the limits of a scope.
    refused_ms: dict[Scope, int] = {}
    # When the limits of each active user were last read.
    users_read_ms: dict[str, int] = {}
    node_limit: Usage | None = None
    node_full_ms: int = 0
    usages: dict[LimitKey, Usage] = {}
    # How much the usage of each channel limit rose at each of the last two listings.
    rises: dict[LimitKey, list[int]] = {}
    pressures: dict[LimitKey, Pressure] = {}
    # The totals when connections were last listed, and until when the totals stayed the same.
    listed: Totals | None = None
    unchanged_ms: int = 0
    queues_counted_ms: int = 0
    histories: dict[Holder, list[Reading]] = {}
    # When a growing count was last found to be in use.
    in_use_ms: dict[Holder, int] = {}
    leaks: dict[Holder, Leak] = {}
