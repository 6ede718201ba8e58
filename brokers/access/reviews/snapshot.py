"""Structs for the data that is shown in an access review.

They are stored in the database, so any new field needs a default.
"""

import msgspec

from brokers.access.suggestions.suggest import Suggestion


class OperationUsage(msgspec.Struct, frozen=True):
    """The queues or exchanges on which a user performed a given operation.

    `count` is the number of these objects, and `names` lists only the first few.
    """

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
    """The share of the review period for which one data source has usage records.

    `first_ms` is the time of the first record, or None if there are no records.
    """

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
