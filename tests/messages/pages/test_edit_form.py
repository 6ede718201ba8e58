"""The editor changes only what was edited, and neither shows nor overwrites masked values."""

import gzip
import json
from dataclasses import replace
from typing import Any

from brokers.messages.content.masking.rules import MASK, Rules
from brokers.messages.content.reading import ContentReader
from brokers.messages.content.settings import ContentSettings
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, decode_properties, encode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from dashboard.messages.forms.edit_message import EditMessageForm
from tests.brokers.messages.test_outgoing import build_message
from tests.support.cases import all_cases

UNUSUAL = Properties(
    content_type=b" text/csv ",
    content_encoding=b"utf-8",
    headers=((b"twice", Field("S", b"a\r\n")), (b"twice", Field("b", 2)), (b"\xff", Field("S", b"\xfe"))),
    priority=0,
    correlation_id=b"\x00\xff\n",
    reply_to=b"",
    expiration=b"+60000",
    timestamp=1_790_000_000,
    user_id=b"app",
    cluster_id=b"c",
)


MASKING = ContentReader(ContentSettings(rules=Rules([("field", "card"), ("field", "tenant"), ("detector", "email")])))
PRIVATE = RawMessage(
    b"",
    b"dead",
    encode_properties(
        Properties(headers=((b"tenant", Field("I", 4711)), (b"try", Field("b", 1))), message_id=b"jo@example.org")
    ),
    b'{ "total": 1.50,\r\n  "card": {"number": "s3cret"},\r\n  "notes": ["ok", "ask jo\\u0040example.org"]\r\n}',
)


def open_form(original: RawMessage, reader: ContentReader = ContentReader()) -> dict[str, Any]:  # noqa: B008
    return EditMessageForm(None, original, reader.read(original), "work").initial


def submit(original: RawMessage, reader: ContentReader = ContentReader(), **changes: str) -> EditMessageForm:  # noqa: B008
    values = open_form(original, reader) | {"queue": "work"} | changes
    # Browsers submit every line ending as CR LF.
    values |= {name: values[name].replace("\n", "\r\n") for name in ("body", "headers")}
    form = EditMessageForm(values, original, reader.read(original))
    form.is_valid()
    return form


def test_form_hides_the_dead_letter_headers() -> None:
    dead = build_message()
    original = RawMessage(dead.exchange, dead.routing_key, dead.properties, dead.body)
    values = open_form(original)
    assert (values["to"], values["queue"], values["body"], values["priority"]) == ("queue", "work", "body", "3")
    assert "x-death" not in values["headers"]
    assert b"x-death" in submit(original, headers="").message.properties
    assert "RabbitMQ or Warren sets it" in submit(original, headers='{"x-death": 1}').errors["headers"][0]


def test_cc_and_bcc_are_removed() -> None:
    copies = Field("A", (Field("S", b"audit"),))
    original = RawMessage(b"", b"", encode_properties(Properties(headers=((b"CC", copies), (b"BCC", copies)))), b"x")
    assert not decode_properties(submit(original).message.properties).headers


def test_body_is_kept_if_the_dialog_had_no_body_field() -> None:
    original = RawMessage(b"", b"", body=b"mail jo@example.org")
    form = EditMessageForm({"queue": "work"}, original, ContentReader().read(original))
    assert form.is_valid()
    assert form.message.body == original.body


@all_cases("body", [b"\xff\x00", gzip.compress(b"{}")])
def test_binary_body_is_sent_unchanged(body: bytes) -> None:
    form = submit(RawMessage(b"", b"", body=body), body="typed", type="fixed")
    assert form.body_note
    assert form.message == RawMessage(b"", b"", encode_properties(Properties(type=b"fixed")), body)


@all_cases("properties", [UNUSUAL, Properties(), Properties(headers=(), delivery_mode=2)])
def test_only_edited_properties_are_replaced(properties: Properties) -> None:
    original = RawMessage(b"", b"", encode_properties(properties), b"x")
    assert submit(original).message == original
    edited = submit(original, type="fixed", timestamp="").message
    assert decode_properties(edited.properties) == replace(properties, type=b"fixed", timestamp=None)


@all_cases(
    "original, typed, published",
    [
        (b"a\rb\r", None, b"a\rb\r"),
        (b"\r\na\r\nb\nc\r\x00", None, b"\r\na\r\nb\nc\r\x00"),
        (b"a\rb\r", "a\nB\nc\n", b"a\rB\rc\r"),
        (b"a\nb\r\nc\rd\x00\ne\r\n", "A\nb\nc\nd\ufffd\nE\n", b"A\nb\r\nc\rd\x00\nE\r\n"),
        (b"a\r\nb\rc\r\n", "new\na\nb\nc\nlast", b"new\r\na\r\nb\rc\r\nlast"),
        (b"1\x002\x003", "x\ufffd2\ufffdyy", b"x\x002\x00yy"),
        (b"a\r\na\r\n", "a\n", b"a\r\n"),
        (b"a\r\nb", "", b""),
        (b"", " a\x00 \n", b" a\x00 \n"),
    ],
)
def test_unedited_bytes_of_the_body_are_kept(original: bytes, typed: str | None, published: bytes) -> None:
    changes = {} if typed is None else {"body": typed}
    assert submit(RawMessage(b"", b"", body=original), **changes).message.body == published


def test_masked_values_are_hidden_and_sent_unchanged() -> None:
    values = open_form(PRIVATE, MASKING)
    assert not [secret for secret in ("s3cret", "example.org", "4711") if secret in json.dumps(values)]
    assert values["body"].startswith(f'{{ "total": 1.50,\n  "card": "{MASK} #1",\n  "notes": ["ok", "{MASK} #2"]')
    headers = values["headers"].replace('"value": 1', '"value": 2')
    message = submit(PRIVATE, MASKING, body=values["body"].replace('"ok"', '"fixed"'), headers=headers).message
    assert message.body == PRIVATE.body.replace(b'"ok"', b'"fixed"')
    assert message.properties == PRIVATE.properties.replace(b"tryb\x01", b"tryb\x02")


@all_cases(
    "field, old, new",
    [
        ("body", '"card"', '"visible"'),
        ("body", '"ok"', f'"{MASK} #1"'),
        ("body", f'"card": "{MASK} #1",', ""),
        ("body", '"total"', '"card": 1, "total"'),
        ("body", f'"card": "{MASK} #1"', f'"card": {json.dumps(MASK + " #1")}, "{MASK} #1": 1'),
        ("headers", "tenant", "visible"),
        ("message_id", MASK, f"{MASK}-2"),
        ("type", "", MASK),
    ],
)
def test_form_rejects_moving_or_copying_masked_values(field: str, old: str, new: str) -> None:
    edited = open_form(PRIVATE, MASKING)[field].replace(old, new)
    assert list(submit(PRIVATE, MASKING, **{field: edited}).errors) == [field]


def test_form_rejects_reordering_items_with_masked_values() -> None:
    original = RawMessage(b"", b"", body=b'[{"id": 1, "card": "AAAA"}, {"id": 2, "card": "BBBB"}]')
    swapped = json.dumps(json.loads(open_form(original, MASKING)["body"])[::-1], ensure_ascii=False)
    assert list(submit(original, MASKING, body=swapped).errors) == ["body"]


def test_charset_of_a_masked_body_cannot_be_changed() -> None:
    latin = "application/json; charset=latin-1"
    assert list(submit(PRIVATE, MASKING, content_type=latin).errors) == ["content_type"]
    assert not submit(PRIVATE, content_type=latin).errors
    assert not submit(PRIVATE, MASKING, content_type="application/json", type="Order").errors


@all_cases("body", [b"mail jo@example.org", b'{"card": "s3cret", "card": 1}'])
def test_masked_body_is_read_only_unless_it_is_json(body: bytes) -> None:
    original = RawMessage(b"", b"", body=body)
    assert open_form(original, MASKING)["body"] == ""
    assert submit(original, MASKING, body="typed").message.body == body
