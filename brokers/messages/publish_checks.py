"""What is left out of a message before it is published by hand or from a file, and why one can't be sent. Pure.

Some properties make a broker close the channel, and everything that was sent after such a message is lost. So they are
found before.
"""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import Final

from brokers.messages.death_history import DEATH, DEATHS, with_deaths
from brokers.messages.replay.outgoing import DROPPED_HEADERS
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.amqp.properties import decode, edited, headers_of, raw_headers
from brokers.rabbitmq.capabilities import release_of
from brokers.rabbitmq.deaths import came_from, first_target

_MIB: Final = 1 << 20
_OFFSET: Final = b"x-stream-offset"
_HISTORY: Final = frozenset({DEATH, DEATHS})
_COPIES: Final = frozenset({b"CC", b"BCC"})
_EXPIRATION: Final = re.compile(rb"\+?[0-9]{1,18}")
# Ten years: more makes the broker close the channel [measured on 3.10, 4.0 and 4.3].
_LONGEST_MS: Final = 315_360_000_000


@dataclass(frozen=True, slots=True)
class Rules:
    """What the broker accepts from the user that publishes. `username` may bear only its own name in `user_id`."""

    version: str
    username: str
    impersonates: bool = False

    @property
    def largest(self) -> int:
        """The largest body, in bytes, unless the broker is set otherwise."""
        release = release_of(self.version)
        return (128 if release and release < (4, 0) else 16) * _MIB


@dataclass(frozen=True, slots=True)
class CheckedProperties:
    """Properties as they are to be sent; `refusal` is a sentence where the message can't be."""

    properties: bytes
    refusal: str = ""


def check_properties(letter: Letter, rules: Rules) -> CheckedProperties:
    """Return a message's properties without what must not be published.

    These are a broker's own death headers, and the CC and BCC of a message that has them: those queues had their copy.
    The deaths are kept under a name of ours. `user_id` goes where it is somebody else's. All else stays byte for byte.
    """
    properties = letter.properties
    if len(letter.body) > rules.largest:
        size = f"{len(letter.body) / _MIB:,.1f}"
        return CheckedProperties(
            properties,
            f"The body is {size} MiB, but RabbitMQ {rules.version} accepts at most {rules.largest // _MIB} MiB.",
        )
    try:
        decoded = decode(properties)
        headers = decoded.headers or ()
        for name, value in headers:
            if name in _COPIES and value.tag != "A":
                return CheckedProperties(
                    properties, f"The {name.decode()} header must be an array, or RabbitMQ rejects the message."
                )
        if decoded.expiration is not None and not _EXPIRATION.fullmatch(decoded.expiration):
            text = decoded.expiration[:40].decode(errors="replace")
            return CheckedProperties(properties, f"The expiration must be a number of milliseconds, not {text!r}.")
        if decoded.expiration is not None and int(decoded.expiration) > _LONGEST_MS:
            return CheckedProperties(properties, "The expiration exceeds RabbitMQ's limit of ten years.")
        if decoded.delivery_mode not in {None, 1, 2} and release_of(rules.version) < (4, 0):
            return CheckedProperties(properties, f"The delivery_mode must be 1 or 2, not {decoded.delivery_mode}.")
        foreign = decoded.user_id is not None and decoded.user_id != rules.username.encode()
        drop = frozenset({"user_id"}) if foreign and not rules.impersonates else frozenset()
        died = any(name in DROPPED_HEADERS and name not in _COPIES for name, _ in headers)
        if not drop and not died and all(name != _OFFSET for name, _ in headers):
            return CheckedProperties(properties)
        dropped = (DROPPED_HEADERS if died else frozenset()) | {_OFFSET}
        history = _history(properties) if died else {}
        return CheckedProperties(edited(properties, drop=drop, drop_headers=dropped, set_headers=history))
    except CodecError as error:
        return CheckedProperties(properties, f"The properties can't be read: {error}")


def shortened(properties: bytes) -> bytes:
    """Return properties that keep where a message was first published to, and not its deaths. Raises CodecError."""
    origin = came_from(with_deaths(headers_of(properties)))
    first = first_target(origin.exchange, origin.routing_key) if origin else {}
    return edited(properties, drop_headers=_HISTORY, set_headers=first)


def _history(properties: bytes) -> dict[bytes, bytes]:
    """Return the header that keeps a message's deaths, the latest before those that a replay had kept."""
    raw = raw_headers(properties, _HISTORY)
    death, before = raw.get(DEATH, b""), raw.get(DEATHS, b"")
    members = b"".join(array[5:] for array in (death, before) if array[:1] == b"A")
    return {DEATHS: b"A" + len(members).to_bytes(4, "big") + members} if members else {}
