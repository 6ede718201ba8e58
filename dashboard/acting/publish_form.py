"""The form that publishes a message: what a person enters, checked field by field. Pure."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Any, Final

from django.http import QueryDict

from brokers.messages.death_history import with_deaths
from brokers.messages.publish_checks import Rules, check_properties
from brokers.messages.replay.outgoing import DROPPED_HEADERS
from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.letter import Letter, LetterError, from_json, to_json
from brokers.rabbitmq.amqp.properties import decode
from brokers.rabbitmq.deaths import came_from

# Properties that the form offers beside the content type, with their labels and hints.
PROPERTIES: Final = (
    ("message_id", "Message ID", ""),
    ("correlation_id", "Correlation ID", ""),
    ("reply_to", "Reply to", ""),
    ("type", "Type", ""),
    ("app_id", "App ID", ""),
    ("priority", "Priority", "0 to 255."),
    ("expiration", "Expiration", "In milliseconds."),
)
_LONGEST: Final = 255
_PERSISTENT: Final = 2
# Headers and properties go in one AMQP frame, which RabbitMQ limits to 131,072 bytes unless it is set otherwise.
_MOST_PROPERTIES: Final = 131_000


@dataclass(frozen=True, slots=True)
class EnteredMessage:
    """The fields as text. `to`: queue or exchange. `properties` has those of PROPERTIES by their names."""

    to: str = "queue"
    queue: str = ""
    exchange: str = ""
    key: str = ""
    body: str = ""
    content_type: str = ""
    persistent: bool = True
    headers: str = ""
    properties: Mapping[str, str] = field(default_factory=dict)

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
    )


def of_letter(letter: Letter) -> EnteredMessage | None:
    """Return a form that sends a letter once more, to the queue in which it died; None where its body is no text.

    Left out are the headers that a replay leaves out too.
    """
    try:
        message, headers = to_json(letter), decode(letter.properties).headers
    except CodecError:
        return None
    if message["body_encoding"] != "utf-8":
        return None
    origin = came_from(with_deaths(headers))
    kept = {
        # Text needs no type beside it.
        name: value["value"] if value["type"] == "string" else value
        for name, value in message["headers"].items()
        if name.encode() not in DROPPED_HEADERS and not name.startswith("x-warren-")
    }
    properties = message["properties"]
    return EnteredMessage(
        to="exchange" if origin and not origin.queue else "queue",
        queue=origin.queue if origin else "",
        exchange=origin.exchange.decode(errors="replace") if origin else "",
        key=origin.routing_key.decode(errors="replace") if origin else "",
        body=message["body"],
        content_type=str(properties.get("content_type", "")),
        persistent=properties.get("delivery_mode") == _PERSISTENT,
        headers=json.dumps(kept, indent=2, ensure_ascii=False) if kept else "",
        properties={name: str(properties.get(name, "")) for name, _, _ in PROPERTIES if name != "expiration"}
        | {"expiration": ""},
    )


def check(entered: EnteredMessage) -> tuple[Letter, dict[str, str]]:
    """Return the message, and a sentence for each field that can't be used."""
    names = {"queue": entered.queue} if entered.to == "queue" else {"exchange": entered.exchange, "key": entered.key}
    properties = {"content_type": entered.content_type, **entered.properties}
    errors = {
        name: f"This is longer than {_LONGEST} bytes."
        for name, value in (names | properties).items()
        if len(value.encode()) > _LONGEST
    }
    if entered.to == "queue" and not entered.queue:
        errors["queue"] = "Enter the queue's name."
    priority, expiration = properties.pop("priority", ""), properties.get("expiration", "")
    if priority and not (_is_whole(priority) and int(priority) < 256):
        errors["priority"] = "Enter a whole number from 0 to 255."
    if expiration and not _is_whole(expiration):
        errors["expiration"] = "Enter a whole number of milliseconds."
    if errors:
        properties, priority = {}, ""
    fields: dict[str, Any] = {name: value for name, value in properties.items() if value}
    fields["delivery_mode"] = 2 if entered.persistent else 1
    if priority:
        fields["priority"] = int(priority)
    try:
        letter = from_json({"properties": fields, "headers": _headers(entered.headers), "body": entered.body})
    except (LetterError, CodecError) as error:
        return Letter(b"", b""), errors | {"headers": str(error)}
    if len(letter.properties) > _MOST_PROPERTIES:
        return letter, errors | {"headers": "Headers and properties have more than 128 KiB, which RabbitMQ refuses."}
    # What RabbitMQ would refuse whatever its version: all else has been checked.
    refusal = check_properties(letter, Rules(version="", username="")).refusal
    return letter, errors | ({"headers": refusal} if refusal else {})


def _headers(text: str) -> dict[str, Any]:
    """Read the headers. Raises LetterError."""
    try:
        value = json.loads(text, object_pairs_hook=_once) if text.strip() else {}
    except json.JSONDecodeError as error:
        raise LetterError(f"This is no JSON: {error.msg} in line {error.lineno}, character {error.colno}.") from error
    except LetterError:
        raise
    except ValueError as error:
        raise LetterError("This is no JSON that can be read: a number in it is too long.") from error
    except RecursionError as error:
        raise LetterError("This JSON is nested too deeply.") from error
    if not isinstance(value, dict):
        raise LetterError('Enter a JSON object, such as {"x-attempt": 3}.')
    return value


def _once(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    """Return a JSON object. Raises LetterError where it has a name twice: one of the two values would be lost."""
    members: dict[str, Any] = {}
    for name, value in pairs:
        if name in members:
            raise LetterError(f"“{name}” is there twice. Remove one.")
        members[name] = value
    return members


def _is_whole(text: str) -> bool:
    return text.isascii() and text.isdigit() and len(text) <= 18
