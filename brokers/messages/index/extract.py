"""Extracts the searchable data from a scanned message, with personal data masked."""

import re
from collections.abc import Iterator, Sequence
from hashlib import blake2b
from itertools import islice
from typing import Final

import msgspec

from brokers.messages.content import grouping
from brokers.messages.content.failure_time import read_failure_time
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.reading import Content, ContentReader
from brokers.messages.content.replay_headers import decode_count, read_arrival_id
from brokers.messages.index.index import GroupSummary, Route
from brokers.rabbitmq.amqp.fields import CodecError, decode_value
from brokers.rabbitmq.amqp.properties import get_raw_headers, get_text_property, split_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.dead_letters.deaths import ORIGIN_HEADERS, REPLAYS, Origin
from brokers.rabbitmq.libraries.base import build_queue_origin
from brokers.rabbitmq.libraries.catalog import MARKER_HEADERS, TYPE_HEADERS

# Increase this when the analysis changes, so that stored scans are analyzed again.
_FORMAT: Final = 3
MAX_SEARCHED_BODY: Final = 256 << 10
_MAX_VALUES: Final = 2000
MAX_VALUE_TEXT: Final = 500
_MAX_KEY_FIELD_TEXT: Final = 120
# Separates the values of a field that is inside an array.
SEPARATOR: Final = ", "
# The field that holds the exception message.
ERROR: Final = "error"
# At most half the size of the caches of parsed properties. Each message can decompress to `MAX_BYTES`.
_BATCH: Final = 16
_LONG_TEXT: Final = 40
_ASCII: Final = bytes(range(0x80))
_MAX_MESSAGE: Final = 500
_REPLAYS_HEADER: Final = frozenset({REPLAYS})
_PROPERTIES: Final = ("message_id", "type", "app_id", "user_id", "content_type", "correlation_id", "reply_to")
# These define the group or describe the failure, so they would always look distinctive.
_GROUP_FIELDS: Final = frozenset(
    {f"header.{name.decode()}" for name in (*ORIGIN_HEADERS, *TYPE_HEADERS, *MARKER_HEADERS)}
    | {"source_queue", "message_type", "reason", "property.type", "property.message_id"}
)
_FAILURE_FIELD: Final = re.compile(
    r"exception|error|trace(back)?$|fault|rejection|poison|-death|x-warren-|x-original-|time(stamp)?$", re.IGNORECASE
)


class IndexEntry(msgspec.Struct, frozen=True):
    """A message's entry in a scan. Only `route` is unmasked, because a replay needs the real exchange and key."""

    group_key: str
    failed_s: int | None
    route: Route | None
    replay_token: str
    replays: int
    fields: dict[str, str]
    search_text: str
    is_cut: bool
    content_hash: int


def get_analysis_version(reader: ContentReader) -> str:
    """Return a version that changes with the analysis code, masking rules and schemas, and so outdates stored scans."""
    return f"{_FORMAT}.{grouping.VERSION}.{reader.version}"


def extract_index_entry(reader: ContentReader, message: RawMessage) -> IndexEntry:
    return _extract_batch(reader, [message])[0]


def extract_group_entry(reader: ContentReader, message: RawMessage) -> IndexEntry:
    """Return an entry without fields or text. That avoids masking, so the routing key is hidden if it may need it."""
    content = reader.read(message)
    route = _build_route(content.unmasked_origin, content.unmasked_source_queue, message)
    if route and reader.has_masking_rules:
        route = msgspec.structs.replace(route, masked_key=MASK.encode())
    return IndexEntry(
        group_key=content.group_key,
        failed_s=read_failure_time(message.properties, message.body),
        route=route,
        replay_token=read_arrival_id(message.properties, reader.queue),
        replays=_read_replay_count(message.properties),
        fields={},
        search_text="",
        is_cut=False,
        content_hash=_hash_content(message),
    )


def read_error_kind(content: Content) -> str:
    """Return the exception's type, or else the first word of its message."""
    return content.failure_group.exception or "".join(content.failure_details.message.split()[:1])


def iter_index_entries(reader: ContentReader, messages: Sequence[RawMessage]) -> Iterator[IndexEntry]:
    for start in range(0, len(messages), _BATCH):
        yield from _extract_batch(reader, messages[start : start + _BATCH])


def _extract_batch(reader: ContentReader, messages: Sequence[RawMessage]) -> list[IndexEntry]:
    """Run each step for all messages before the next step, which measures about a third faster than one by one."""
    tokens = [read_arrival_id(message.properties, reader.queue) for message in messages]
    times = [read_failure_time(message.properties, message.body) for message in messages]
    contents = [reader.read(message) for message in messages]
    sizes = [max(content.size, len(content.body.data)) for content in contents]
    keys = [content.group_key for content in contents]
    routes = [_build_routes(content) for content in contents]
    metadata = [_build_metadata(content, shown) for content, (_, shown) in zip(contents, routes, strict=True)]
    texts = list(map(_build_search_text, contents, metadata, strict=True))
    bodies = [list(islice(content.iter_body_fields(), _MAX_VALUES + 1)) for content in contents]
    entries = []
    for at, message in enumerate(messages):
        fields = metadata[at] | _join_repeated_fields(bodies[at])
        entry = IndexEntry(
            group_key=keys[at],
            failed_s=times[at],
            route=routes[at][0],
            replay_token=tokens[at],
            replays=_read_replay_count(message.properties),
            fields={name: value for name, value in fields.items() if value},
            search_text=texts[at],
            is_cut=len(bodies[at]) > _MAX_VALUES or sizes[at] > MAX_SEARCHED_BODY,
            content_hash=_hash_content(message),
        )
        entries.append(entry)
    return entries


def _hash_content(message: RawMessage) -> int:
    try:
        message_id = get_text_property(message.properties, "message_id") or b""
    except CodecError:
        message_id = b""
    return int.from_bytes(blake2b(message_id + message.body, digest_size=8).digest())


def _build_routes(content: Content) -> tuple[Route | None, Route | None]:
    """Return the real route and the masked one."""
    route = _build_route(content.unmasked_origin, content.unmasked_source_queue, content.masked_message)
    shown = route
    if content.masked_value_count:
        shown = _build_route(content.origin, content.unmasked_source_queue, content.masked_message)
    if route is not None and route != shown:
        masked_key = shown.routing_key if shown else MASK.encode()
        route = Route(route.exchange, route.routing_key, route.queue, masked_key, route.has_exchange)
    return route, shown


def _build_metadata(content: Content, route: Route | None) -> dict[str, str]:
    """Return all fields except the body's."""
    group = content.failure_group
    fields = {
        ERROR: " ".join(content.failure_details.message[:_MAX_MESSAGE].split()),
        "exception": group.exception,
        "source_queue": group.source_queue,
        "message_type": group.message_type,
        "reason": group.reason,
    }
    for name, text in _list_metadata_fields(content.masked_message, route):
        if MASK not in text:
            fields[name] = text[:MAX_VALUE_TEXT]
    return fields


def summarize_group(content: Content) -> GroupSummary:
    """Describe a group of similar failures, using one of its messages as the example."""
    group, failure = content.failure_group, content.failure_details
    name, _, rest = group.title.partition(": ") if group.exception else (group.title, "", "")
    message = " ".join(failure.message[:_MAX_MESSAGE].split()) or rest
    return GroupSummary(
        name,
        group.title,
        message,
        group.exception,
        group.source_queue,
        group.message_type,
        group.reason,
        listener=group.listener,
    )


def _join_repeated_fields(pairs: list[tuple[str, str]]) -> dict[str, str]:
    fields = {f"body.{path}": text[:MAX_VALUE_TEXT] for path, text in pairs}
    if len(fields) == len(pairs):
        return fields
    values: dict[str, dict[str, None]] = {}
    for path, text in pairs:
        values.setdefault(path, {})[text[:MAX_VALUE_TEXT]] = None
    return {f"body.{path}": SEPARATOR.join(texts) for path, texts in values.items()}


def _build_search_text(content: Content, metadata: dict[str, str]) -> str:
    """Return the message's text, plus the values that pages display in another form."""
    # A long ASCII header, such as a stack trace, is in the message as it is. Searching for it would be slow.
    shown = [content.failure_group.title]
    shown += [
        value
        for name, value in metadata.items()
        if len(value) < _LONG_TEXT or not (name.startswith("header.") and value.isascii())
    ]
    body = (content.body.data or content.masked_message.body)[:MAX_SEARCHED_BODY]
    text = b"\n".join((content.masked_message.routing_key, content.masked_message.properties, body)).decode(
        errors="replace"
    )
    if b"\\" in body and len(body) < MAX_SEARCHED_BODY:
        # JSON can escape any character, and users search for the text that they see.
        unescaped = set(text.split('"'))
        text = "\n".join((text, *(value for _, value in content.iter_body_fields() if value not in unescaped)))
    return _fold_case("\n".join([text, *[value for value in shown if value not in text]]))


def _fold_case(text: str) -> str:
    data = text.encode(errors="replace")
    # Binary properties put replacement characters in every text, and `casefold` is slow for all but pure ASCII.
    others = data.translate(None, _ASCII).decode()
    return data.lower().decode() if others == others.casefold() else data.decode().casefold()


def _list_metadata_fields(message: RawMessage, route: Route | None) -> list[tuple[str, str]]:
    fields = [("routing_key", (route or message).routing_key.decode(errors="replace"))]
    try:
        values, headers = split_properties(message.properties)
    except CodecError:
        return fields
    fields += [(f"property.{name}", values[name].decode(errors="replace")) for name in _PROPERTIES if values.get(name)]
    for header, raw in headers:
        if raw[0] in b"Sx":
            fields.append((f"header.{header.decode(errors='replace')}", raw[5:].decode(errors="replace")))
        elif raw[0] not in b"FA" and (text := _format_scalar(raw)) is not None:
            fields.append((f"header.{header.decode(errors='replace')}", text))
    return fields


def _format_scalar(raw: bytes) -> str | None:
    value = decode_value(raw).value
    if isinstance(value, bytes):
        return value.decode(errors="replace")
    return str(value).lower() if isinstance(value, int | float) else None


def is_key_field(name: str) -> bool:
    """Return whether a field can say something about a group that its exception doesn't."""
    return is_short_text(name) and name not in _GROUP_FIELDS and not _FAILURE_FIELD.search(name)


def is_short_text(text: str) -> bool:
    return len(text) <= _MAX_KEY_FIELD_TEXT and text.isprintable()


def _build_route(origin: Origin | None, queue: str, message: RawMessage) -> Route | None:
    origin = origin or build_queue_origin(queue, message.routing_key)
    return Route(origin.exchange, origin.routing_key, queue, None, origin.has_exchange) if origin else None


def _read_replay_count(properties: bytes) -> int:
    if REPLAYS not in properties:
        return 0
    try:
        raw = get_raw_headers(properties, _REPLAYS_HEADER).get(REPLAYS)
        count = decode_count(raw) or 0
    except CodecError:
        return 0
    return min(max(count, 0), 0xFFFF)
