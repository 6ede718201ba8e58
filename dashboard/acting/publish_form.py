"""The form that publishes a message: what a person enters, checked field by field. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from typing import Any, Final

from django.http import QueryDict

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

# Properties that the form offers beside the content type, with their labels and hints.
PROPERTIES: Final = (
    ("message_id", "Message ID", ""),
    ("correlation_id", "Correlation ID", ""),
    ("reply_to", "Reply to", ""),
    ("type", "Type", ""),
    ("app_id", "App ID", ""),
    ("content_encoding", "Content encoding", ""),
    ("timestamp", "Timestamp", "In seconds since 1970."),
    ("priority", "Priority", "0 to 255."),
    ("expiration", "Expiration", "In milliseconds."),
)
_LONGEST: Final = 255
_PERSISTENT: Final = 2
_NUMBERS: Final = frozenset({"priority", "timestamp"})
# What a form without an original starts from.
_NEW: Final = Letter(b"", b"", encode(Properties(delivery_mode=1)))
# Headers and properties go in one AMQP frame, which RabbitMQ limits to 131,072 bytes unless it is set otherwise.
_MOST_PROPERTIES: Final = 131_000


@dataclass(frozen=True, slots=True)
class EnteredMessage:
    """The fields as text. `to`: queue or exchange. `properties` has those of PROPERTIES by their names.

    `original` is the message being edited, from `pack_original`; empty for a new message.
    """

    to: str = "queue"
    queue: str = ""
    exchange: str = ""
    key: str = ""
    body: str = ""
    content_type: str = ""
    persistent: bool = True
    headers: str = ""
    properties: Mapping[str, str] = field(default_factory=dict)
    original: str = ""

    @property
    def fields(self) -> dict[str, str]:
        """The text of every field that is a property."""
        return {"content_type": self.content_type, **self.properties}

    @property
    def body_hint(self) -> str:
        """What happens to the line endings of the original's body."""
        try:
            return describe_body(unpack_original(self.original).body.decode()) if self.original else ""
        except (ValueError, CodecError):
            return ""  # `check` reports it

    @property
    def one_queue(self) -> str:
        """The queue that gets the message; blank where an exchange decides. The default one sends by queue names."""
        return self.queue if self.to == "queue" else "" if self.exchange else self.key

    @property
    def has_more(self) -> bool:
        """Tell whether there are headers or properties."""
        return bool(self.headers.strip() or any(self.properties.values()))

    @property
    def body_markup(self) -> str:
        """The body for a text area, which drops a line end at its beginning."""
        return f"\n{self.body}" if self.body.startswith("\n") else self.body


def read(form: QueryDict, *, posted: bool) -> EnteredMessage:
    """Return the fields of a form that was posted, or of the address that leads to it."""

    def text(name: str) -> str:
        # Browsers send each line end of a text area as CR LF.
        return (form.get(name, "") or "").replace("\r\n", "\n")

    to = text("to") or ("exchange" if "exchange" in form and not text("queue") else "queue")
    return EnteredMessage(
        to="exchange" if to == "exchange" else "queue",
        queue=text("queue"),
        exchange=text("exchange"),
        key=text("key"),
        body=text("body"),
        content_type=text("content_type").strip(),
        persistent="persistent" in form or not posted,
        headers=text("headers"),
        properties={name: text(name).strip() for name, _, _ in PROPERTIES},
        original=text("original_message"),
    )


def of_letter(letter: Letter) -> EnteredMessage | None:
    """Return a form that publishes a copy of a message to the queue that dead-lettered it; None if it isn't text.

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
    return replace(
        _show_properties(properties),
        to="exchange" if origin and not origin.queue else "queue",
        queue=origin.queue if origin else "",
        exchange=origin.exchange.decode(errors="replace") if origin else "",
        key=origin.routing_key.decode(errors="replace") if origin else "",
        body=as_displayed(body),
        original=pack_original(replace(letter, properties=encode(properties))),
    )


def _show_properties(properties: Properties) -> EnteredMessage:
    """Return the fields for a message's properties, exactly as a browser submits them if nothing is changed."""

    def text(name: str) -> str:
        value = getattr(properties, name)
        shown = value.decode(errors="replace") if isinstance(value, bytes) else "" if value is None else str(value)
        return as_displayed(shown).replace("\n", "").strip()

    headers = table_to_json(properties.headers or ())
    if isinstance(headers, dict):
        # Plain text needs no type beside it.
        headers = {name: typed["value"] if _is_plain_text(typed) else typed for name, typed in headers.items()}
    return EnteredMessage(
        content_type=text("content_type"),
        persistent=properties.delivery_mode == _PERSISTENT,
        headers=json.dumps(headers, indent=2, ensure_ascii=False) if headers else "",
        properties={name: text(name) for name, _, _ in PROPERTIES},
    )


def _is_plain_text(header: Mapping[str, Any]) -> bool:
    return header["type"] == "string" and isinstance(header["value"], str)


def check(entered: EnteredMessage) -> tuple[Letter, dict[str, str]]:
    """Return the message, and an error message for each invalid field.

    If the form edits a message, only the fields that the user changed replace the original's values.
    """
    try:
        original = unpack_original(entered.original) if entered.original else _NEW
    except (ValueError, CodecError):
        return _NEW, {"body": "The original message is damaged. Go back to the message and click Edit again."}
    properties = decode(original.properties)
    shown = _show_properties(properties)
    changed = {name: text for name, text in entered.fields.items() if text != shown.fields[name]}
    errors = _check_fields(entered, changed)
    changes: dict[str, Any] = {
        name: None if not text else int(text) if name in _NUMBERS else text.encode()
        for name, text in changed.items()
        if name not in errors
    }
    if entered.persistent != shown.persistent:
        changes["delivery_mode"] = _PERSISTENT if entered.persistent else 1
    try:
        if entered.headers != shown.headers:
            changes["headers"] = _read_headers(entered.headers)
        body = apply_body_edit(original.body.decode(), entered.body).encode()
        letter = Letter(b"", b"", encode(replace(properties, **changes)), body)
    except (LetterError, CodecError, FileError) as error:
        return _NEW, errors | {"headers": str(error)}
    if len(letter.properties) > _MOST_PROPERTIES:
        return letter, errors | {"headers": "Headers and properties have more than 128 KiB, which RabbitMQ refuses."}
    # What RabbitMQ would refuse whatever its version: all else has been checked.
    refusal = check_properties(letter, Rules(version="", username="")).refusal
    return letter, errors | ({"headers": refusal} if refusal else {})


def _check_fields(entered: EnteredMessage, changed: Mapping[str, str]) -> dict[str, str]:
    names = {"queue": entered.queue} if entered.to == "queue" else {"exchange": entered.exchange, "key": entered.key}
    errors = {
        name: f"This is longer than {_LONGEST} bytes."
        for name, value in {**names, **changed}.items()
        if len(value.encode()) > _LONGEST
    }
    if entered.to == "queue" and not entered.queue:
        errors["queue"] = "Enter the queue's name."
    if (priority := changed.get("priority")) and not (_is_whole(priority) and int(priority) < 256):
        errors["priority"] = "Enter a whole number from 0 to 255."
    for name, unit in (("expiration", "milliseconds"), ("timestamp", "seconds since 1970")):
        if changed.get(name) and not _is_whole(changed[name]):
            errors[name] = f"Enter a whole number of {unit}."
    return errors


def _read_headers(text: str) -> Table | None:
    """Raises FileError or LetterError."""
    value = parse_json(text) if text.strip() else {}
    # A list of objects is the form for headers with duplicate names.
    if not isinstance(value, dict) and not (isinstance(value, list) and all(isinstance(one, dict) for one in value)):
        raise LetterError('Enter a JSON object, such as {"x-attempt": 3}.')
    return table_from_json(value, "headers") or None


def _is_whole(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 18
