"""Converts the JSON objects that Warren and other tools write to messages."""

import base64
import datetime as dt
import re
from dataclasses import replace
from enum import StrEnum
from typing import Any, Final

from brokers.messages.content.reading import validate_message_is_unmasked
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.amqp.raw_message import RawMessage, message_from_json

# Fields that describe a delivery, not the message.
_WARREN_EXTRAS: Final = frozenset(
    {"position", "redelivered", "delivery_count", "offset", "inbox_id", "decoded", "received_at"}
)
_PAYLOAD_FIELDS: Final = frozenset({"payload", "payload_bytes", "payload_encoding"})
_API_FIELDS: Final = _PAYLOAD_FIELDS | {"exchange", "routing_key", "properties", "redelivered", "message_count"}
_RABTAP_PROPERTIES: Final = {
    "ContentType": "content_type",
    "ContentEncoding": "content_encoding",
    "DeliveryMode": "delivery_mode",
    "Priority": "priority",
    "CorrelationID": "correlation_id",
    "ReplyTo": "reply_to",
    "Expiration": "expiration",
    "MessageID": "message_id",
    "Timestamp": "timestamp",
    "Type": "type",
    "UserID": "user_id",
    "AppID": "app_id",
    "Exchange": "exchange",
    "RoutingKey": "routing_key",
}
_RABTAP_FIELDS: Final = frozenset(
    {*_RABTAP_PROPERTIES, "Headers", "Body", "DeliveryTag", "Redelivered", "XRabtapReceivedTimestamp"}
)
# How the management API writes a binary header.
BINARY_PREFIX: Final = "Not UTF-8, base64 is: "
# RFC 3339, or Go's `2023-11-14 23:13:20 +0100 CET`.
_GO_TIME: Final = re.compile(r"(?P<year>\d{4,12})(?P<rest>-\d\d-\d\d[T ][\d:.]+) ?(?P<zone>Z|[+-][\d:]+)(?: \S+)?")
_SECONDS_IN_400_YEARS: Final = 146_097 * 86_400


class FileFormat(StrEnum):
    WARREN = "Warren export"
    MANAGEMENT_API = "Management API or rabbitmqadmin"
    RABTAP = "rabtap"
    DUMP_QUEUE = "rabbitmq-dump-queue"


def convert_message(value: object) -> tuple[FileFormat, RawMessage]:
    """Detect the format of a JSON value and convert it. Raises InvalidMessageError."""
    if isinstance(value, dict) and "body" not in value:
        if not _PAYLOAD_FIELDS.isdisjoint(value):
            return FileFormat.MANAGEMENT_API, _convert_api_message(value)
        if "Body" in value:
            return FileFormat.RABTAP, _convert_rabtap_message(value)
        _reject_other_documents(value)
    return FileFormat.WARREN, validate_message_is_unmasked(message_from_json(value, ignore=_WARREN_EXTRAS))


def convert_dump_queue_message(metadata: object, body: bytes) -> RawMessage:
    """Convert the two files that rabbitmq-dump-queue writes for a message. Raises InvalidMessageError."""
    fields = _require_object(metadata, "The file")
    _reject_unknown_fields(fields, frozenset({"properties", "headers"}))
    return _convert_go_message(_require_object(fields.get("properties"), "properties"), fields.get("headers"), body)


def _reject_other_documents(value: dict[str, Any]) -> None:
    """Name the files that are commonly mistaken for a dump."""
    if value.keys() == {"error", "reason"}:
        raise InvalidMessageError("This is an error response from RabbitMQ, not a message. Save the messages again.")
    if {"queues", "exchanges"} <= value.keys():
        raise InvalidMessageError("This is a definitions file, which contains no messages.")
    if isinstance(value.get("properties"), dict) and "routing_key" in value["properties"]:
        raise InvalidMessageError(
            "rabbitmq-dump-queue saves each body in a separate file. Publish a ZIP file of the whole folder."
        )
    for name in ("messages", "items", "value"):
        if isinstance(value.get(name), list):
            raise InvalidMessageError(f"This object wraps a list. Save only the list, for example with: jq .{name}")


def _convert_api_message(value: dict[str, Any]) -> RawMessage:
    _reject_unknown_fields(value, _API_FIELDS)
    payload, encoding = value.get("payload"), value.get("payload_encoding")
    if not isinstance(payload, str):
        raise InvalidMessageError("payload is missing, or is not text. Write a JSON document as a string.")
    if encoding not in ("string", "base64"):
        raise InvalidMessageError("payload_encoding must be string or base64.")
    body = payload.encode() if encoding == "string" else _decode_base64(payload, "payload")
    properties = _require_object(value.get("properties"), "properties")
    message = _build_message(value.get("exchange"), value.get("routing_key"), properties, body)
    size = value.get("payload_bytes", len(body))
    if type(size) is not int:
        raise InvalidMessageError("payload_bytes must be a whole number.")
    if size != len(body):
        if len(body) < size:
            cause = "It was truncated. Save the messages again without the truncate option."
        else:
            cause = "The file may have been saved in the wrong encoding. Save the messages again with encoding=base64."
        raise InvalidMessageError(
            f"The payload has {len(body):,} bytes, but payload_bytes is {size:,}. {cause} "
            "If you edited the payload, remove payload_bytes."
        )
    return message


def _convert_rabtap_message(value: dict[str, Any]) -> RawMessage:
    _reject_unknown_fields(value, _RABTAP_FIELDS)
    fields = {name: value.get(field) for field, name in _RABTAP_PROPERTIES.items()}
    body = b"" if value["Body"] is None else _decode_base64(value["Body"], "Body")
    return _convert_go_message(fields, value.get("Headers"), body)


def _convert_go_message(fields: dict[str, Any], headers: object, body: bytes) -> RawMessage:
    """Convert a delivery of Go's AMQP client, in which a missing property has the zero value of its type."""
    properties = {name: value for name, value in fields.items() if value not in (None, "", 0)}
    if "timestamp" in properties:
        properties["timestamp"] = _parse_go_time(properties["timestamp"], "The timestamp")
    deaths = _require_object(headers, "headers").get("x-death")
    for death in deaths if isinstance(deaths, list) else ():
        if isinstance(death, dict) and isinstance(death.get("time"), str):
            death["time"] = _parse_go_time(death["time"], "The time in x-death")
    exchange, key = properties.pop("exchange", None), properties.pop("routing_key", None)
    return _build_message(exchange, key, properties | {"headers": headers}, body)


def _parse_go_time(value: object, name: str) -> int | None:
    """Return Unix seconds, or None for Go's zero time."""
    problem = f"{name} must be a time with a zone, such as 2026-01-31T12:00:00Z."
    if (parts := _GO_TIME.fullmatch(str(value))) is None:
        raise InvalidMessageError(problem)
    # A timestamp in milliseconds gives a year that Python can't represent. The calendar repeats every 400 years.
    cycles, year = divmod(int(parts["year"]) - 2000, 400)
    try:
        time = dt.datetime.fromisoformat(f"{2000 + year}{parts['rest']}{parts['zone']}")
    except ValueError:
        raise InvalidMessageError(problem) from None
    return None if parts["year"] == "0001" else int(time.timestamp()) + cycles * _SECONDS_IN_400_YEARS


def _build_message(exchange: object, key: object, properties: dict[str, Any], body: bytes) -> RawMessage:
    if properties.get("headers") is not None:
        headers = _require_object(properties["headers"], "headers")
        properties = properties | {"headers": convert_untyped_header(headers)["value"]}
    message = message_from_json({"exchange": exchange, "routing_key": key, "properties": properties})
    return validate_message_is_unmasked(replace(message, body=body))


def convert_untyped_header(value: Any) -> Any:
    """Convert an untyped header to Warren's format. An object is always a table, even if it has a key named `type`."""
    if isinstance(value, dict):
        return {"type": "table", "value": {name: convert_untyped_header(member) for name, member in value.items()}}
    if isinstance(value, list):
        return [convert_untyped_header(member) for member in value]
    if isinstance(value, str) and value.startswith(BINARY_PREFIX):
        return {"type": "bytes", "value": {"base64": value.removeprefix(BINARY_PREFIX).replace("\n", "")}}
    return value


def _require_object(value: object, name: str) -> dict[str, Any]:
    if value in (None, []):  # RabbitMQ writes an empty object as []
        return {}
    if not isinstance(value, dict):
        raise InvalidMessageError(f"{name} must be a JSON object.")
    return value


def _reject_unknown_fields(value: dict[str, Any], known: frozenset[str]) -> None:
    for name in value:
        if name not in known:
            raise InvalidMessageError(f"Unknown field {name!r:.60}. This format has {', '.join(sorted(known))}.")


def _decode_base64(value: object, name: str) -> bytes:
    if not isinstance(value, str):
        raise InvalidMessageError(f"{name} must be base64 text.")
    try:
        return base64.b64decode(value.replace("\n", "").replace("\r", ""), validate=True)
    except ValueError:
        raise InvalidMessageError(f"{name} is not valid base64.") from None
