"""Reads a message's dead-letter history and its origin from its headers.

The `x-death` header has one entry per queue and reason. The order of the entries is unreliable: RabbitMQ 4.x puts the
latest first, while 3.10 reverses the older entries each time it dead-letters the message. Clients can modify or forge
these headers, so malformed values are ignored.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final

from brokers.rabbitmq.amqp.fields import Field, Table, find_field

# The headers in which a broker records a message's history. Never republish them before RabbitMQ 4, which trusts them.
# It may drop the message as part of a cycle, and a malformed header crashes the queue.
DEATH_HEADERS: Final = frozenset(
    {
        b"x-death",
        b"x-first-death-exchange",
        b"x-first-death-queue",
        b"x-first-death-reason",
        b"x-last-death-exchange",
        b"x-last-death-queue",
        b"x-last-death-reason",
        b"x-delivery-count",
        b"x-acquired-count",
    }
)
DEATH: Final = b"x-death"
# The x-death entries from before each republish, newest first.
DEATHS: Final = b"x-warren-deaths"
# `reason:queue`. It keeps a message in its failure group if it is put back without x-death.
FAILED_IN: Final = b"x-warren-failed-in"
# The `user_id` of a message that was put back by another user.
FIRST_USER: Final = b"x-warren-user-id"
# The original exchange and routing key of a message whose next x-death header will show other ones.
FIRST_EXCHANGE: Final = b"x-warren-exchange"
FIRST_KEY: Final = b"x-warren-routing-key"
# The token of the last replay that sent the message, used to detect messages that fail again.
SENT_BY: Final = b"x-warren-replay"
# The queue that this replay was meant for, used to detect messages that only inherited Warren's headers.
SENT_TO: Final = b"x-warren-queue"
# The number of replays, including that one.
REPLAYS: Final = b"x-warren-replays"
# The headers that are needed to find a message's origin.
ORIGIN_HEADERS: Final = frozenset(
    {
        *(FIRST_EXCHANGE, FIRST_KEY),
        *(b"x-death", b"x-opt-deaths", b"x-first-death-queue", b"x-first-death-reason", b"x-last-death-queue"),
    }
)
_INTEGERS: Final = frozenset("bBsuIilLT")
_LARGEST: Final = 2**63 - 1


@dataclass(frozen=True, slots=True)
class Death:
    """One entry of a message's `x-death` header. There is an entry for each queue and reason.

    - `reason`: rejected, expired, maxlen or delivery_limit.
    - `count`: how many times the message was dead-lettered.
    - `time`: when it was first dead-lettered, in Unix seconds.
    - `exchange`, `routing_keys`: how the message reached the queue.
    - `expiration`: the message's TTL in milliseconds, as text.
    """

    queue: str
    reason: str
    count: int = 1
    time: int | None = None
    exchange: bytes = b""
    routing_keys: tuple[bytes, ...] = ()
    expiration: str | None = None

    @property
    def origin(self) -> Origin:
        return Origin(self.exchange, self.routing_keys, self.queue, self.reason)


@dataclass(frozen=True, slots=True)
class Origin:
    """Where a message was originally published, and the queue that first dead-lettered it.

    - `routing_keys` holds the original routing key, followed by any CC keys.
    - `queue` and `reason` say where and why the message was first dead-lettered. They are empty if unknown.
    - `certain` is false if the origin was guessed, for example from the oldest `x-death` entry.
    - `died` is false if the message was moved to another queue without being dead-lettered.
    - `has_exchange` is false if only `queue` leads back. `exchange` is then empty if it is unknown.
    """

    exchange: bytes
    routing_keys: tuple[bytes, ...]
    queue: str
    reason: str
    certain: bool = True
    died: bool = True
    has_exchange: bool = True

    @property
    def routing_key(self) -> bytes:
        return self.routing_keys[0]

    @property
    def route(self) -> tuple[bytes, bytes]:
        """The exchange and routing key that send the message back."""
        return (self.exchange, self.routing_key) if self.has_exchange else (b"", self.queue.encode())


def parse_deaths(headers: Table | None) -> tuple[Death, ...]:
    """Return the message's `x-death` entries, oldest first."""
    first = _get_first_death_queue_and_reason(headers)
    entries = list(_iter_death_entries(headers))
    entries.reverse()
    return tuple(sorted(entries, key=lambda death: (death.time or 0, (death.queue, death.reason) != first)))


def parse_deaths_newest_first(headers: Table | None) -> tuple[Death, ...]:
    """Return the message's `x-death` entries. Only the first one's position is certain, on every version."""
    entries = list(_iter_death_entries(headers))
    return (*entries[:1], *sorted(entries[1:], key=lambda death: -(death.time or 0)))


def find_message_origin(headers: Table | None) -> Origin | None:
    """Return where a message was first published, or None if its headers don't record that.

    This reads only RabbitMQ's and Warren's headers. `brokers.rabbitmq.libraries.find_origin` adds what client libraries
    record.
    """
    history = parse_deaths(headers)
    first = _get_first_death_queue_and_reason(headers)
    for death in history:
        if (death.queue, death.reason) == first and death.routing_keys:
            return Origin(death.exchange, death.routing_keys, death.queue, death.reason)
    for death in history:
        if death.routing_keys:
            return Origin(death.exchange, death.routing_keys, death.queue, death.reason, certain=False)
    return _get_origin_of_moved_message(headers)


def build_origin_headers(exchange: bytes, routing_key: bytes) -> dict[bytes, Field]:
    """Return the headers to add when moving a message, to record its original exchange and routing key."""
    return {FIRST_EXCHANGE: Field("S", exchange), FIRST_KEY: Field("S", routing_key)}


def get_delivery_count(headers: Table | None) -> int | None:
    """Return how often a quorum queue failed to deliver a message, or None if its headers don't say."""
    field = find_field(headers, b"x-delivery-count")
    return None if field is None else _parse_integer(field)


def _get_origin_of_moved_message(headers: Table | None) -> Origin | None:
    exchange, key = find_field(headers, FIRST_EXCHANGE), find_field(headers, FIRST_KEY)
    if exchange is None or key is None:
        return None
    return Origin(_parse_short_string_as_bytes(exchange), (_parse_short_string_as_bytes(key),), "", "", died=False)


def _get_first_death_queue_and_reason(headers: Table | None) -> tuple[str, str]:
    """Return the queue and reason of the first dead-lettering, or empty strings if unknown."""
    return _get_short_text(headers, b"x-first-death-queue"), _get_short_text(headers, b"x-first-death-reason")


def _iter_death_entries(headers: Table | None) -> Iterator[Death]:
    """Yield the `x-death` entries in header order. AMQP 1.0 messages may use `x-opt-deaths` instead."""
    array = find_field(headers, b"x-death") or find_field(headers, b"x-opt-deaths")
    if array is None or array.tag != "A":
        return
    for member in array.value:
        if member.tag != "F":
            continue
        entry: Table = member.value
        queue = _get_short_text(entry, b"queue")
        reason = _get_short_text(entry, b"reason")
        if not queue:
            continue
        count, time = find_field(entry, b"count"), find_field(entry, b"time") or find_field(entry, b"first-time")
        expiration = _get_short_text(entry, b"original-expiration")
        yield Death(
            queue,
            reason,
            count=max(1, _parse_integer(count) or 1) if count else 1,
            time=_parse_integer(time) if time else None,
            exchange=_parse_short_string_as_bytes(find_field(entry, b"exchange")),
            routing_keys=_parse_routing_keys(find_field(entry, b"routing-keys")),
            expiration=expiration or None,
        )


def _parse_routing_keys(field: Field | None) -> tuple[bytes, ...]:
    if field is None or field.tag != "A":
        return ()
    return tuple(key.value for key in field.value if key.tag == "S" and len(key.value) < 256)


def _parse_integer(field: Field) -> int | None:
    if field.tag in _INTEGERS:
        return int(field.value)
    if field.tag == "S" and len(field.value) < 20 and field.value.isdigit():
        return min(int(field.value), _LARGEST)
    return None


def _parse_short_string_as_bytes(field: Field | None) -> bytes:
    return bytes(field.value) if field is not None and field.tag == "S" and len(field.value) < 256 else b""


def _get_short_text(table: Table | None, name: bytes) -> str:
    return _parse_short_string_as_bytes(find_field(table, name)).decode(errors="replace")
