"""Builds outgoing AMQP 0-9-1 frames. Incoming frames are parsed in `wire` and `channel`.

Bodies and properties are passed through as bytes, which preserves header types (see `fields`).
"""

import struct
from collections.abc import Iterator
from functools import lru_cache

METHOD, HEADER, BODY, HEARTBEAT = 1, 2, 3, 8
END = b"\xce"
HEARTBEAT_FRAME = b"\x08\x00\x00\x00\x00\x00\x00\xce"
PROTOCOL = b"AMQP\x00\x00\x09\x01"

# Class ID and method ID, as in the first four bytes of a method frame's payload.
CONNECTION_START, CONNECTION_START_OK = 0x000A000A, 0x000A000B
CONNECTION_TUNE, CONNECTION_TUNE_OK = 0x000A001E, 0x000A001F
CONNECTION_OPEN, CONNECTION_OPEN_OK = 0x000A0028, 0x000A0029
CONNECTION_CLOSE, CONNECTION_CLOSE_OK = 0x000A0032, 0x000A0033
CONNECTION_BLOCKED, CONNECTION_UNBLOCKED = 0x000A003C, 0x000A003D
CONNECTION_UPDATE_SECRET, CONNECTION_UPDATE_SECRET_OK = 0x000A0046, 0x000A0047
CHANNEL_OPEN, CHANNEL_OPEN_OK = 0x0014000A, 0x0014000B
CHANNEL_CLOSE, CHANNEL_CLOSE_OK = 0x00140028, 0x00140029
EXCHANGE_DECLARE, EXCHANGE_DECLARE_OK = 0x0028000A, 0x0028000B
EXCHANGE_DELETE, EXCHANGE_DELETE_OK = 0x00280014, 0x00280015
EXCHANGE_UNBIND, EXCHANGE_UNBIND_OK = 0x00280028, 0x00280033
QUEUE_DECLARE, QUEUE_DECLARE_OK = 0x0032000A, 0x0032000B
QUEUE_BIND, QUEUE_BIND_OK = 0x00320014, 0x00320015
QUEUE_UNBIND, QUEUE_UNBIND_OK = 0x00320032, 0x00320033
QUEUE_PURGE, QUEUE_PURGE_OK = 0x0032001E, 0x0032001F
QUEUE_DELETE, QUEUE_DELETE_OK = 0x00320028, 0x00320029
BASIC_QOS, BASIC_QOS_OK = 0x003C000A, 0x003C000B
BASIC_CONSUME, BASIC_CONSUME_OK = 0x003C0014, 0x003C0015
BASIC_CANCEL, BASIC_CANCEL_OK = 0x003C001E, 0x003C001F
BASIC_PUBLISH = 0x003C0028
BASIC_RETURN = 0x003C0032
BASIC_GET, BASIC_GET_OK, BASIC_GET_EMPTY = 0x003C0046, 0x003C0047, 0x003C0048
BASIC_ACK, BASIC_REJECT, BASIC_NACK = 0x003C0050, 0x003C005A, 0x003C0078
CONFIRM_SELECT, CONFIRM_SELECT_OK = 0x0055000A, 0x0055000B
TX_SELECT, TX_SELECT_OK = 0x005A000A, 0x005A000B
TX_COMMIT, TX_COMMIT_OK = 0x005A0014, 0x005A0015
TX_ROLLBACK, TX_ROLLBACK_OK = 0x005A001E, 0x005A001F

_HEAD = struct.Struct(">BHI")
_METHOD_HEAD = struct.Struct(">BHII")
_CONTENT = struct.Struct(">BHIHHQ")
_TAG = struct.Struct(">BHIIQB")
# The size of a content header frame without its properties.
HEADER_OVERHEAD = _CONTENT.size + len(END)


def encode_shortstr(text: bytes) -> bytes:
    """Encode an AMQP short string. Raises ValueError if the text exceeds 255 bytes."""
    if len(text) > 255:
        raise ValueError(f"AMQP names are limited to 255 bytes; this name has {len(text)}.")
    return bytes((len(text),)) + text


def encode_longstr(text: bytes) -> bytes:
    """Encode an AMQP long string. This also adds the length prefix to an encoded table."""
    return struct.pack(">I", len(text)) + text


def build_method_frame(channel: int, number: int, arguments: bytes = b"") -> bytes:
    return _METHOD_HEAD.pack(METHOD, channel, 4 + len(arguments), number) + arguments + END


def build_ack_or_reject_frame(channel: int, number: int, tag: int, bits: int) -> bytes:
    return _TAG.pack(METHOD, channel, 13, number, tag, bits) + END


def build_publish_frames(
    channel: int, exchange: bytes, key: bytes, properties: bytes, body: bytes, frame_max: int, bits: int
) -> bytes:
    """Return the method, header and body frames of a basic.publish. Pass `bits=1` to set the mandatory flag."""
    size, room = len(body), frame_max - 8
    method = _build_publish_method_frame(channel, exchange, key, bits)
    header = _CONTENT.pack(HEADER, channel, 12 + len(properties), 60, 0, size)
    if 0 < size <= room:
        return b"".join((method, header, properties, END, _HEAD.pack(BODY, channel, size), body, END))
    return b"".join((method, header, properties, END, *_iter_body_frames(channel, body, room)))


@lru_cache(maxsize=256)
def _build_publish_method_frame(channel: int, exchange: bytes, key: bytes, bits: int) -> bytes:
    arguments = b"\x00\x00" + encode_shortstr(exchange) + encode_shortstr(key) + bytes((bits,))
    return build_method_frame(channel, BASIC_PUBLISH, arguments)


def _iter_body_frames(channel: int, body: bytes, room: int) -> Iterator[bytes]:
    for start in range(0, len(body), room):
        part = body[start : start + room]
        yield _HEAD.pack(BODY, channel, len(part))
        yield part
        yield END
