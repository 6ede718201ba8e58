"""Compares stored messages with what a replay would publish."""

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, fields, replace
from functools import cache
from typing import Final, Literal

from brokers.messages.content.reading import ContentReader
from brokers.messages.sending.preparing.header_edits import (
    is_likely_retry_counter,
    is_number,
    iter_header_paths,
    shows_a_retry,
)
from brokers.messages.sending.preparing.selection_filter import format_header_value
from brokers.rabbitmq.amqp.fields import Field, encode_table, encode_value
from brokers.rabbitmq.amqp.properties import Properties, decode_headers, decode_properties, replace_headers
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.deaths import parse_deaths
from brokers.rabbitmq.libraries import read_message

Part = Literal["exchange", "routing_key", "property", "header", "body"]
Action = Literal["added", "removed", "changed"]
_Parts = dict[tuple[Part, str], Field]

_MAX_LISTED: Final = 200
_MAX_VALUE_LENGTH: Final = 120
_PROPERTY_NAMES: Final = tuple(field.name for field in fields(Properties) if field.name not in {"headers", "amqp10"})


@dataclass(frozen=True, slots=True)
class Change:
    """A difference in `count` messages. `before` and `after` are the masked values of one of them.

    The exchange, routing key and expiration are compared with those that the consumer first received.
    """

    part: Part
    name: str
    action: Action
    before: str
    after: str
    count: int = 0


@dataclass(frozen=True, slots=True)
class KeptHeader:
    """A header that `count` messages are sent with unchanged. `value` is the masked value of one of them."""

    name: str
    value: str
    can_reset: bool
    is_retry_counter: bool
    shows_a_retry: bool = False
    count: int = 0


class ChangeCounter:
    """Sums up the differences of many messages."""

    def __init__(self, reader: ContentReader) -> None:
        self._reader = reader
        self._changes: dict[tuple[Part, str, Action], Change] = {}
        self._kept: dict[str, KeptHeader] = {}
        self._counts: Counter[object] = Counter()

    @property
    def changes(self) -> tuple[Change, ...]:
        return tuple(replace(change, count=self._counts[key]) for key, change in self._changes.items())

    @property
    def kept_headers(self) -> tuple[KeptHeader, ...]:
        """The likely retry counters come first."""
        headers = [replace(header, count=self._counts[name]) for name, header in self._kept.items()]
        return tuple(sorted(headers, key=lambda header: (not header.is_retry_counter, header.name)))

    def add(self, stored: RawMessage, sent: RawMessage, count: int = 1) -> None:
        """Add a message that stands for `count` messages. Raises CodecError."""
        before = _read_original_expiration(stored) | _split_message(stored)
        after = _split_message(sent)
        # Masking is slow, and only the first example of each difference needs it.
        masked_before = cache(lambda: _read_original_expiration(stored) | self._mask(stored))
        masked_after = cache(lambda: self._mask(_prepend_headers(sent, stored)))
        for key, action in _iter_differences(before, after):
            part, name = key
            if action is not None:
                self._counts[part, name, action] += count
                if (part, name, action) not in self._changes and len(self._changes) < _MAX_LISTED:
                    old = _format_part(masked_before(), key)
                    new = "" if action == "removed" else _format_part(masked_after(), key)
                    self._changes[part, name, action] = Change(part, name, action, old, new)
            elif part == "header":
                self._counts[name] += count
                is_counter = is_likely_retry_counter(name, before[key])
                is_retry = is_counter and shows_a_retry(name, before[key])
                if self._is_better_example(name, is_counter=is_counter, is_retry=is_retry):
                    value = _format_part(masked_before(), key)
                    self._kept[name] = KeptHeader(name, value, is_number(before[key]), is_counter, is_retry)

    def _is_better_example(self, name: str, *, is_counter: bool, is_retry: bool) -> bool:
        if kept := self._kept.get(name):
            return (is_counter, is_retry) > (kept.is_retry_counter, kept.shows_a_retry)
        return len(self._kept) < _MAX_LISTED

    def _mask(self, message: RawMessage) -> _Parts:
        # Only the body's size is shown, which masking would change.
        return _split_message(replace(self._reader.read(message).masked_message, body=message.body))


def _prepend_headers(sent: RawMessage, stored: RawMessage) -> RawMessage:
    """Masking hides a sensitive header's value everywhere in its message, so it must see the removed headers too."""
    headers = (*(decode_headers(stored.properties) or ()), *(decode_headers(sent.properties) or ()))
    return replace(sent, properties=replace_headers(sent.properties, encode_table(headers)))


def _read_original_expiration(message: RawMessage) -> _Parts:
    """RabbitMQ moves the expiration into `x-death` when it dead-letters a message."""
    read = read_message(message.properties, message.body)
    saved = [library.read_expiration(read) for library in read.libraries if library.read_expiration]
    for expiration in (*saved, *(death.expiration for death in parse_deaths(decode_headers(message.properties)))):
        if expiration and expiration.isdecimal():
            return {("property", "expiration"): Field("S", expiration.encode())}
    return {}


def _split_message(message: RawMessage) -> _Parts:
    properties = decode_properties(message.properties)
    parts: _Parts = {
        ("exchange", ""): Field("S", message.exchange),
        ("routing_key", ""): Field("S", message.routing_key),
        ("body", ""): Field("x", message.body),
    }
    for name in _PROPERTY_NAMES:
        value = getattr(properties, name)
        if value is not None:
            parts["property", name] = Field("S", value if isinstance(value, bytes) else str(value).encode())
    for path, field in iter_header_paths(properties.headers or ()):
        parts["header", path] = field
    return parts


def _iter_differences(before: _Parts, after: _Parts) -> Iterator[tuple[tuple[Part, str], Action | None]]:
    """Yield each part with its change, or with None. A changed table is reported through its fields."""
    for key in before | after:
        old = before.get(key)
        new = after.get(key)
        if old is None:
            yield key, "added"
        elif new is None:
            yield key, "removed"
        # NaN is not equal to itself, but its encoding is.
        elif old == new or old.tag == new.tag == "F" or encode_value(old) == encode_value(new):
            yield key, None
        else:
            yield key, "changed"


def _format_part(parts: _Parts, key: tuple[Part, str]) -> str:
    field = parts.get(key)
    if field is None:
        return ""
    if key[0] == "body":
        return f"{len(field.value):,} bytes"
    if field.tag == "A":
        return "(array)"
    if field.tag == "F":
        return "(table)"
    text = format_header_value(field)
    if len(text) > _MAX_VALUE_LENGTH:
        return f"{text[:_MAX_VALUE_LENGTH]}…"
    return text
