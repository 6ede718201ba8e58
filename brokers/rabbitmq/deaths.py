"""The deaths of a letter, as its headers tell them: where, why and when it died, and where it came from. Pure.

`x-death` has an entry for each queue and reason. Its order tells little: 4.x puts the latest first, 3.10 reverses the
rest with each death. Clients can change or invent these headers, so whatever is malformed is passed over.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Final
from urllib.parse import unquote_to_bytes

from brokers.rabbitmq.amqp.fields import Field, Table, find

# Headers in which a broker keeps the history of a message. They must never be published back: 3.10 believes them, may
# take the message for one that goes in a circle and drop it, and crashes the queue over a malformed one.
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
# Where a message was first published that Warren then sent to another place, before it ever died.
FIRST_EXCHANGE: Final = b"x-warren-exchange"
FIRST_KEY: Final = b"x-warren-routing-key"
# What `came_from` reads.
ORIGIN_HEADERS: Final = frozenset(
    {
        *(FIRST_EXCHANGE, FIRST_KEY),
        *(b"x-death", b"x-opt-deaths", b"x-first-death-queue", b"x-first-death-reason"),
        *(b"x-original-exchange", b"x-original-routingKey"),
        *(b"NServiceBus.FailedQ", b"rbs2-source-queue", b"MT-Fault-InputAddress"),
    }
)
_INTEGERS: Final = frozenset("bBsuIilLT")
_LARGEST: Final = 2**63 - 1


@dataclass(frozen=True, slots=True)
class Death:
    """What happened to a letter in one queue for one reason.

    `reason`: rejected, expired, maxlen or delivery_limit. `time` is the first time, in seconds since 1970; `count` how
    often it happened. `exchange` and `routing_keys` are those by which the letter had come to the queue; `expiration`
    is the time to live that it had then, in milliseconds as text.
    """

    queue: str
    reason: str
    count: int = 1
    time: int | None = None
    exchange: bytes = b""
    routing_keys: tuple[bytes, ...] = ()
    expiration: str | None = None


@dataclass(frozen=True, slots=True)
class Origin:
    """Where a letter was published before it died for the first time, and the queue in which that happened.

    `routing_keys`: the key it was published with, then those of its CC header. `queue` and `reason` are empty where the
    headers don't tell them. `certain` is False where they don't say which death was the first: then it is the oldest.
    `died` is False for a message that was only moved.
    """

    exchange: bytes
    routing_keys: tuple[bytes, ...]
    queue: str
    reason: str
    certain: bool = True
    died: bool = True

    @property
    def routing_key(self) -> bytes:
        """The key that the letter was published with."""
        return self.routing_keys[0]


def deaths(headers: Table | None) -> tuple[Death, ...]:
    """Return the deaths in the order in which they first happened, as far as the headers tell."""
    first = _first(headers)
    entries = list(_entries(headers))
    entries.reverse()
    return tuple(sorted(entries, key=lambda death: (death.time or 0, (death.queue, death.reason) != first)))


def came_from(headers: Table | None) -> Origin | None:
    """Return where the letter was first published; None where the headers don't tell an exchange and a key.

    Letters that a client library published to their queue itself have not died: what it wrote counts for them.
    """
    history = deaths(headers)
    first = _first(headers)
    for death in history:
        if (death.queue, death.reason) == first and death.routing_keys:
            return Origin(death.exchange, death.routing_keys, death.queue, death.reason)
    for death in history:
        if death.routing_keys:
            return Origin(death.exchange, death.routing_keys, death.queue, death.reason, certain=False)
    return _by_client(headers) or _moved(headers)


def first_target(exchange: bytes, routing_key: bytes) -> dict[bytes, Field]:
    """Return the headers that keep a message's exchange and routing key when it is published elsewhere."""
    return {FIRST_EXCHANGE: Field("S", exchange), FIRST_KEY: Field("S", routing_key)}


def delivery_count(headers: Table | None) -> int | None:
    """Return how often the letter was delivered in vain, as a quorum queue counts it; None where no count is given."""
    field = find(headers, b"x-delivery-count")
    return None if field is None else _number(field)


def _by_client(headers: Table | None) -> Origin | None:
    """Return the origin that Spring, NServiceBus, Rebus or MassTransit put into their own headers."""
    exchange, key = find(headers, b"x-original-exchange"), find(headers, b"x-original-routingKey")
    if exchange is not None and key is not None:
        return Origin(_bytes(exchange), (_bytes(key),), "", "")
    for name in (b"NServiceBus.FailedQ", b"rbs2-source-queue", b"MT-Fault-InputAddress"):
        queue = _bytes(find(headers, name))
        if b"://" in queue:  # rabbitmq://host/vhost/queue?durable=true
            queue = unquote_to_bytes(queue.split(b"?", 1)[0].rsplit(b"/", 1)[-1])
        if queue:
            return Origin(b"", (queue,), queue.decode(errors="replace"), "")
    return None


def _moved(headers: Table | None) -> Origin | None:
    exchange, key = find(headers, FIRST_EXCHANGE), find(headers, FIRST_KEY)
    return None if exchange is None or key is None else Origin(_bytes(exchange), (_bytes(key),), "", "", died=False)


def _first(headers: Table | None) -> tuple[str, str]:
    """Return queue and reason of the first death; empty where not told."""
    return _text(find(headers, b"x-first-death-queue")), _text(find(headers, b"x-first-death-reason"))


def _entries(headers: Table | None) -> Iterator[Death]:
    """Return the entries in the headers' own order. Letters of AMQP 1.0 can have them as `x-opt-deaths`."""
    array = find(headers, b"x-death") or find(headers, b"x-opt-deaths")
    if array is None or array.tag != "A":
        return
    for member in array.value:
        if member.tag != "F":
            continue
        entry: Table = member.value
        queue, reason = _text(find(entry, b"queue")), _text(find(entry, b"reason"))
        if not queue:
            continue
        count, time = find(entry, b"count"), find(entry, b"time") or find(entry, b"first-time")
        expiration = _text(find(entry, b"original-expiration"))
        yield Death(
            queue,
            reason,
            count=max(1, _number(count) or 1) if count else 1,
            time=_number(time) if time else None,
            exchange=_bytes(find(entry, b"exchange")),
            routing_keys=_keys(find(entry, b"routing-keys")),
            expiration=expiration or None,
        )


def _keys(field: Field | None) -> tuple[bytes, ...]:
    if field is None or field.tag != "A":
        return ()
    return tuple(key.value for key in field.value if key.tag == "S" and len(key.value) < 256)


def _number(field: Field) -> int | None:
    if field.tag in _INTEGERS:
        return int(field.value)
    if field.tag == "S" and len(field.value) < 20 and field.value.isdigit():
        return min(int(field.value), _LARGEST)
    return None


def _bytes(field: Field | None) -> bytes:
    return bytes(field.value) if field is not None and field.tag == "S" and len(field.value) < 256 else b""


def _text(field: Field | None) -> str:
    return _bytes(field).decode(errors="replace")
