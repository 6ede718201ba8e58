"""Validates and cleans the properties of messages that are published manually or from a file.

Invalid properties can make the broker close the channel, and any later messages on that channel would be lost.
"""

import re
from dataclasses import dataclass
from typing import Final

from brokers.messages.content.death_history import restore_death_header
from brokers.messages.content.replay_headers import DROPPED_HEADERS
from brokers.messages.identity import COUNT_HEADERS
from brokers.rabbitmq.amqp.fields import CodecError, Field
from brokers.rabbitmq.amqp.frames import HEADER_OVERHEAD
from brokers.rabbitmq.amqp.properties import (
    Properties,
    decode_headers,
    decode_properties,
    edit_properties,
    get_original,
    get_raw_headers,
)
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.amqp10.connection import has_amqp10
from brokers.rabbitmq.amqp10.message import build_payload
from brokers.rabbitmq.dead_letters.deaths import (
    DEATH,
    DEATH_HEADERS,
    DEATHS,
    FAILED_IN,
    FIRST_USER,
    build_origin_headers,
    find_message_origin,
)
from brokers.rabbitmq.versions import parse_major_minor_version

_MIB: Final = 1 << 20
_OFFSET: Final = b"x-stream-offset"
_HISTORY: Final = frozenset({DEATH, DEATHS, FAILED_IN})
_COPIES: Final = frozenset({b"CC", b"BCC"})
_EXPIRATION: Final = re.compile(rb"\+?[0-9]{1,18}")
# Ten years. A larger value makes the broker close the channel (measured on 3.10, 4.0 and 4.3).
_LONGEST_MS: Final = 315_360_000_000
_NEEDS_AMQP10: Final = (
    "An AMQP 1.0 message requires RabbitMQ 4.0 or later. To publish it over AMQP 0-9-1, without its types and with "
    "fields such as subject as headers, remove properties.amqp10."
)


@dataclass(frozen=True, slots=True)
class PublishRules:
    """What the broker accepts from a publisher. A `user_id` must equal `username`, unless the user `impersonates`."""

    version: str
    username: str
    impersonates: bool = False

    @property
    def max_body_size(self) -> int:
        """The broker's default limit on body size, in bytes."""
        release = parse_major_minor_version(self.version)
        return (128 if release and release < (4, 0) else 16) * _MIB

    def accepts_user(self, user_id: bytes) -> bool:
        return self.impersonates or user_id == self.username.encode()


@dataclass(frozen=True, slots=True)
class CheckedProperties:
    """A message's cleaned properties, with an error message in `refusal` if it can't be published."""

    properties: bytes
    refusal: str = ""


def check_message(
    message: RawMessage, rules: PublishRules, frame_max: int, *, keeps_deaths: bool = False
) -> CheckedProperties:
    """Run `check_properties`, and check that the result fits in one AMQP frame."""
    checked = check_properties(message, rules, keeps_deaths=keeps_deaths)
    max_size = frame_max - HEADER_OVERHEAD
    if checked.refusal or len(checked.properties) <= max_size or get_original(checked.properties):
        return checked
    if keeps_deaths:
        return check_message(message, rules, frame_max)
    # Drop Warren's own headers rather than fail the publish.
    properties = strip_death_history(checked.properties)
    refusal = f"The headers and properties exceed RabbitMQ's limit of {frame_max >> 10} KiB."
    return CheckedProperties(properties, refusal if len(properties) > max_size else "")


def check_properties(message: RawMessage, rules: PublishRules, *, keeps_deaths: bool = False) -> CheckedProperties:
    """Validate a message's properties and remove those that must not be published.

    - RabbitMQ's dead-letter headers are removed. The x-death entries are kept in the x-warren-deaths header. With
      `keeps_deaths`, only the delivery counts are removed.
    - The CC and BCC headers are removed from dead-lettered messages, because the queues they route to already have a
      copy.
    - `user_id` moves to a header if it differs from the publishing user and impersonation is not allowed.

    Everything else is kept byte for byte.
    """
    properties = message.properties
    if len(message.body) > rules.max_body_size:
        size = f"{len(message.body) / _MIB:,.1f}"
        return CheckedProperties(
            properties,
            f"The body is {size} MiB, but RabbitMQ {rules.version} accepts at most {rules.max_body_size // _MIB} MiB.",
        )
    try:
        decoded = decode_properties(properties)
        if refusal := _find_refusal(decoded, rules):
            return CheckedProperties(properties, refusal)
        if decoded.amqp10 is not None:
            build_payload(properties, b"")
        added: dict[bytes, Field | bytes] = {}
        if decoded.user_id is not None and not rules.accepts_user(decoded.user_id):
            added[FIRST_USER] = Field("S", decoded.user_id)
        drop = frozenset({"user_id"}) if added else frozenset()
        names = {name for name, _ in decoded.headers or ()}
        died = not keeps_deaths and not names.isdisjoint(DEATH_HEADERS)
        dropped = (DROPPED_HEADERS if died else COUNT_HEADERS) | {_OFFSET}
        if not drop and names.isdisjoint(dropped):
            return CheckedProperties(properties)
        added |= _build_death_history_header(properties) if died else {}
        return CheckedProperties(edit_properties(properties, drop=drop, drop_headers=dropped, set_headers=added))
    except CodecError as error:
        return CheckedProperties(properties, f"The properties can't be read: {error}")


def _find_refusal(decoded: Properties, rules: PublishRules) -> str:
    if decoded.amqp10 is not None and rules.version and not has_amqp10(rules.version):
        return _NEEDS_AMQP10
    for name, value in decoded.headers or ():
        if name in _COPIES and value.tag != "A":
            return f"The {name.decode()} header must be an array, or RabbitMQ rejects the message."
    if decoded.expiration is not None and not _EXPIRATION.fullmatch(decoded.expiration):
        text = decoded.expiration[:40].decode(errors="replace")
        return f"The expiration must be a number of milliseconds, not {text!r}."
    if decoded.expiration is not None and int(decoded.expiration) > _LONGEST_MS:
        return "The expiration exceeds RabbitMQ's limit of ten years."
    if decoded.delivery_mode not in {None, 1, 2} and parse_major_minor_version(rules.version) < (4, 0):
        return f"The delivery_mode must be 1 or 2, not {decoded.delivery_mode}."
    return ""


def strip_death_history(properties: bytes) -> bytes:
    """Keep only the original exchange and routing key of the dead-letter history. Raises CodecError."""
    origin = find_message_origin(restore_death_header(decode_headers(properties)))
    first = build_origin_headers(origin.exchange, origin.routing_key) if origin else {}
    return edit_properties(properties, drop_headers=_HISTORY | {FIRST_USER}, set_headers=first)


def _build_death_history_header(properties: bytes) -> dict[bytes, bytes]:
    """Build the x-warren-deaths header by prepending the message's x-death entries to its existing value."""
    raw = get_raw_headers(properties, _HISTORY)
    death, before = raw.get(DEATH, b""), raw.get(DEATHS, b"")
    members = b"".join(array[5:] for array in (death, before) if array[:1] == b"A")
    return {DEATHS: b"A" + len(members).to_bytes(4, "big") + members} if members else {}
