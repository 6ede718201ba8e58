"""Reads the properties and headers that select a body's decoder."""

from functools import lru_cache
from typing import Final

from brokers.messages.content.decoding.selection import BodyHints
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import split_properties
from brokers.rabbitmq.libraries.catalog import TYPE_HEADERS

_TYPE_HEADERS: Final = tuple(dict.fromkeys((b"type", *TYPE_HEADERS, b"messageType", b"X-Protobuf-Message")))
_SOURCE_QUEUE: Final = b"x-first-death-queue"
_HINT_HEADERS: Final = frozenset((*_TYPE_HEADERS, _SOURCE_QUEUE))


def build_decoding_hints(properties: bytes, queue: str) -> BodyHints:
    try:
        values, headers = split_properties(properties)
    except CodecError:
        return BodyHints(queues=(queue,))
    texts = values.get("content_type", b""), values.get("content_encoding", b""), values.get("type", b"")
    raw = [(name, value[:1005]) for name, value in headers if name in _HINT_HEADERS]
    return _decode_hints(texts, tuple(raw), queue)


@lru_cache(maxsize=256)
def _decode_hints(texts: tuple[bytes, ...], raw_headers: tuple[tuple[bytes, bytes], ...], queue: str) -> BodyHints:
    content_type, encoding, kind = (text.decode(errors="replace") for text in texts)
    raw = dict(reversed(raw_headers))
    # A raw string starts with a type tag and a 4-byte length.
    headers = {name: value[5:].decode(errors="replace") for name, value in raw.items() if value[:1] in b"Sx"}
    types = (kind, *(headers.get(name, "") for name in _TYPE_HEADERS))
    return BodyHints(content_type, encoding, tuple(filter(None, types)), (queue, headers.get(_SOURCE_QUEUE, "")))
