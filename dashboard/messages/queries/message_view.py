"""Prepares a message for display, with its masked body, headers, properties and history."""

import base64
import datetime as dt
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import msgspec
from django.utils.html import escape
from django.utils.safestring import SafeString

from brokers.core.text import formats
from brokers.messages.content.bodies import escape_control_characters, format_body
from brokers.messages.content.death_history import restore_death_header
from brokers.messages.content.decoding.body import Body, BodyForm
from brokers.messages.content.failure_time import read_failure_time
from brokers.messages.content.masking.rules import MASK
from brokers.messages.content.reading import Content
from brokers.messages.content.trace_links import build_trace_url
from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.json_fields import field_to_json
from brokers.rabbitmq.amqp.properties import Properties, decode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_to_json
from brokers.rabbitmq.amqp10.field_names import list_named_fields
from brokers.rabbitmq.amqp10.sections import is_transient
from brokers.rabbitmq.dead_letters.deaths import Origin, parse_deaths

# The number of body characters shown. The download has the full body.
MOST_SHOWN: Final = 16_384
_MOST_HEADER: Final = 16_384
_MOST_START: Final = 160
# Messages up to this many bytes are embedded in the page for download. Larger ones are fetched again.
_IN_PAGE: Final = 65_536
# The year 9000. Later timestamps are treated as invalid.
_LATEST: Final = 221_845_392_000
_TOKEN: Final = re.compile(r'("(?:[^"\\]|\\.)*+"?)(\s*:)?|(?<![\w"])(-?\d[\d.eE+-]*|true|false|null)\b')
_DIED: Final = {
    "rejected": "Rejected in",
    "expired": "Expired in",
    "maxlen": "Dropped (max length) from",
    "delivery_limit": "Reached the delivery limit in",
}
_FORMS: Final = {
    BodyForm.EMPTY: "Empty body",
    BodyForm.JSON: "JSON",
    BodyForm.TEXT: "Text",
    BodyForm.BINARY: "Binary",
    BodyForm.AMQP_1_0: "AMQP 1.0",
    BodyForm.HIDDEN: "Masked body",
}
_MASK_MARKUP: Final = f'<span class="masked">{MASK}<span class="vh"> masked</span></span>'


@dataclass(frozen=True, slots=True)
class MessageEvent:
    """One event in a message's history. `at` is None if the headers don't record the time."""

    at: dt.datetime | None
    icon: str
    tone: str
    verb: str
    place: str
    detail: str
    key: str = ""


@dataclass(frozen=True, slots=True)
class Header:
    name: str
    type: str
    value: SafeString


@dataclass(frozen=True, slots=True)
class MessageView:
    """A message prepared for display.

    - `start`: a one-line preview of the body.
    - `download`: a `data:` URL for downloading the message, or empty if the message is too large.
    - `trace_url`: the message's trace in the user's tracing tool, or empty.
    """

    number: int
    digest: str
    title: str
    why: str
    routing_key: str
    start: str
    size: str
    died: dt.datetime | None
    published: dt.datetime | None
    facts: str
    form: str
    body: SafeString
    cut: bool
    remark: str
    headers: tuple[Header, ...]
    properties: tuple[tuple[str, SafeString], ...]
    way: tuple[MessageEvent, ...]
    download: str
    archive_id: int | None = None
    note: str = ""
    masked: int = 0
    trace_url: str = ""


def build_message_view(
    number: int, content: Content, digest: str, end: MessageEvent, *, archive_id: int | None = None, note: str = ""
) -> MessageView:
    """Prepare a message for display. `end` is the last event to show in the message's history."""
    message, body, failure = content.masked_message, content.body, content.failure_group
    try:
        properties = decode_properties(message.properties)
        headers, named = _render_fields(message.properties, properties)
    except CodecError:
        headers, named = (), ()
        properties, note = Properties(), note or "The message properties can't be read."
    origin = content.origin
    markup, cut = render_body(body)
    return MessageView(
        number=number,
        digest=digest,
        title=failure.title,
        why=failure.title.split(": ", 1)[0],
        routing_key=_decode_text(origin.routing_key if origin else message.routing_key),
        start=" ".join(format_body(body, _MOST_START)[0].split()) or _describe_body_format(body),
        size=formats.format_size(content.size),
        died=parse_header_timestamp(read_failure_time(message.properties, message.body)),
        published=parse_header_timestamp(properties.timestamp),
        facts=", ".join(_summarize_properties(properties, content.size)),
        form=_describe_body_format(body),
        body=markup,
        cut=cut,
        remark=body.remark,
        headers=headers,
        properties=named,
        way=(*_build_history_events(properties, origin), end),
        download=build_download_url(content.export()) if _is_small_enough_to_embed_in_page(message) else "",
        archive_id=archive_id,
        note=note,
        masked=content.masked_value_count,
        trace_url=build_trace_url(content.trace_url_template, properties.headers),
    )


def render_body(body: Body) -> tuple[SafeString, bool]:
    """Return a body as HTML, and whether the body is truncated."""
    text, cut = format_body(body, MOST_SHOWN)
    return _highlight_masked_values(highlight_json(text) if body.is_structured else escape(text)), cut


def _describe_body_format(body: Body) -> str:
    name = body.format or _FORMS[body.form]
    return f"{name}, decompressed from {body.compression}" if body.compression else name


def _highlight_masked_values(markup: SafeString) -> SafeString:
    return SafeString(markup.replace(MASK, _MASK_MARKUP))


def _render_masked_text(text: str) -> SafeString:
    return _highlight_masked_values(escape(escape_control_characters(text)))


def parse_header_timestamp(time_s: int | None) -> dt.datetime | None:
    """Return None if the Unix timestamp is out of range, because publishers can put any number in a header."""
    return dt.datetime.fromtimestamp(time_s, dt.UTC) if time_s and 0 < time_s < _LATEST else None


def highlight_json(text: str) -> SafeString:
    """Return JSON as escaped, syntax-highlighted HTML."""
    parts: list[str] = []
    at = 0
    for token in _TOKEN.finditer(text):
        parts.append(escape(text[at : token.start()]))
        string, colon, number = token.groups()
        css = "n" if number is not None else "k" if colon else "s"
        parts += [SafeString(f'<span class="{css}">'), escape(number or string), SafeString("</span>"), colon or ""]
        at = token.end()
    parts.append(escape(text[at:]))
    return SafeString("".join(parts))


def _build_history_events(properties: Properties, origin: Origin | None) -> Iterator[MessageEvent]:
    headers = restore_death_header(properties.headers)
    if origin is not None and origin.has_exchange:
        sure = "from the oldest x-death entry" if origin.queue and origin.reason else "from the message headers"
        where = _decode_text(origin.exchange) or "the default exchange"
        published = parse_header_timestamp(properties.timestamp)
        yield MessageEvent(published, "notice", "notice", "Published to", where, sure, _decode_text(origin.routing_key))
    for death in parse_deaths(headers):
        times = f"{death.count:,} times (first time shown)" if death.count > 1 else "once"
        came = f"routed via {_decode_text(death.exchange)}" if death.exchange else "published directly to the queue"
        expiry = f", TTL {death.expiration} ms" if death.expiration else ""
        verb = _DIED.get(death.reason, f"Dead-lettered ({death.reason}) from")
        yield MessageEvent(
            parse_header_timestamp(death.time), "dead", "dead", verb, death.queue, f"{times}; {came}{expiry}"
        )


def _summarize_properties(properties: Properties, size: int) -> Iterator[str]:
    if properties.content_type:
        yield _decode_text(properties.content_type)
    yield formats.format_size(size)
    yield "persistent" if properties.delivery_mode == 2 else "transient"
    if properties.message_id:
        yield f"message-id {_decode_text(properties.message_id)}"


def _render_fields(
    encoded: bytes, properties: Properties
) -> tuple[tuple[Header, ...], tuple[tuple[str, SafeString], ...]]:
    """Return the headers and the properties. Raises CodecError."""
    if properties.amqp10 is None:
        return tuple(_render_headers(properties.headers)), tuple(_render_properties(properties))
    headers = []
    named = []
    for section, name, kind, field in list_named_fields(encoded):
        value = _render_masked_text(_format_header_value(field_to_json(field)["value"]))
        if section in {"header", "properties"}:
            named.append((name, value))
        else:
            headers.append(Header(name, f"{kind} in {section}", value))
    added = tuple(header for header in properties.headers or () if is_transient(header[0]))
    return (*headers, *_render_headers(added)), tuple(named)


def _render_headers(table: Table | None) -> Iterator[Header]:
    for name, field in table or ():
        typed = field_to_json(field)
        yield Header(_decode_text(name), typed["type"], _render_masked_text(_format_header_value(typed["value"])))


def _render_properties(properties: Properties) -> Iterator[tuple[str, SafeString]]:
    for name in Properties.__slots__:
        value = getattr(properties, name)
        if value is not None and name != "headers":
            yield name, _render_masked_text(_decode_text(value) if isinstance(value, bytes) else str(value))


def _format_header_value(value: Any) -> str:
    """Format a header value as text, omitting the AMQP types inside tables and arrays."""
    text = value if isinstance(value, str) else msgspec.json.encode(_strip_amqp_types(value)).decode()
    return text if len(text) <= _MOST_HEADER else f"{text[:_MOST_HEADER]}…"


def _strip_amqp_types(value: Any) -> Any:
    if isinstance(value, dict):
        # A table can have members with these names too, but its members are objects.
        if value.keys() == {"type", "value"} and isinstance(value["type"], str):
            return _strip_amqp_types(value["value"])
        return {name: _strip_amqp_types(member) for name, member in value.items()}
    return [_strip_amqp_types(member) for member in value] if isinstance(value, list) else value


def _decode_text(value: bytes) -> str:
    return value.decode(errors="replace")


def _is_small_enough_to_embed_in_page(message: RawMessage) -> bool:
    return len(message.body) + len(message.properties) <= _IN_PAGE


def build_download_url(message: RawMessage) -> str:
    return f"data:application/json;base64,{base64.b64encode(encode_message_as_json(message)).decode()}"


def encode_message_as_json(message: RawMessage) -> bytes:
    """Encode the whole message as a line of JSON, in the format of `manage.py messages publish`."""
    try:
        return msgspec.json.encode(message_to_json(message)) + b"\n"
    except CodecError:
        return message.body
