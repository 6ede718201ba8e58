"""One message as a page shows it: its body, headers and properties, and the way that it took. Pure.

All of it is other users's text. It stays text: what is marked up here is escaped first.
"""

from __future__ import annotations

import base64
import datetime as dt
import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any, Final

import msgspec
from django.utils.html import escape
from django.utils.safestring import SafeString

from brokers.messages import bodies
from brokers.messages.death_history import with_deaths
from brokers.messages.groups import group
from brokers.messages.scan import last_death
from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.json_fields import field_to_json
from brokers.rabbitmq.amqp.letter import Letter, to_json
from brokers.rabbitmq.amqp.properties import Properties, decode
from brokers.rabbitmq.deaths import came_from, deaths
from dashboard import formats

# Characters of a body that a page shows; the rest is in the download.
MOST_SHOWN: Final = 16_384
_MOST_HEADER: Final = 2000
_MOST_START: Final = 160
# Messages up to this size can be downloaded from the page as it is; larger ones are asked for again. Bytes.
_IN_PAGE: Final = 65_536
# Forms take 2.5 MiB.
_EDITABLE: Final = 1 << 20
# The year 9000: later ones are no dates.
_LATEST: Final = 221_845_392_000
_TOKEN: Final = re.compile(r'("(?:[^"\\]|\\.)*")(\s*:)?|(?<![\w"])(-?\d[\d.eE+-]*|true|false|null)\b')
_DIED: Final = {
    "rejected": "Rejected in",
    "expired": "Expired in",
    "maxlen": "Dropped (max length) from",
    "delivery_limit": "Reached the delivery limit in",
}
_FORMS: Final = {
    bodies.BodyForm.EMPTY: "no body",
    bodies.BodyForm.JSON: "JSON",
    bodies.BodyForm.TEXT: "text",
    bodies.BodyForm.BINARY: "binary",
    bodies.BodyForm.AMQP_1_0: "AMQP 1.0",
}


@dataclass(frozen=True, slots=True)
class Event:
    """One step of a message's way. `at` is None if no header tells the time."""

    at: dt.datetime | None
    icon: str
    tone: str
    verb: str
    place: str
    detail: str
    key: str = ""


@dataclass(frozen=True, slots=True)
class Header:
    """A header with its AMQP type."""

    name: str
    type: str
    value: str


@dataclass(frozen=True, slots=True)
class LetterView:
    """A message to draw. `number` counts from 1 on this page, `digest` chooses it in a replay.

    `why` is the title without its details, `routing_key` the one that it was first published with, `start` the start of
    its body in one line.

    `download` is the whole message as a `data:` URL, empty for a large one. `editable`:
    its body is text that can be changed.
    """

    number: int
    digest: str
    group: str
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
    properties: tuple[tuple[str, str], ...]
    way: tuple[Event, ...]
    download: str
    inbox_id: int | None = None
    note: str = ""
    editable: bool = False


def letter_view(
    number: int, letter: Letter, digest: str, end: Event, *, inbox_id: int | None = None, note: str = ""
) -> LetterView:
    """Return a message ready to be drawn. `end` is the last step of its way: how it came to this page."""
    try:
        properties = decode(letter.properties)
    except CodecError:
        properties, note = Properties(), note or "The message properties can't be read."
    failure = group(letter.properties, letter.body)
    origin = came_from(with_deaths(properties.headers))
    body = bodies.readable_body(
        letter.body,
        content_type=properties.content_type or b"",
        content_encoding=properties.content_encoding or b"",
        message_type=properties.type or b"",
    )
    return LetterView(
        number=number,
        digest=digest,
        group=failure.key,
        title=failure.title,
        why=failure.title.split(": ", 1)[0],
        routing_key=_text(origin.routing_key if origin else letter.routing_key),
        start=" ".join(body.text[:_MOST_START].split()) or _FORMS[body.form],
        size=formats.size(len(letter.body)),
        died=moment(last_death(letter.properties)),
        published=moment(properties.timestamp),
        facts=", ".join(_facts(properties, len(letter.body))),
        form=_FORMS[body.form] + (f", decompressed from {body.unpacked_from}" if body.unpacked_from else ""),
        body=marked(body.text[:MOST_SHOWN]) if body.form is bodies.BodyForm.JSON else escape(body.text[:MOST_SHOWN]),
        cut=body.cut or len(body.text) > MOST_SHOWN,
        remark=body.remark,
        headers=tuple(_headers(properties.headers)),
        properties=tuple(_properties(properties)),
        way=(*_way(properties), end),
        download=_download(letter),
        inbox_id=inbox_id,
        note=note,
        editable=body.form in {bodies.BodyForm.JSON, bodies.BodyForm.TEXT}
        and not body.unpacked_from
        and len(letter.body) <= _EDITABLE,
    )


def moment(time_s: int | None) -> dt.datetime | None:
    """Return Unix seconds as a moment, None if they are none: headers can hold any number."""
    return dt.datetime.fromtimestamp(time_s, dt.UTC) if time_s and 0 < time_s < _LATEST else None


def marked(text: str) -> SafeString:
    """Return JSON as HTML in which names, strings and numbers have their colours. Everything in it is escaped."""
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


def _way(properties: Properties) -> Iterator[Event]:
    headers = with_deaths(properties.headers)
    origin = came_from(headers)
    if origin is not None:
        sure = "from the oldest x-death entry" if origin.queue and origin.reason else "from the message headers"
        where = _text(origin.exchange) or "the default exchange"
        published = moment(properties.timestamp)
        yield Event(published, "notice", "notice", "Published to", where, sure, _text(origin.routing_key))
    for death in deaths(headers):
        times = f"{death.count:,} times (first time shown)" if death.count > 1 else "once"
        came = f"routed via {_text(death.exchange)}" if death.exchange else "published directly to the queue"
        expiry = f", TTL {death.expiration} ms" if death.expiration else ""
        verb = _DIED.get(death.reason, f"Dead-lettered ({death.reason}) from")
        yield Event(moment(death.time), "dead", "dead", verb, death.queue, f"{times}; {came}{expiry}")


def _facts(properties: Properties, size: int) -> Iterator[str]:
    if properties.content_type:
        yield _text(properties.content_type)
    yield formats.size(size)
    yield "persistent" if properties.delivery_mode == 2 else "transient"
    if properties.message_id:
        yield f"message-id {_text(properties.message_id)}"


def _headers(table: Table | None) -> Iterator[Header]:
    for name, field in table or ():
        typed = field_to_json(field)
        yield Header(_text(name), typed["type"], _value(typed["value"]))


def _properties(properties: Properties) -> Iterator[tuple[str, str]]:
    for name in Properties.__slots__:
        value = getattr(properties, name)
        if value is not None and name != "headers":
            yield name, _text(value) if isinstance(value, bytes) else str(value)


def _value(value: Any) -> str:
    """Return a header's value as text; members of tables and arrays without their types, to be read by users."""
    text = value if isinstance(value, str) else msgspec.json.encode(_plain(value)).decode()
    return text if len(text) <= _MOST_HEADER else f"{text[:_MOST_HEADER]}…"


def _plain(value: Any) -> Any:
    if isinstance(value, dict):
        if value.keys() == {"type", "value"}:
            return _plain(value["value"])
        return {name: _plain(member) for name, member in value.items()}
    return [_plain(member) for member in value] if isinstance(value, list) else value


def _text(value: bytes) -> str:
    return value.decode(errors="replace")


def _download(letter: Letter) -> str:
    if len(letter.body) + len(letter.properties) > _IN_PAGE:
        return ""
    return f"data:application/json;base64,{base64.b64encode(letter_json(letter)).decode()}"


def letter_json(letter: Letter) -> bytes:
    """Return the whole message as a line of JSON, as `manage.py messages publish` reads it."""
    try:
        return msgspec.json.encode(to_json(letter)) + b"\n"
    except CodecError:
        return letter.body
