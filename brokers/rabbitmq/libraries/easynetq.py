"""EasyNetQ (.NET) wraps a failed message in a JSON `Error` object.

Like `Hosepipe retry`, a replay publishes the wrapped body with the wrapped properties.
"""

import base64
import decimal
import re
from collections.abc import Iterator
from typing import Any, Final

from brokers.rabbitmq.amqp.fields import Decimal, Field
from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.access import PUBLISH, ClientTraits, LibraryNeed
from brokers.rabbitmq.libraries.base import (
    Failure,
    Library,
    Message,
    Payload,
    build_queue_origin,
    get_object,
    get_text,
    parse_json,
)
from brokers.rabbitmq.libraries.json_properties import build_properties, convert_value
from brokers.rabbitmq.libraries.times import parse_time

# The AMQP type for each `JsonHeaderType`.
_TAGS: Final = dict(enumerate("VtBbsIilfdDTSSAFx", 1))
_BYTE_TYPES: Final = (14, 17)
_WORD_START: Final = re.compile(r"(?<=[a-z])(?=[A-Z])")
_BASE64: Final = re.compile(r"[A-Za-z0-9+/]+={0,2}")


def _is_error(message: Message) -> bool:
    return message.document.keys() >= {"Exception", "Message", "BasicProperties"}


def _read_failure(message: Message) -> Failure | None:
    trace, kind = get_text(message.document, "Exception"), get_text(message.document, "BasicProperties", "Type")
    return Failure(trace=trace, evidence=("body: Exception",), message_type=kind) if trace else None


def _read_failure_time(message: Message) -> int | None:
    return parse_time(get_text(message.document, "DateTime")) if _is_error(message) else None


def _read_origin(message: Message) -> Origin | None:
    key = get_text(message.document, "RoutingKey").encode()
    return build_queue_origin(get_text(message.document, "Queue"), key) if _is_error(message) else None


def _unwrap(message: Message) -> Payload | None:
    if not _is_error(message):
        return None
    text, saved = message.document["Message"], get_object(message.document, "BasicProperties")
    if not isinstance(text, str) or ("\ufffd" in text and parse_json(text.encode()) is None):
        raise ValueError("The error serializer didn't preserve the body.")
    present = {
        _WORD_START.sub("_", name).lower(): value for name, value in saved.items() if saved.get(f"{name}Present", True)
    }
    present["headers"] = {name: value for name, value in get_object(saved, "Headers").items() if name != "$type"}
    return Payload(build_properties(present, _convert_header), _decode_body(text, get_text(saved, "ContentType")))


def _decode_body(text: str, content_type: str) -> bytes:
    """Decode a wrapped body. The wrapper doesn't say whether `Base64ErrorMessageSerializer` wrote it."""
    if len(text) % 4 or not _BASE64.fullmatch(text) or parse_json(text.encode()) is not None:
        return text.encode()
    body = base64.b64decode(text)
    if content_type.startswith("text/") or not isinstance(parse_json(body), dict | list):
        raise ValueError("The body may or may not be in base64.")
    return body


def _convert_header(saved: Any) -> Field:
    """Convert a header as Newtonsoft.Json (`$type`) or System.Text.Json (`Type` and `Value`) saved it."""
    if not isinstance(saved, dict):
        return convert_value(saved, _convert_header)
    if "$value" in saved:
        return Field("S", base64.b64decode(get_text(saved, "$value")))
    if saved.keys() != {"Type", "Value"} or not isinstance(saved["Type"], int) or saved["Type"] not in _TAGS:
        members = {name: value for name, value in saved.items() if name != "$type"}
        return convert_value(saved.get("$values", members), _convert_header)
    tag, value = _TAGS[saved["Type"]], saved["Value"]
    if saved["Type"] in _BYTE_TYPES:
        return Field(tag, base64.b64decode(get_text(saved, "Value")))
    if tag in "VtSAF" or type(value) not in (int, float):
        return convert_value(value, _convert_header)
    if tag == "D":
        whole, _, fraction = f"{decimal.Decimal(str(value)):f}".partition(".")
        return Field(tag, Decimal(len(fraction), int(whole + fraction)))
    return Field(tag, float(value) if tag in "fd" else value)


def _list_needs(client: ClientTraits) -> Iterator[LibraryNeed]:
    # A subscription's queue is named after the message type, as in "Shop.Order, Shop_billing".
    if any(", " in name for name in client.consumed) or (client.consumed and "EasyNetQ" in client.products):
        yield LibraryNeed("EasyNetQ_Default_Error_Queue", "failed messages", PUBLISH)
        yield LibraryNeed("ErrorExchange_.*", "failed messages")


LIBRARY: Final = Library(
    "EasyNetQ",
    first_fields=("RoutingKey", "Exchange", "Queue", "Exception", "BasicProperties"),
    read_failure=_read_failure,
    read_failure_time=_read_failure_time,
    read_origin=_read_origin,
    restore=_unwrap,
    drops_headers=True,
    list_needs=_list_needs,
)
