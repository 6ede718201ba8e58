"""Structs for the data that is shown in an access review.

They are stored in the database, so any new field needs a default.
"""

import msgspec

from brokers.access.suggestions.suggest import Suggestion


class OperationUsage(msgspec.Struct, frozen=True):
    """The objects on which a user performed one operation. `names` lists only the first few of `count`."""

    permission: str
    operation: str
    kind: str
    count: int
    names: tuple[str, ...]


class TopicPermission(msgspec.Struct, frozen=True):
    """The routing keys that a user may use on a topic exchange."""

    exchange: str
    write: str
    read: str


class AccessSnapshot(msgspec.Struct, frozen=True, omit_defaults=True):
    """A user's permissions in one vhost, with their recorded usage and the change that Warren suggests."""

    permissions: dict[str, str]
    suggestion: Suggestion
    tags: tuple[str, ...] = ()
    topics: tuple[TopicPermission, ...] = ()
    last_seen_ms: int | None = None
    clients: tuple[str, ...] = ()
    used: tuple[OperationUsage, ...] = ()
    # The permissions whose use Warren couldn't have seen.
    unmeasured: tuple[str, ...] = ()


class DataSourceCoverage(msgspec.Struct, frozen=True):
    """The share of the review period that one source covers. `first_ms` is its first record's time, if any."""

    first_ms: int | None
    share: float
    gaps: int


class Coverage(msgspec.Struct, frozen=True):
    """How much of the review period each source of usage data covers. `rabbitmq` is the RabbitMQ version."""

    rabbitmq: str
    sources: dict[str, DataSourceCoverage]

    def compute_observed_ms(self, source: str, period_ms: int) -> int:
        """Return how long a source recorded usage, without gaps. `period_ms` is the length of the review period."""
        return round(min(self.sources[source].share, 1) * period_ms)
