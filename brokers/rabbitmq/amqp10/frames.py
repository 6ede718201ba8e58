"""Builds AMQP 1.0 frames, and converts the errors that they report."""

import struct
from typing import Any, Final

from brokers.rabbitmq.amqp.errors import build_close_error
from brokers.rabbitmq.amqp10 import codec
from brokers.rabbitmq.amqp10.codec import Described
from brokers.rabbitmq.errors import BrokerError

FRAME: Final = struct.Struct(">IBBH")
OPEN, BEGIN, ATTACH, FLOW, TRANSFER, DISPOSITION, DETACH, END, CLOSE = range(0x10, 0x19)
ACCEPTED, REJECTED, RELEASED = 0x24, 0x25, 0x26
# The fields of the longest performative.
_FIELDS: Final = 14
_REPLY_CODES: Final = {
    "amqp:unauthorized-access": 403,
    "amqp:not-found": 404,
    "amqp:resource-deleted": 404,
    "amqp:resource-locked": 405,
}


def build_frame(channel: int, code: int, fields: list[Any], *, kind: int = 0) -> bytes:
    body = codec.encode(Described(code, fields))
    return FRAME.pack(FRAME.size + len(body), 2, kind, channel) + body


def decode_fields(fields: list[bytes]) -> list[Any]:
    """Decode a performative's fields. The omitted ones are None. Raises CodecError."""
    return [*map(codec.decode, fields), *[None] * (_FIELDS - len(fields))]


def subtract_serials(later: int, earlier: int) -> int:
    """Serial numbers wrap around, and RabbitMQ starts some just below 2³²."""
    return (later - earlier + 2**31) % 2**32 - 2**31


def describe_error(error: Described) -> str:
    return str([*error.value, None][1] or error.value[0])


def convert_error(error: Described, where: str, *, is_connection: bool = False) -> BrokerError:
    """Return what the same failure raises over AMQP 0-9-1."""
    text = describe_error(error)
    code = _REPLY_CODES.get(error.value[0], 406)
    if is_connection and code != 403:
        # The text of a crash quotes the message that caused it.
        code, text = (541, "INTERNAL_ERROR") if text.startswith("Session error") else (320, text)
    return build_close_error(code, text, where, connection=is_connection)
