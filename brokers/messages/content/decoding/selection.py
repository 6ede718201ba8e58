"""Selects the decoder for a message from the decoding rules and the message's properties."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Any, Final

from brokers.messages.content.decoding import avro, protobuf, self_describing
from brokers.messages.content.decoding.framing import strip_framing
from brokers.messages.content.decoding.values import DecodeError
from brokers.messages.content.models import BodyFormat, DecodingRule
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import split_properties
from brokers.rabbitmq.libraries.catalog import TYPE_HEADERS

Schema = avro.AvroSchema | protobuf.ProtobufSchema

_CONTENT_TYPES: Final = {
    "proto": BodyFormat.PROTOBUF,
    "avro": BodyFormat.AVRO,
    "msgpack": BodyFormat.MESSAGEPACK,
    "messagepack": BodyFormat.MESSAGEPACK,
    "cbor": BodyFormat.CBOR,
}
_TYPE_PARAMETER: Final = re.compile(r";\s*(?:proto|messagetype|type)=\"?([\w./]+)", re.IGNORECASE)
_TYPE_HEADERS: Final = tuple(dict.fromkeys((b"type", *TYPE_HEADERS, b"messageType", b"X-Protobuf-Message")))
_SOURCE_QUEUE: Final = b"x-first-death-queue"
_HINT_HEADERS: Final = frozenset((*_TYPE_HEADERS, _SOURCE_QUEUE))
_CBOR_MAGIC: Final = b"\xd9\xd9\xf7"
_MESSAGEPACK_CONTAINERS: Final = frozenset((*range(0x81, 0x90), *range(0x91, 0xA0), *range(0xDC, 0xE0)))


@dataclass(frozen=True, slots=True)
class BodyHints:
    """The properties that select a decoder. `queues` has the current queue and, after dead-lettering, the original."""

    content_type: str = ""
    content_encoding: str = ""
    message_types: tuple[str, ...] = ()
    queues: tuple[str, ...] = ()

    @property
    def media_type(self) -> str:
        """The content type without parameters, in lowercase."""
        return self.content_type.partition(";")[0].strip().lower()

    @property
    def has_text_content_type(self) -> bool:
        return self.media_type.startswith("text/") or "json" in self.media_type or "xml" in self.media_type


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


@dataclass(frozen=True, slots=True)
class Decoder:
    format: BodyFormat
    schema: Schema | None = None
    type_name: str = ""

    @property
    def label(self) -> str:
        """The format and type, such as `Protobuf (shop.Order)`."""
        detail = self.type_name or ("no schema" if self.format is BodyFormat.PROTOBUF else "")
        return f"{self.format.label} ({detail})" if detail else self.format.label

    def decode(self, data: bytes) -> Any:
        """Decode a body to JSON values. The body may start with a schema ID. Raises DecodeError."""
        try:
            return self._decode_payload(data)
        except DecodeError:
            payload = strip_framing(data, self.format)
            if payload is None:
                raise
            return self._decode_payload(payload)

    def _decode_payload(self, data: bytes) -> Any:
        if self.format is BodyFormat.AVRO and data.startswith(avro.CONTAINER_MAGIC):
            return avro.decode_container_file(data)
        if self.schema is not None:
            return self.schema.decode(data, self.type_name)
        if self.format is BodyFormat.AVRO:
            raise DecodeError("No schema matches this message. An administrator can add one in Settings › Messages.")
        return _WITHOUT_SCHEMA[self.format](data)


_WITHOUT_SCHEMA: Final[Mapping[BodyFormat, Callable[[bytes], Any]]] = {
    BodyFormat.PROTOBUF: protobuf.decode_without_schema,
    BodyFormat.MESSAGEPACK: self_describing.decode_messagepack,
    BodyFormat.CBOR: self_describing.decode_cbor,
}


@dataclass(frozen=True, slots=True)
class Decoders:
    """The decoders that are configured for message bodies.

    - `rules`: the decoding rules, as (message attribute, glob pattern, decoder) tuples.
    - `by_type`: the decoder for each type name in the uploaded schemas.
    """

    rules: Sequence[tuple[str, str, Decoder]]
    by_type: Mapping[str, Decoder]

    def select_decoder(self, hints: BodyHints) -> Decoder | None:
        for_content_type = self._find_decoder_by_rule(
            DecodingRule.Match.CONTENT_TYPE, (hints.content_type, hints.media_type)
        )
        if hints.has_text_content_type:
            return for_content_type
        types = (*hints.message_types, *_TYPE_PARAMETER.findall(hints.content_type))
        declared = next((found for word, found in _CONTENT_TYPES.items() if word in hints.media_type), None)
        candidates = (
            self._find_decoder_by_rule(DecodingRule.Match.MESSAGE_TYPE, types),
            *(self.by_type.get(name.rpartition("/")[2]) for name in types),
            for_content_type,
            self._find_decoder_by_rule(DecodingRule.Match.QUEUE, hints.queues),
        )
        for decoder in candidates:
            if decoder is not None and (declared in {None, decoder.format} or decoder is for_content_type):
                return decoder
        return Decoder(declared) if declared else None

    def _find_decoder_by_rule(self, match: str, values: Sequence[str]) -> Decoder | None:
        for rule_match, pattern, decoder in self.rules:
            if rule_match == match and any(value and fnmatchcase(value, pattern) for value in values):
                return decoder
        return None


def guess_decoders(data: bytes) -> list[Decoder]:
    """Return the decoders to try on binary data of an unknown format.

    CBOR is tried only if the data starts with its magic number, because about half of all random data is valid CBOR.
    """
    if data.startswith(avro.CONTAINER_MAGIC):
        return [Decoder(BodyFormat.AVRO)]
    data = strip_framing(data) or data
    if not data.strip(b"\0"):
        return []
    if data.startswith(_CBOR_MAGIC):
        return [Decoder(BodyFormat.CBOR)]
    if data[0] in _MESSAGEPACK_CONTAINERS:
        return [Decoder(BodyFormat.MESSAGEPACK), Decoder(BodyFormat.PROTOBUF)]
    return [Decoder(BodyFormat.PROTOBUF)]
