"""A letter in the form that sends a changed copy of it: what its publisher wrote, and where it died."""

from __future__ import annotations

from dataclasses import replace
from typing import Any

from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.letter import Letter
from brokers.rabbitmq.amqp.properties import Properties, decode, encode
from dashboard.forms.publish import PublishForm, initial_for_copy
from tests.letters.test_outgoing import letter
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


def submit(values: dict[str, Any]) -> Letter:
    form = PublishForm(values)
    assert form.errors == {}
    return form.message


def test_it_goes_to_its_queue_without_the_broker_s_headers() -> None:
    dead = letter()
    form = initial_for_copy(Letter(dead.exchange, dead.routing_key, dead.properties, dead.body))
    assert form is not None
    assert (form["to"], form["queue"], form["body"], form["priority"]) == ("queue", "work", "body", "3")
    assert "x-death" not in form["headers"]
    assert "price" in form["headers"]
    assert submit(form).body == b"body"


def test_a_body_that_is_no_text_can_not_be_edited() -> None:
    assert initial_for_copy(Letter(b"", b"", letter().properties, b"\xff\x00")) is None


@all_cases("properties", [UNUSUAL, Properties(), Properties(headers=(), delivery_mode=2)])
def test_only_changed_fields_replace_properties(properties: Properties) -> None:
    form = initial_for_copy(Letter(b"", b"", encode(properties), b"x"))
    assert form is not None
    form["queue"] = "work"
    assert submit(form) == Letter(b"", b"", encode(properties), b"x")
    edited = submit(form | {"type": "fixed", "timestamp": ""})
    assert decode(edited.properties) == replace(properties, type=b"fixed", timestamp=None)


@all_cases(
    "original, typed, published",
    [
        (b"a\rb\r", None, b"a\rb\r"),
        (b"\r\na\r\nb\nc\r\x00", None, b"\r\na\r\nb\nc\r\x00"),
        (b"a\rb\r", "a\nB\nc\n", b"a\rB\rc\r"),
        (b"a\nb\r\nc\r\n", "a\nB\nc\n", b"a\nB\r\nc\r\n"),
        (b"a\r\na\r\n", "a\n", b"a\r\n"),
        (b"a\r\nb", "", b""),
        (b"a\nb", "a\nB", b"a\nB"),
        (b"", " a\x00 \n", b" a\x00 \n"),
    ],
)
def test_the_body_keeps_its_line_endings(original: bytes, typed: str | None, published: bytes) -> None:
    form = initial_for_copy(Letter(b"", b"", body=original))
    assert form is not None
    body = (form["body"] if typed is None else typed).replace("\n", "\r\n")  # as a browser submits it
    assert submit(form | {"queue": "work", "body": body}).body == published
