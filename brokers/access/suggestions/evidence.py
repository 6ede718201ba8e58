"""Data classes for a RabbitMQ user's observed activity in one vhost."""

import re
from collections.abc import Iterable

import msgspec


class ObservedOperation(msgspec.Struct, frozen=True, omit_defaults=True):
    """An operation that a RabbitMQ user was seen performing on a queue or exchange.

    If the name differs between instances, `pattern` matches all names of that form. `is_guess` is true if the name
    only seems to contain a hostname. `family` is set if the operation stands for a family of temporary queues, of which
    `name` is the latest. It matches them all, and may match other applications' queues too.
    """

    operation: str
    permission: str
    kind: str
    name: str
    pattern: str = ""
    is_guess: bool = False
    family: str = ""

    def list_names_added_by_family(self, names: Iterable[str]) -> list[str]:
        """Return the names that `family` matches, except those that the latest name alone justifies."""
        justified = "" if self.is_guess else self.pattern
        return [name for name in filter(re.compile(self.family).fullmatch, names) if not re.fullmatch(justified, name)]

    @property
    def is_read(self) -> bool:
        """Whether the user took messages from a queue."""
        return self.operation in {"consume", "get"}


class ObservedActivity(msgspec.Struct, frozen=True, omit_defaults=True):
    """The activity that Warren observed for one RabbitMQ user.

    - `listened_ms`: how long Warren listened to the broker's events, or 0 if there were long interruptions.
    - `saw_startup`: whether Warren saw the user's clients connect and create their bindings.
    - `saw_traffic`: whether Warren can identify the clients' publishing and basic.get calls.
    - `has_short_channels`: whether some channels closed without leaving metrics.
    - `refused`: the operations that the broker refused, each with the name of its queue or exchange.
    - `products`: the AMQP clients that the user connected with.
    - `other_protocols`: the protocols other than AMQP 0-9-1 that the user connected with.
    """

    uses: tuple[ObservedOperation, ...] = ()
    last_seen_ms: int | None = None
    first_seen_ms: int | None = None
    listened_ms: int = 0
    has_gaps: bool = False
    saw_startup: bool = False
    saw_traffic: bool = False
    has_short_channels: bool = False
    refused: tuple[tuple[str, str], ...] = ()
    products: frozenset[str] = frozenset()
    is_truncated: bool = False
    other_protocols: tuple[str, ...] = ()

    @property
    def consumed(self) -> set[str]:
        """The queues that the user took messages from."""
        return {use.name for use in self.uses if use.is_read}

    @property
    def published(self) -> set[str]:
        """The exchanges that the user published to."""
        return {use.name for use in self.uses if use.operation == "publish"}

    @property
    def observed_ms(self) -> int:
        """How long Warren listened, from the user's first activity to its latest."""
        last_ms = self.last_seen_ms or 0
        return min(self.listened_ms, last_ms - (last_ms if self.first_seen_ms is None else self.first_seen_ms))
