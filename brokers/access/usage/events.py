"""Decodes messages from the amq.rabbitmq.event and amq.rabbitmq.log exchanges.

In events, nested values are strings in Erlang syntax. Log messages are plain text.
"""

import ipaddress
import re
from collections.abc import Mapping
from typing import Any, Final, NamedTuple

from brokers.access.usage.operations import AMQP_091
from brokers.core.nul_characters import replace_nul_characters
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import decode_headers
from brokers.registry.details import QueueDetail

Event = Mapping[str, Any]

# Erlang prints a binary as <<"text">>, <<"téxt"/utf8>> or <<1,2,3>>.
_BINARY: Final = r'<<(?:"(?P<text>(?:[^"\\]|\\.)*)"(?P<utf8>/utf8)?|(?P<bytes>[\d,\s]*))>>'
_ENTRY: Final = re.compile(rf'\{{<<"(?P<key>[^"]*)">>,\s*longstr,\s*{_BINARY}\}}', re.DOTALL)
_EXPIRES: Final = re.compile(r'\{<<"x-expires">>,\s*\w+,\s*(\d{1,19})\}')
_PID: Final = re.compile(r"<(?P<node>.+)\.(?P<creation>\d+)\.(?P<number>\d+\.\d+)>")
# Before 3.11, the text doesn't name the permission. A topic's routing key is not captured.
_REFUSED: Final = re.compile(
    r"access to (?:(?P<kind>queue|exchange)|(?P<topic>topic) '.{0,255}?' in exchange) '(?P<name>.{0,255}?)' "
    r"in vhost '(?P<vhost>.{0,255}?)' refused for user '(?P<user>.{0,255}?)'(?=$|[,:\"]|\\n)",
    re.MULTILINE,
)
_VHOST_REFUSED: Final = re.compile(
    r"access to vhost '(?P<vhost>.{0,255}?)' refused for user '(?P<user>.{0,255}?)'(?=$|\"|\\n)", re.MULTILINE
)
_HTTP_LOGIN: Final = re.compile(r"HTTP access denied: user '(?P<user>.{0,255}?)' - invalid credentials")
_METHOD: Final = re.compile(r"operation ([a-z_]+\.[a-z_]+) caused a channel exception")
# A consumer timeout is logged twice. On 3.10, neither message names the queue.
_TIMEOUTS: Final = (
    re.compile(
        r"and queue '(?P<queue>.{0,255}?)' in vhost '(?P<vhost>.{0,255}?)' has timed out waiting for "
        r".{0,120}?used: (?P<ms>\d{1,12}) ms"
    ),
    re.compile(
        r"vhost: '(?P<vhost>.{0,255}?)', user: '(?P<user>.{0,255}?)'\), channel \d+:(?s:.{0,200}?)"
        r"precondition_failed: delivery acknowledgement on channel \d+ timed out\. "
        r"Timeout value used: (?P<ms>\d{1,12}) ms"
    ),
)
_LOG_LENGTH: Final = 4096


class Pid(NamedTuple):
    """An Erlang process ID. `number` appears in Prometheus labels. `creation` changes when the node restarts."""

    node: str
    creation: str
    number: str


class LoggedRefusal(NamedTuple):
    """`kind` is "queue", "exchange", "topic" or "vhost". `operation` is the AMQP method, if the log names one."""

    user: str
    vhost: str
    kind: str
    name: str
    operation: str


class LoggedTimeout(NamedTuple):
    """A consumer timeout from the broker's log. Either `user` or `queue` is empty."""

    user: str
    vhost: str
    queue: str
    timeout_ms: int


def decode_event(properties: bytes) -> Event:
    """Return an event's headers as plain values. Raises CodecError."""
    return {name.decode(errors="replace"): _decode_field(field) for name, field in decode_headers(properties) or ()}


def get_text_field(event: Event, name: str) -> str:
    """Return a text field, or "" if the event has none."""
    value = event.get(name)
    return value if isinstance(value, str) else ""


def get_table_field(event: Event, name: str) -> dict[str, str]:
    """Return the string entries of a field such as `arguments` or `client_properties`."""
    value = event.get(name)
    if isinstance(value, dict):
        return {key: text for key, text in value.items() if isinstance(text, str)}
    entries = (_ENTRY.match(entry) for entry in value if isinstance(entry, str)) if isinstance(value, list) else ()
    return {entry["key"]: _decode_erlang_binary(entry) for entry in entries if entry}


def parse_queue_lifetime(event: Event) -> QueueDetail:
    """Return the settings in a `queue.created` event that determine when RabbitMQ deletes the queue."""
    arguments = event.get("arguments")
    if isinstance(arguments, list):
        matches = (_EXPIRES.match(entry) for entry in arguments if isinstance(entry, str))
        match = next(filter(None, matches), None)
        arguments = {"x-expires": int(match[1])} if match else {}
    return QueueDetail(
        durable=event.get("durable") is not False,
        auto_delete=event.get("auto_delete") is True,
        exclusive=event.get("exclusive") is True,
        arguments=arguments if isinstance(arguments, dict) else {},
    )


def parse_pid(text: str) -> Pid | None:
    """Parse an Erlang process ID such as `<rabbit@host.1798275923.835.0>`. Return None if it is malformed."""
    match = _PID.fullmatch(text)
    return Pid(match["node"].strip("'"), match["creation"], match["number"]) if match else None


def parse_host(text: str) -> str:
    """Convert an IP address from Erlang syntax, such as `{10,0,0,1}`. A hostname is returned unchanged."""
    if not re.fullmatch(r"\{\d{1,5}(,\d{1,5})*\}", text):
        return "" if text == "unknown" else text
    numbers = [int(number) for number in text[1:-1].split(",")]
    try:
        address = ipaddress.IPv6Address(":".join(f"{number:x}" for number in numbers))
    except ValueError:
        return ".".join(map(str, numbers))
    return str(address.ipv4_mapped or address)


def normalize_protocol(protocol: object) -> str:
    """Return the protocol's canonical name, given its name in an event or in the management API."""
    text = str(protocol)
    for family in ("MQTT", "STOMP", "Stream", "Direct"):
        if family.lower() in text.lower():
            return family
    digits = "".join(re.findall(r"\d", text))
    return "AMQP 1.0" if digits.startswith("10") else AMQP_091 if digits.startswith("0") else "an unknown protocol"


def parse_access_refused_log_message(body: bytes) -> LoggedRefusal | None:
    if b"refused for user" not in body:
        return None
    text = body[:_LOG_LENGTH].decode(errors="replace")
    if match := _REFUSED.search(text):
        method = _METHOD.search(text)
        name = match["name"] or "amq.default"
        return LoggedRefusal(match["user"], match["vhost"], match["kind"] or "topic", name, method[1] if method else "")
    if match := _VHOST_REFUSED.search(text):
        return LoggedRefusal(match["user"], match["vhost"], "vhost", match["vhost"], "connection.open")
    return None


def parse_consumer_timeout(body: bytes) -> LoggedTimeout | None:
    if b"timed out" not in body:
        return None
    for pattern in _TIMEOUTS:
        if match := pattern.search(body[:_LOG_LENGTH].decode(errors="replace")):
            fields = match.groupdict()
            return LoggedTimeout(fields.get("user", ""), fields["vhost"], fields.get("queue", ""), int(fields["ms"]))
    return None


def parse_failed_http_sign_in(body: bytes) -> str | None:
    """Return the username, or None. RabbitMQ only logs these failures, and sends no event for them."""
    match = _HTTP_LOGIN.search(body[:_LOG_LENGTH].decode(errors="replace"))
    return match["user"] if match else None


def _decode_field(field: Field) -> Any:
    if field.tag in "Sx":
        return replace_nul_characters(field.value.decode(errors="replace"))
    if field.tag == "A":
        return [_decode_field(member) for member in field.value]
    if field.tag == "F":
        return {name.decode(errors="replace"): _decode_field(member) for name, member in field.value}
    return field.value


def _decode_erlang_binary(match: re.Match[str]) -> str:
    if match["text"] is None:
        return replace_nul_characters(
            bytes(int(byte) % 256 for byte in re.findall(r"\d+", match["bytes"])).decode(errors="replace")
        )
    text = re.sub(r"\\(.)", r"\1", match["text"])
    if match["utf8"] or text.isascii():
        return text
    # Without /utf8, Erlang prints each byte as a Latin-1 character.
    return text.encode("latin-1", errors="replace").decode(errors="replace")
