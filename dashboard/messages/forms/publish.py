"""The forms that publish a message or a file of messages."""

import json
import re
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, Final

from django import forms
from django.utils import timezone

from brokers.core.text_encoding import FileError, parse_json
from brokers.core.units.quantities import parse_whole_quantity
from brokers.core.units.times import parse_time_ms
from brokers.messages.sending.publishing.property_checks import PublishRules, check_properties
from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError, table_from_json, table_to_json
from brokers.rabbitmq.amqp.properties import Properties, decode_properties, encode_properties
from brokers.rabbitmq.amqp.raw_message import RawMessage
from dashboard.core.forms.base import Form
from dashboard.core.forms.fields import Checkbox, Name, Text
from dashboard.messages.actions.message_edits import normalize_newlines_and_nul_characters
from dashboard.messages.forms.replay import build_name_field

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
_NEW: Final = RawMessage(b"", b"", encode_properties(Properties(delivery_mode=1)))
# Headers and properties go in one AMQP frame, which RabbitMQ limits to 131,072 bytes unless it is set otherwise.
_MOST_PROPERTIES: Final = 131_000
MAX_FILE_BYTES: Final = 2 << 30


class _TextArea(Text):
    """A textarea field that converts CR LF to LF. All other characters are preserved, including NUL."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.validators.clear()

    def to_python(self, value: str | None) -> str:
        return (value or "").replace("\r\n", "\n")

    def prepare_value(self, value: str | None) -> str:
        return self.to_python(value)


class PublishTargetForm(Form):
    """The fields that choose a queue, or an exchange and a routing key."""

    queue = build_name_field("Queue", list="queues")
    exchange = build_name_field("Exchange", "Leave blank for the default exchange, which routes by queue name.")
    key = build_name_field("Routing key")

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        given = self.data if self.is_bound else self.initial
        self.to_exchange = (
            given["to"] == "exchange" if given.get("to") else "exchange" in given and not given.get("queue")
        )

    def get_raw_field_value(self, name: str) -> str:
        """Return a field's raw text. This also works if the form is unbound or invalid."""
        return self[name].value() or ""

    @property
    def route(self) -> tuple[str, str]:
        """The exchange and routing key to publish to. If the target is a queue, this is ("", queue name)."""
        if self.to_exchange:
            return (self.get_raw_field_value("exchange"), self.get_raw_field_value("key"))
        return ("", self.get_raw_field_value("queue"))

    @property
    def target_queue(self) -> str:
        """The queue that receives the message, or "" if the message is published to an exchange."""
        exchange, key = self.route
        return "" if exchange else key

    def find_target_errors(self) -> dict[str, str]:
        """Validate the destination, and return the errors by field name."""
        exchange, key = self.route
        if self.to_exchange:
            return _find_length_errors({"exchange": exchange, "key": key})
        return _find_length_errors({"queue": key}) if key else {"queue": "Enter a queue name."}


def _find_length_errors(values: Mapping[str, str]) -> dict[str, str]:
    return {name: f"Enter at most {_LONGEST} bytes." for name, text in values.items() if len(text.encode()) > _LONGEST}


class PublishForm(PublishTargetForm):
    """The form for publishing a message. After validation, `message` holds the message to publish."""

    body = _TextArea("Body", rows=6)
    content_type = build_name_field("Content type", placeholder="application/json")
    persistent = Checkbox("Persistent", "A persistent message survives a broker restart if its queue is durable.")
    headers = _TextArea("Headers", "A JSON object.", rows=4, example='{"x-attempt": 3}')
    message_id = build_name_field("Message ID")
    correlation_id = build_name_field("Correlation ID")
    reply_to = build_name_field("Reply to")
    type = build_name_field("Type")
    app_id = build_name_field("App ID")
    content_encoding = build_name_field("Content encoding")
    timestamp = build_name_field("Timestamp", "Unix seconds, a date and time, or now.")
    priority = build_name_field("Priority", "0 to 255.")
    expiration = build_name_field("Expiration", "Milliseconds, or a duration such as 5m.")

    def __init__(self, data: Mapping[str, Any] | None = None, *, initial: dict[str, Any] | None = None) -> None:
        super().__init__(data, initial=initial)
        self.message = _NEW
        # The message that the form starts from, and its properties as the fields show them.
        self.original = _NEW
        self.shown = decode_properties(_NEW.properties)

    @property
    def property_fields(self) -> list[forms.BoundField]:
        return [self[name] for name in _MORE]

    @property
    def has_headers_or_properties(self) -> bool:
        return any(self.get_raw_field_value(name).strip() for name in ("headers", *_MORE))

    def clean(self) -> None:
        properties = decode_properties(self.original.properties)
        shown = properties_to_form_values(self.shown)
        changed = {
            name: text for name in _PROPERTIES if (text := self.get_raw_field_value(name).strip()) != shown[name]
        }
        self.add_errors(self.find_field_errors(changed))
        changes: dict[str, Any] = {
            name: _parse_property(name, text) for name, text in changed.items() if name not in self.errors
        }
        if self.cleaned_data["persistent"] != shown["persistent"]:
            changes["delivery_mode"] = _PERSISTENT if self.cleaned_data["persistent"] else 1
        try:
            if self.get_raw_field_value("headers") != shown["headers"]:
                changes["headers"] = self.build_headers()
            self.message = RawMessage(b"", b"", encode_properties(replace(properties, **changes)), self.build_body())
        except (InvalidMessageError, CodecError, FileError) as error:
            self.add_error("headers", str(error))
            return
        if len(self.message.properties) > _MOST_PROPERTIES:
            self.add_error("headers", "The headers and properties exceed RabbitMQ's limit of 128 KiB.")
        # This only finds properties that every RabbitMQ version rejects. Everything else was checked above.
        elif refusal := check_properties(self.message, PublishRules(version="", username="")).refusal:
            self.add_error("headers", refusal)

    def build_body(self) -> bytes:
        return self.get_raw_field_value("body").encode()

    def build_headers(self) -> Table | None:
        """Return the message's headers. Raises FileError and InvalidMessageError."""
        return _parse_headers(self.get_raw_field_value("headers"))

    def find_field_errors(self, changed: Mapping[str, str]) -> dict[str, str]:
        """Validate the destination and the changed message properties. Return the errors by field name."""
        errors = self.find_target_errors() | _find_length_errors(changed)
        for name, text in changed.items():
            try:
                _parse_property(name, text)
            except ValueError as error:
                errors[name] = str(error)
        return errors


def properties_to_form_values(properties: Properties) -> dict[str, Any]:
    """Normalize the text as browsers do, so that untouched fields are recognized as unchanged."""

    def format_property(name: str) -> str:
        value = getattr(properties, name)
        shown = value.decode(errors="replace") if isinstance(value, bytes) else "" if value is None else str(value)
        return normalize_newlines_and_nul_characters(shown).replace("\n", "").strip()

    headers = table_to_json(properties.headers or ())
    if isinstance(headers, dict):
        # Plain strings are shown without their type.
        headers = {name: typed["value"] if _is_string_header(typed) else typed for name, typed in headers.items()}
    return {
        "persistent": properties.delivery_mode == _PERSISTENT,
        "headers": json.dumps(headers, indent=2, ensure_ascii=False) if headers else "",
        **{name: format_property(name) for name in _PROPERTIES},
    }


def _is_string_header(header: Mapping[str, Any]) -> bool:
    return header["type"] == "string" and isinstance(header["value"], str)


def _parse_headers(text: str) -> Table | None:
    """Parse a JSON object of headers. Raises FileError or InvalidMessageError."""
    value = parse_json(text) if text.strip() else {}
    # Headers with duplicate names are written as a list of objects.
    if not isinstance(value, dict) and not (isinstance(value, list) and all(isinstance(one, dict) for one in value)):
        raise InvalidMessageError('Enter a JSON object, such as {"x-attempt": 3}.')
    return table_from_json(value, "headers") or None


def _parse_property(name: str, text: str) -> int | bytes | None:
    """Convert a field's text to the value of a message property. Raises ValueError."""
    if not text:
        return None
    if name == "timestamp":
        # Any number is sent as it is, because some applications expect milliseconds.
        is_number = re.fullmatch(r"[0-9]{1,18}", text)
        return int(text) if is_number else parse_time_ms(text, timezone.get_current_timezone()) // 1000
    if name == "priority":
        if not 0 <= (priority := parse_whole_quantity(text)) < 256:
            raise ValueError("Enter a whole number from 0 to 255.")
        return priority
    if name == "expiration":
        if not 0 <= (expiration := parse_whole_quantity(text, "milliseconds")) < 10**18:
            raise ValueError("Enter a whole number of milliseconds, or a duration such as 5m.")
        return str(expiration).encode()
    return text.encode()


class PublishFileForm(PublishTargetForm):
    key = Name("Routing key", "Leave blank to use each message's own key.")
    file = forms.FileField(
        label="File",
        help_text=(
            "A Warren export, JSON from the management API, rabbitmqadmin or rabtap, or a ZIP file of a dump folder. "
            f"Up to {MAX_FILE_BYTES >> 30} GiB."
        ),
        error_messages={"required": "Choose a file.", "empty": "The file is empty."},
    )

    def clean(self) -> None:
        self.add_errors(self.find_target_errors())
