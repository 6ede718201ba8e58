"""The form that publishes a new message, or an edited copy of one."""

from __future__ import annotations

import json
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import replace
from typing import Any, Final

from django import forms

from brokers.messages.death_history import with_deaths
from brokers.messages.publish_checks import Rules, check_properties
from brokers.messages.replay.outgoing import DROPPED_HEADERS
from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.json_fields import table_from_json, table_to_json
from brokers.rabbitmq.amqp.letter import Letter, LetterError
from brokers.rabbitmq.amqp.properties import Properties, decode, encode
from brokers.rabbitmq.deaths import came_from
from brokers.text_encoding import FileError, parse_json
from dashboard.acting.message_edits import apply_body_edit, as_displayed, describe_body, pack_original, unpack_original
from dashboard.forms.base import Form
from dashboard.forms.fields import Checkbox, Name, Text

# The properties that are shown below the headers.
_MORE: Final = (
    "message_id",
    "correlation_id",
    "reply_to",
    "type",
    "app_id",
    "content_encoding",
    "timestamp",
    "priority",
    "expiration",
)
_PROPERTIES: Final = ("content_type", *_MORE)
_LONGEST: Final = 255
_PERSISTENT: Final = 2
_NUMBERS: Final = frozenset({"priority", "timestamp"})
# What a form without an original starts from.
_NEW: Final = Letter(b"", b"", encode(Properties(delivery_mode=1)))
# Headers and properties go in one AMQP frame, which RabbitMQ limits to 131,072 bytes unless it is set otherwise.
_MOST_PROPERTIES: Final = 131_000


class _TextArea(Text):
    """Text exactly as typed, including zero bytes. Browsers submit every line ending as CR LF."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.validators.clear()

    def to_python(self, value: str | None) -> str:
        return (value or "").replace("\r\n", "\n")

    def prepare_value(self, value: str | None) -> str:
        return self.to_python(value)


def _short_text(label: str, hint: str = "", **attrs: str) -> Name:
    return Name(label, hint, attrs={"maxlength": _LONGEST, **attrs})


class PublishForm(Form):
    """Validation sets `message`. If the form edits a message, only changed fields replace the original's values."""

    original_message = Text(widget=forms.HiddenInput)  # from `pack_original`; empty for a new message
    queue = _short_text("Queue", list="queues")
    exchange = _short_text("Exchange", "Leave blank for the default exchange, which routes by queue name.")
    key = _short_text("Routing key")
    body = _TextArea("Body", rows=6)
    content_type = _short_text("Content type", placeholder="application/json")
    persistent = Checkbox("Persistent", "A persistent message survives a broker restart if its queue is durable.")
    headers = _TextArea("Headers", "A JSON object.", rows=4, example='{"x-attempt": 3}')
    message_id = _short_text("Message ID")
    correlation_id = _short_text("Correlation ID")
    reply_to = _short_text("Reply to")
    type = _short_text("Type")
    app_id = _short_text("App ID")
    content_encoding = _short_text("Content encoding")
    timestamp = _short_text("Timestamp", "Unix time in seconds.")
    priority = _short_text("Priority", "0 to 255.")
    expiration = _short_text("Expiration", "In milliseconds.")

    def __init__(self, data: Mapping[str, Any] | None = None, *, initial: dict[str, Any] | None = None) -> None:
        super().__init__(data, initial=initial)
        given = self.data if self.is_bound else self.initial
        self.to_exchange = (
            given["to"] == "exchange" if given.get("to") else "exchange" in given and not given.get("queue")
        )
        self.message = _NEW
        self.original: Letter | None = None
        with suppress(ValueError, CodecError):  # `clean` reports it
            self.original = unpack_original(packed) if (packed := self.text("original_message")) else _NEW
            self.fields["body"].help_text = describe_body(self.original.body.decode())

    def text(self, name: str) -> str:
        """Return the text of a field, whether or not the form is bound and valid."""
        return self[name].value() or ""

    @property
    def route(self) -> tuple[str, str]:
        """The exchange and the routing key. The default exchange routes by queue name."""
        return (self.text("exchange"), self.text("key")) if self.to_exchange else ("", self.text("queue"))

    @property
    def one_queue(self) -> str:
        """The queue that gets the message; empty if an exchange decides."""
        exchange, key = self.route
        return "" if exchange else key

    @property
    def properties(self) -> list[forms.BoundField]:
        """The fields below the headers."""
        return [self[name] for name in _MORE]

    @property
    def has_more(self) -> bool:
        """Whether there are headers or properties."""
        return any(self.text(name).strip() for name in ("headers", *_MORE))

    def clean(self) -> None:
        """Build the message."""
        if self.original is None:
            self.add_error("body", "The original message data is invalid. Go back to the message and click Edit again.")
            return
        properties = decode(self.original.properties)
        shown = _show_properties(properties)
        changed = {name: text for name in _PROPERTIES if (text := self.text(name).strip()) != shown[name]}
        self.add_problems(self._check_fields(changed))
        changes: dict[str, Any] = {
            name: None if not text else int(text) if name in _NUMBERS else text.encode()
            for name, text in changed.items()
            if name not in self.errors
        }
        if self.cleaned_data["persistent"] != shown["persistent"]:
            changes["delivery_mode"] = _PERSISTENT if self.cleaned_data["persistent"] else 1
        try:
            if self.text("headers") != shown["headers"]:
                changes["headers"] = _read_headers(self.text("headers"))
            body = apply_body_edit(self.original.body.decode(), self.text("body")).encode()
            self.message = Letter(b"", b"", encode(replace(properties, **changes)), body)
        except (LetterError, CodecError, FileError) as error:
            self.add_error("headers", str(error))
            return
        if len(self.message.properties) > _MOST_PROPERTIES:
            self.add_error("headers", "The headers and properties exceed RabbitMQ's limit of 128 KiB.")
        # What RabbitMQ would refuse whatever its version: all else has been checked.
        elif refusal := check_properties(self.message, Rules(version="", username="")).refusal:
            self.add_error("headers", refusal)

    def _check_fields(self, changed: Mapping[str, str]) -> dict[str, str]:
        names = {name: self.text(name) for name in (("exchange", "key") if self.to_exchange else ("queue",))}
        errors = {
            name: f"Enter at most {_LONGEST} bytes."
            for name, value in {**names, **changed}.items()
            if len(value.encode()) > _LONGEST
        }
        if names.get("queue") == "":
            errors["queue"] = "Enter a queue name."
        if (priority := changed.get("priority")) and not (_is_whole(priority) and int(priority) < 256):
            errors["priority"] = "Enter a whole number from 0 to 255."
        for name, unit in (("expiration", "milliseconds"), ("timestamp", "seconds since 1970")):
            if changed.get(name) and not _is_whole(changed[name]):
                errors[name] = f"Enter a whole number of {unit}."
        return errors


def initial_for_copy(letter: Letter) -> dict[str, Any] | None:
    """Return the values that publish a copy of a message to the queue that dead-lettered it; None if it isn't text.

    Headers that a replay leaves out are left out here too.
    """
    try:
        properties, body = decode(letter.properties), letter.body.decode()
    except (CodecError, UnicodeDecodeError):
        return None
    origin = came_from(with_deaths(properties.headers))
    headers = tuple(
        (name, value)
        for name, value in properties.headers or ()
        if name not in DROPPED_HEADERS and not name.startswith(b"x-warren-")
    )
    if properties.headers:
        properties = replace(properties, headers=headers or None)
    return _show_properties(properties) | {
        "to": "exchange" if origin and not origin.queue else "queue",
        "queue": origin.queue if origin else "",
        "exchange": origin.exchange.decode(errors="replace") if origin else "",
        "key": origin.routing_key.decode(errors="replace") if origin else "",
        "body": as_displayed(body),
        "original_message": pack_original(replace(letter, properties=encode(properties))),
    }


def _show_properties(properties: Properties) -> dict[str, Any]:
    """Return the fields for a message's properties, exactly as a browser submits them if nothing is changed."""

    def text(name: str) -> str:
        value = getattr(properties, name)
        shown = value.decode(errors="replace") if isinstance(value, bytes) else "" if value is None else str(value)
        return as_displayed(shown).replace("\n", "").strip()

    headers = table_to_json(properties.headers or ())
    if isinstance(headers, dict):
        # Plain text needs no type beside it.
        headers = {name: typed["value"] if _is_plain_text(typed) else typed for name, typed in headers.items()}
    return {
        "persistent": properties.delivery_mode == _PERSISTENT,
        "headers": json.dumps(headers, indent=2, ensure_ascii=False) if headers else "",
        **{name: text(name) for name in _PROPERTIES},
    }


def _is_plain_text(header: Mapping[str, Any]) -> bool:
    return header["type"] == "string" and isinstance(header["value"], str)


def _read_headers(text: str) -> Table | None:
    """Raises FileError or LetterError."""
    value = parse_json(text) if text.strip() else {}
    # A list of objects is the form for headers with duplicate names.
    if not isinstance(value, dict) and not (isinstance(value, list) and all(isinstance(one, dict) for one in value)):
        raise LetterError('Enter a JSON object, such as {"x-attempt": 3}.')
    return table_from_json(value, "headers") or None


def _is_whole(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 18
