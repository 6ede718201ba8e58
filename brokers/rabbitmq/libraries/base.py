"""The values that every library module works with. Messages are untrusted, so any part may be missing or malformed."""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

import msgspec

from brokers.rabbitmq.amqp.fields import decode_value
from brokers.rabbitmq.amqp.properties import (
    NONE,
)
from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.access import ClientTraits, LibraryNeed

_split_object = msgspec.json.Decoder(dict[str, msgspec.Raw]).decode


class UnreplayableError(ValueError):
    """The message that the consumer first received can't be restored. The error message is shown to users."""


class Payload(NamedTuple):
    """A message's encoded properties and its body."""

    properties: bytes
    body: bytes


class Failure(NamedTuple):
    """What a message records about its failure. Each part is empty if unknown.

    - `evidence` names the headers or body fields that hold the exception.
    - `consumer` is the library's own name for the consumer, which need not be a queue's.
    """

    exception: str = ""
    message: str = ""
    trace: str = ""
    evidence: tuple[str, ...] = ()
    message_type: str = ""
    consumer: str = ""


@dataclass(slots=True)
class Message:
    """A message, with the encoded values of the headers that any library reads.

    `decoded` is the body's value, if the caller has already decoded it. `libraries` are those that may have written it.
    """

    headers: Mapping[bytes, bytes]
    properties: bytes = NONE
    body: bytes = b""
    decoded: object = None
    exchange: bytes = b""
    routing_key: bytes = b""
    libraries: tuple[Library, ...] = ()

    @property
    def document(self) -> dict[str, Any]:
        """The body's fields. Empty unless the body is an object."""
        if self.decoded is None:
            self.decoded = parse_json(self.body) or {}
        return get_object(self.decoded)

    def get_bytes(self, header: bytes) -> bytes:
        """Return a string header's value, or empty bytes."""
        # An encoded string starts with a type tag and a 4-byte length.
        raw = self.headers.get(header, b"")
        return raw[5:] if raw[:1] in (b"S", b"x") else b""

    def get_text(self, header: bytes) -> str:
        """Return a string or numeric header as text, or an empty string."""
        raw = self.headers.get(header)
        if not raw:
            return ""
        if raw[0] in b"Sx":
            return raw[5:].decode(errors="replace")
        return str(decode_value(raw).value) if raw[0] in b"bBsuIilLtD" else ""

    def find_text(self, headers: tuple[bytes, ...]) -> tuple[str, str]:
        """Return the name and text of the first of these headers that has a value."""
        for header in headers:
            if header in self.headers and (text := self.get_text(header)):
                return header.decode(), text
        return "", ""


@dataclass(frozen=True, slots=True, eq=False)
class Library:
    """A client library's conventions."""

    name: str

    # The functions and `reset_headers` below apply to a message that has one of these headers, whose body is an
    # object that starts with one of these fields, or whose body starts with one of these prefixes.
    marker_headers: tuple[bytes, ...] = ()
    first_fields: tuple[str, ...] = ()
    body_prefixes: tuple[bytes, ...] = ()

    # These headers are read from any message, because applications borrow the names.
    exception_headers: tuple[bytes, ...] = ()
    message_headers: tuple[bytes, ...] = ()
    trace_headers: tuple[bytes, ...] = ()
    type_headers: tuple[bytes, ...] = ()
    failure_time_headers: tuple[bytes, ...] = ()
    send_time_headers: tuple[bytes, ...] = ()
    # Further headers that the functions read.
    other_headers: tuple[bytes, ...] = ()

    read_failure: Callable[[Message], Failure | None] | None = None
    # Returns Unix seconds.
    read_failure_time: Callable[[Message], int | None] | None = None
    read_origin: Callable[[Message], Origin | None] | None = None
    # Returns the `expiration` that the message was published with, if only the library's report has it.
    read_expiration: Callable[[Message], str] | None = None

    # A regular expression for the headers that a replay removes: failure details and retry counters.
    reset_headers: bytes = b""
    # Undoes the library's other changes to a failed message. Returns None if there are none.
    restore: Callable[[Message], Payload | None] | None = None
    # A message that only waits for its next attempt has the same marks as a failed one.
    marks_retries: bool = False
    # The library republishes a failed message without its headers.
    drops_headers: bool = False
    # The body field that still identifies such a message.
    id_field: str = ""
    # The library rejects a message that has a header of any type other than string.
    requires_text_headers: bool = False

    # Appended to a work queue's name, these name the queues for its failed messages.
    error_queue_suffixes: tuple[str, ...] = ()
    # A regular expression for the queues in which messages wait for a retry. `{queue}` is the work queue's name.
    retry_queues: str = ""
    # A regular expression for further queues in which messages wait for their first delivery.
    delay_queues: str = ""
    # A regular expression for the queues and exchanges that delay messages for a whole vhost.
    shared_delays: str = ""
    # Name patterns for the queues that the library declares for its own use, and that are usually empty.
    helper_queues: tuple[str, ...] = ()

    # The permissions that clients need on error paths and on request. Yields nothing for another library's clients.
    list_needs: Callable[[ClientTraits], Iterable[LibraryNeed]] | None = None
    # The library uses the default exchange only to reach its own kind of queues.
    sends_only_to_peers: bool = False
    # If the library declares a queue in order to send to it, it also binds the queue.
    binds_targets: bool = False


def build_queue_origin(queue: str, routing_key: bytes | None = None) -> Origin | None:
    """Return the origin of a message that failed in `queue`, or None if no queue can have that name."""
    name = queue.encode(errors="replace")
    if not 0 < len(name) < 256 or b"\0" in name:
        return None
    key = name if routing_key is None or len(routing_key) > 255 else routing_key
    return Origin(b"", (key,), name.decode(), "", has_exchange=key == name)


def remove_json_fields(body: bytes, parent: str, names: Collection[str]) -> bytes:
    """Remove fields from the object `parent` in a JSON body. All other values keep every byte."""
    fields = _split_object(body)
    kept = {name: value for name, value in _split_object(fields[parent]).items() if name not in names}
    return msgspec.json.encode({**fields, parent: kept})


def parse_json(data: bytes) -> Any:
    """Return a JSON value, or None if the data isn't JSON."""
    try:
        return msgspec.json.decode(data)
    except msgspec.MsgspecError, RecursionError, UnicodeDecodeError:
        return None


def get_object(value: object, *path: str) -> dict[str, Any]:
    """Return the object at a path in a JSON value, or an empty one."""
    for name in path:
        value = value.get(name) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


def get_text(value: object, *path: str) -> str:
    """Return the string at a path in a JSON value, or an empty one."""
    text = get_object(value, *path[:-1]).get(path[-1])
    return text if isinstance(text, str) else ""
