"""Extracts the searchable data from a scanned message, with personal data masked."""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from functools import lru_cache
from itertools import chain, islice
from typing import Final

from brokers.libraries.catalog import MARKER_HEADERS, TYPE_HEADERS
from brokers.messages import groups
from brokers.messages.content import MASK, Content, ContentReader
from brokers.messages.failure_time import read_failure_time
from brokers.messages.groups.details import FailureDetails, extract_failure_details
from brokers.messages.replay.dead_lettered_again import read_replay_id
from brokers.messages.replay.outgoing import REPLAYS, decode_count
from brokers.messages.scans.index import GroupSummary, Route
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import Properties, decode_properties, get_raw_headers
from brokers.rabbitmq.amqp.raw_message import RawMessage
from brokers.rabbitmq.deaths import ORIGIN_HEADERS, Origin

# Increase this when the analysis changes, so that stored scans are analyzed again.
_FORMAT: Final = 1
MAX_SEARCHED_BODY: Final = 256 << 10
_MAX_FIELDS: Final = 100
_MAX_FIELD_TEXT: Final = 120
_MAX_MESSAGE: Final = 500
_REPLAYS_HEADER: Final = frozenset({REPLAYS})
_PROPERTIES: Final = ("app_id", "user_id", "content_type", "correlation_id", "reply_to")
# These define the group or describe the failure, so they would always look distinctive.
_GROUP_HEADERS: Final = frozenset((*ORIGIN_HEADERS, *TYPE_HEADERS, *MARKER_HEADERS))
_FAILURE_FIELD: Final = re.compile(
    r"exception|error|trace(back)?$|fault|rejection|poison|-death|x-warren-|x-original-|time(stamp)?$", re.IGNORECASE
)


@dataclass(frozen=True, slots=True)
class IndexEntry:
    """A message's entry in the index of a queue scan.

    Personal data is masked, except in `route`, because a replay needs the real exchange and routing key.
    """

    group_key: str
    failed_s: int | None
    route: Route | None
    replay_token: str
    replays: int
    fields: dict[str, str]
    search_text: str


def get_analysis_version(reader: ContentReader) -> str:
    """Return a version string used to detect that a stored scan must be analyzed again.

    It changes whenever the analysis code, the masking rules or the message schemas change.
    """
    return f"{_FORMAT}.{groups.VERSION}.{reader.version}"


def extract_index_entry(reader: ContentReader, message: RawMessage) -> IndexEntry:
    """Decode and mask a message, and return its index entry."""
    content = reader.read(message)
    masked, route = content.masked_message, _build_route(content.unmasked_origin)
    shown_route = _build_route(content.origin)
    if route is not None and route != shown_route:
        masked_key = shown_route.routing_key if shown_route else MASK.encode()
        route = Route(route.exchange, route.routing_key, route.queue, masked_key, route.has_exchange)
    fields = chain(
        _iter_metadata_fields(masked, shown_route),
        ((f"body.{path}", text) for path, text in content.iter_body_fields()),
    )
    return IndexEntry(
        group_key=content.group_key,
        failed_s=read_failure_time(message.properties, message.body),
        route=route,
        replay_token=read_replay_id(message.properties),
        replays=_read_replay_count(message.properties),
        fields={name: text for name, text in islice(fields, _MAX_FIELDS) if _is_indexable_field(name, text)},
        search_text=_build_search_text(content),
    )


def read_failure_details(content: Content) -> FailureDetails:
    """Return the exception and stack trace recorded in a failed message, with personal data masked."""
    return extract_failure_details(
        content.masked_message.properties, content.masked_message.body, content.body.value, content.mapped_values
    )


def summarize_group(content: Content) -> GroupSummary:
    """Describe a group of similar failures, using one of its messages as the example."""
    group, failure = content.failure_group, read_failure_details(content)
    name, _, rest = group.title.partition(": ") if group.exception else (group.title, "", "")
    message = " ".join(failure.message[:_MAX_MESSAGE].split()) or rest
    return GroupSummary(
        name, group.title, message, group.exception, group.source_queue, group.message_type, group.reason
    )


def _build_search_text(content: Content) -> str:
    body = (content.body.data or content.masked_message.body)[:MAX_SEARCHED_BODY]
    text = b"\n".join((content.masked_message.routing_key, content.masked_message.properties, body)).decode(
        errors="replace"
    )
    if b"\\" in body and len(body) < MAX_SEARCHED_BODY:
        # JSON can escape any character, and users search for the text that they see.
        unescaped = set(text.split('"'))
        text = "\n".join((text, *(value for _, value in content.iter_body_fields() if value not in unescaped)))
    return text.casefold().encode(errors="replace").decode()


def _iter_metadata_fields(message: RawMessage, route: Route | None) -> Iterator[tuple[str, str]]:
    yield "routing_key", (route or message).routing_key.decode(errors="replace")
    try:
        properties = decode_properties(message.properties)
    except CodecError:
        properties = Properties()
    for name in _PROPERTIES:
        if value := getattr(properties, name):
            yield f"property.{name}", value.decode(errors="replace")
    for header, field in properties.headers or ():
        if header not in _GROUP_HEADERS and isinstance(field.value, bytes | int | float):
            text = field.value.decode(errors="replace") if isinstance(field.value, bytes) else str(field.value).lower()
            yield f"header.{header.decode(errors='replace')}", text


def _is_indexable_field(name: str, text: str) -> bool:
    return (
        0 < len(text) <= _MAX_FIELD_TEXT and text.isprintable() and MASK not in text and _is_indexable_field_name(name)
    )


@lru_cache(maxsize=2048)
def _is_indexable_field_name(name: str) -> bool:
    return len(name) <= _MAX_FIELD_TEXT and name.isprintable() and not _FAILURE_FIELD.search(name)


def _build_route(origin: Origin | None) -> Route | None:
    return Route(origin.exchange, origin.routing_key, origin.queue, None, origin.has_exchange) if origin else None


def _read_replay_count(properties: bytes) -> int:
    if REPLAYS not in properties:
        return 0
    try:
        raw = get_raw_headers(properties, _REPLAYS_HEADER).get(REPLAYS)
        count = decode_count(raw) or 0
    except CodecError:
        return 0
    return min(max(count, 0), 0xFFFF)
