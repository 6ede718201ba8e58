"""What a letter looks like when it is published again, and where it goes. Pure.

Left out: the broker's death headers (3.10 believes them, and drops the message or crashes the queue), CC and BCC (they
would copy it again to those who had their copy), `expiration`, and `user_id` unless the user may act for others. Their
history is kept under names of ours; everything else goes on byte for byte.
"""

from __future__ import annotations

from dataclasses import dataclass
from functools import lru_cache
from typing import Final

from brokers.messages.death_history import DEATH, DEATHS
from brokers.messages.replay.spec import Target
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError, Field, decode_value, encode_value
from brokers.rabbitmq.amqp.properties import edited, raw_headers, raw_text
from brokers.rabbitmq.deaths import DEATH_HEADERS, ORIGIN_HEADERS, Origin, came_from, first_target

# The same for each try to send a letter, so that a consumer can tell a double from a new one.
REPLAY_KEY: Final = b"x-warren-replay-key"
# The replay that sent it last: so letters that died again are told from others.
SENT_BY: Final = b"x-warren-replay"
# How often it was replayed, this time included.
REPLAYS: Final = b"x-warren-replays"

_READ: Final = ORIGIN_HEADERS | {b"x-delivery-count", REPLAY_KEY, REPLAYS, DEATHS}
_KEY: Final = frozenset({REPLAY_KEY})
DROPPED_HEADERS: Final = DEATH_HEADERS | {b"CC", b"BCC"}
_DROP: Final = frozenset({"expiration"})
_DROP_WITH_USER: Final = _DROP | {"user_id"}
# Older deaths are let go beyond this, so that headers don't grow for ever; bytes.
_MOST_HISTORY: Final = 8192


@dataclass(slots=True)
class Outgoing:
    """A letter ready to be published; `held` says why it must not be. `key` is its replay key.

    `died_in`: the queue in which it died first, empty where its headers don't tell.
    """

    exchange: bytes
    routing_key: bytes
    properties: bytes
    key: bytes
    replays: int
    delivery_count: int | None
    held: str = ""
    message_id: bytes = b""
    died_in: str = ""


class Preparer:
    """Prepares the letters of one replay."""

    def __init__(self, target: Target, token: str, *, hold_after: int, impersonates: bool) -> None:
        self._target = target
        # Letters leave their queue and are not sent.
        self.deletes = not target.publishes
        self._token = token
        self._hold_after = hold_after
        self._drop = _DROP if impersonates else _DROP_WITH_USER
        self._queue = target.queue.encode()
        self._exchange = target.exchange.encode()
        self._own_key = None if target.key is None else target.key.encode()
        self._replay = encode_value(Field("S", token.encode()))

    def prepare(self, letter: Delivery, number: str, key: str = "") -> Outgoing:
        """Return a letter as it is to be published.

        `key` is the replay key of an earlier try to send it; else it keeps its own, or gets one that ends in `number`.
        """
        try:
            raw = raw_headers(letter.properties, _READ)
            replays = _number(raw.get(REPLAYS)) or 0
            count = _number(raw.get(b"x-delivery-count"))
            exchange, routing_key, why_held = self._place(letter, raw)
            own = raw.get(REPLAY_KEY)
            if key or own is None:
                own = encode_value(Field("S", (key or f"{self._token}-{number}").encode()))
            added: dict[bytes, Field | bytes] = {
                REPLAY_KEY: own,
                REPLAYS: _counted(replays + 1),
                SENT_BY: self._replay,
            }
            history = _history(raw.get(DEATH), raw.get(DEATHS))
            if history:
                added[DEATHS] = history
            origin = _origin_in(raw)
            if origin is None and (exchange, routing_key) != (letter.exchange, letter.routing_key):
                added |= first_target(letter.exchange, letter.routing_key)
            # A message that never died is moved, not replayed: its time to live goes on to mean what it meant.
            died = bool(history) or (origin is not None and origin.died)
            drop = self._drop if died else self._drop - _DROP
            properties = edited(letter.properties, drop=drop, drop_headers=DROPPED_HEADERS, set_headers=added)
            message_id = raw_text(letter.properties, "message_id") or b""
        except CodecError as error:
            return Outgoing(b"", b"", letter.properties, b"", 0, None, f"The headers can't be read: {error}")
        if replays >= self._hold_after and died and not why_held:
            why_held = f"Already replayed {replays} times, and failed again each time."
        died_in = origin.queue if origin else ""
        return Outgoing(exchange, routing_key, properties, own[5:], replays, count, why_held, message_id, died_in)

    def _place(self, letter: Delivery, raw: dict[bytes, bytes]) -> tuple[bytes, bytes, str]:
        target = self._target
        if self.deletes:
            return b"", b"", ""
        if target.kind == "queue":
            return b"", self._queue, ""
        if target.kind == "exchange":
            key = self._own_key
            if key is None:
                origin = _origin_in(raw)
                key = origin.routing_key if origin else letter.routing_key
            return self._exchange, key, ""
        origin = _origin_in(raw)
        if origin is None:
            return b"", b"", "The headers don't record where the message came from. Choose a target queue or exchange."
        if target.kind == "own_queue" and origin.queue:
            return b"", origin.queue.encode(), ""
        return origin.exchange, origin.routing_key, ""


def _origin_in(raw: dict[bytes, bytes]) -> Origin | None:
    """Return where a letter came from. One that was put back from the inbox has its deaths under our name."""
    headers = {name: value for name, value in raw.items() if name in ORIGIN_HEADERS}
    if DEATH not in headers and DEATHS in raw:
        headers[DEATH] = raw[DEATHS]
    return _origin(tuple(headers.items()))


def key_of(properties: bytes) -> bytes:
    """Return the replay key that a published letter bears. Raises CodecError."""
    return raw_headers(properties, _KEY).get(REPLAY_KEY, b"")[5:]


@lru_cache(maxsize=4096)
def _origin(headers: tuple[tuple[bytes, bytes], ...]) -> Origin | None:
    """Letters that died in the same second for the same reason share these headers to the byte."""
    return came_from(tuple((name, decode_value(raw)) for name, raw in headers))


@lru_cache(maxsize=64)
def _counted(replays: int) -> bytes:
    return encode_value(Field("I", replays))


def _number(raw: bytes | None) -> int | None:
    if raw is None:
        return None
    value = decode_value(raw).value
    return value if isinstance(value, int) and not isinstance(value, bool) else None


def _history(death: bytes | None, before: bytes | None) -> bytes | None:
    """Lay the deaths of this time before those that were kept; each is an AMQP array, as bytes."""
    if death is None or death[:1] != b"A":
        return before
    if before is None or before[:1] != b"A" or len(death) + len(before) > _MOST_HISTORY:
        return death
    members = death[5:] + before[5:]
    return b"A" + len(members).to_bytes(4, "big") + members
