"""Reads why and where a message failed, and undoes what its library changed."""

import re
from collections.abc import Iterable
from dataclasses import replace
from functools import lru_cache
from hashlib import blake2b
from typing import Final

from brokers.rabbitmq.amqp.fields import CodecError, Table, decode_value, find_field
from brokers.rabbitmq.amqp.properties import (
    NONE,
    get_raw_headers,
    get_text_property,
    replace_headers,
    split_headers,
)
from brokers.rabbitmq.dead_letters.deaths import (
    DEATH,
    DEATHS,
    FIRST_EXCHANGE,
    FIRST_KEY,
    ORIGIN_HEADERS,
    Origin,
    find_message_origin,
    parse_deaths,
    parse_deaths_newest_first,
)
from brokers.rabbitmq.dead_letters.queues import is_named_like_dead_letter_queue, is_named_like_delay_queue
from brokers.rabbitmq.libraries import catalog, generic
from brokers.rabbitmq.libraries.base import (
    Failure,
    Library,
    Message,
    Payload,
    UnreplayableError,
    get_text,
)
from brokers.rabbitmq.libraries.traces import complete_failure
from brokers.rabbitmq.own_queues import REPLAY_EXCHANGE_PREFIX

_NO_FAILURE: Final = Failure()
_REPLAY_PREFIX: Final = REPLAY_EXCHANGE_PREFIX.encode()
_ERROR_HEADERS: Final = (catalog.EXCEPTION_HEADERS, catalog.MESSAGE_HEADERS, catalog.TRACE_HEADERS)
_ANY_ERROR_HEADER: Final = frozenset(name for names in _ERROR_HEADERS for name in names)


def read_failure(message: Message) -> Failure:
    """Return the exception and the message type that a failed message records."""
    own = _NO_FAILURE
    for library in message.libraries:
        if library.read_failure and (found := library.read_failure(message)):
            own = found
            break
    failure = _read_error_headers(message) or (own if own.evidence else generic.read_body_failure(message)) or own
    # The `type` property of a wrapped message describes the wrapper.
    kind = (
        message.find_text(catalog.TYPE_HEADERS)[1]
        or own.message_type
        or (get_text_property(message.properties, "type") or b"").decode(errors="replace")
    )
    return complete_failure(Failure(*failure[:4], kind, own.consumer))


def _read_error_headers(message: Message) -> Failure | None:
    if _ANY_ERROR_HEADER.isdisjoint(message.headers):
        return None
    (kind_header, kind), (text_header, text), (trace_header, trace) = map(message.find_text, _ERROR_HEADERS)
    evidence = tuple(filter(None, (kind_header, text_header, "" if kind else trace_header)))
    return Failure(kind, text, trace, evidence) if evidence else None


def find_origin(message: Message, *, with_history: bool = True) -> Origin | None:
    """Return where a message was published and the queue in which it failed, as far as the message records them.

    A consumer's rejection counts first, then the library's record, then any other dead-lettering. `with_history`
    includes the dead-letterings from before Warren last published the message.

    This is only what the headers claim. `SourceFinder` checks the claim against the topology.
    """
    origin = _choose_origin(message, with_history=with_history)
    return origin and restore_original_route(origin, message)


def find_library_record(message: Message) -> Origin | None:
    """Return the origin that the message's libraries recorded."""
    records = [
        found for library in message.libraries if library.read_origin and (found := library.read_origin(message))
    ]
    if len(records) < 2:
        return records[0] if records else None
    return replace(records[0], queue=next((record.queue for record in records if record.queue), ""))


def restore_original_route(origin: Origin, message: Message) -> Origin:
    """Replace a replay's own exchange or private key with the one that it stood in for."""
    if not is_replay_route(origin):
        return origin
    exchange = message.get_bytes(FIRST_EXCHANGE)
    key = message.get_bytes(FIRST_KEY)
    is_related = exchange == origin.exchange or key == origin.routing_key
    if is_related and 0 < len(exchange) < 256 and len(key) < 256:
        return replace(origin, exchange=exchange, routing_keys=(key,))
    return origin


def is_replay_route(origin: Origin) -> bool:
    return origin.exchange.startswith(_REPLAY_PREFIX) or origin.routing_key.startswith(_REPLAY_PREFIX)


def _choose_origin(message: Message, *, with_history: bool) -> Origin | None:
    if ORIGIN_HEADERS.isdisjoint(message.headers) and DEATHS not in message.headers:
        return find_library_record(message)
    headers = {name: value for name, value in message.headers.items() if name in ORIGIN_HEADERS}
    is_history = with_history and DEATH not in headers and DEATHS in message.headers
    if is_history:
        headers[DEATH] = message.headers[DEATHS]
    by_broker = _find_dead_letter_origin(tuple(headers.items())) if headers else None
    own = find_library_record(message)
    if own is None:
        return by_broker
    if by_broker is None or not by_broker.queue:
        return own
    if by_broker.queue == own.queue:
        return by_broker
    # A replay removes the library's record, so that record is newer than the history.
    if is_history or not is_rejection(by_broker.queue, by_broker.reason):
        return own
    return own if DEATH in headers and _is_from_upstream(headers[DEATH], own) else by_broker


@lru_cache(maxsize=1024)
def _is_from_upstream(raw_deaths: bytes, record: Origin) -> bool:
    """Return whether x-death ends with a retry, and has nothing in common with the library's record."""
    deaths = parse_deaths_newest_first(((DEATH, decode_value(raw_deaths)),))
    names = {name for death in deaths for name in (death.queue.encode(), *death.routing_keys)}
    return deaths[0].reason == "expired" and names.isdisjoint({record.routing_key, record.queue.encode()})


def _find_downstream_rejection(headers: Table, first: Origin) -> Origin | None:
    """Before 3.13, RabbitMQ adds to an inherited x-death. Return its last rejection, if that seems unrelated."""
    if find_field(headers, b"x-last-death-queue") or not is_rejection(first.queue, first.reason):
        return None
    last, *earlier = parse_deaths_newest_first(headers)
    was_retried = any(death.reason == "expired" for death in earlier)
    is_unrelated = last.queue != first.queue and last.routing_keys not in {(), first.routing_keys}
    if was_retried and is_unrelated and last.reason == "rejected" and is_rejection(last.queue, last.reason):
        return last.origin
    return None


@lru_cache(maxsize=1024)
def _find_dead_letter_origin(raw: tuple[tuple[bytes, bytes], ...]) -> Origin | None:
    """Return the origin in RabbitMQ's and Warren's headers. Waiting in a delay queue is not a failure."""
    try:
        headers = tuple((name, decode_value(value)) for name, value in raw)
    except CodecError:
        return None
    origin = find_message_origin(headers)
    if origin is None:
        return None
    if origin.reason != "expired":
        return _find_downstream_rejection(headers, origin) or origin
    deaths = [death for death in parse_deaths(headers) if death.routing_keys]
    if catalog.is_delay_queue(origin.queue):
        failed = next((one for one in deaths if one.reason != "expired" or not catalog.is_delay_queue(one.queue)), None)
        return Origin(failed.exchange, failed.routing_keys, failed.queue, failed.reason) if failed else None
    for death in deaths:
        # Reading a dead-letter queue can also exceed a delivery limit.
        if is_rejection(death.queue, death.reason) and (
            death.reason == "rejected" or is_named_like_delay_queue(origin.queue)
        ):
            return replace(origin, queue=death.queue, reason=death.reason)
    return origin


def is_rejection(queue: str, reason: str) -> bool:
    return reason in {"rejected", "delivery_limit"} and not is_named_like_dead_letter_queue(queue)


def records_origin(properties: bytes) -> bool:
    """Return whether the headers alone keep a message's origin known if the message is moved to another queue."""
    origin = find_origin(catalog.read_message(properties))
    return origin is not None and (origin.certain or bool(origin.queue))


def may_drop_headers(properties: bytes, body: bytes) -> bool:
    """Return whether a failed message may have lost the headers that it was published with."""
    message = catalog.read_message(properties, body)
    known = [library for library in message.libraries if library is not generic.LIBRARY]
    return any(library.drops_headers for library in known) or not (known or DEATH in message.headers)


def hash_body_id(body: bytes) -> bytes:
    """Return a hash of the message ID that a library keeps in the body, or empty bytes."""
    message = catalog.read_message(NONE, body)
    for library in message.libraries:
        if library.id_field and (text := get_text(message.document, library.id_field)):
            return blake2b(text.encode(), digest_size=8).digest()
    return b""


def exclude_received_reports(message: Message, origin: Origin | None) -> Message:
    """Leave out the libraries whose failure report was itself consumed and rejected, for example by an alerter."""
    if origin is None or not is_rejection(origin.queue, origin.reason):
        return message

    def is_from_elsewhere(library: Library) -> bool:
        own = library.read_origin(message) if library.read_origin and not library.marks_retries else None
        return own is not None and own.queue not in {"", origin.queue}

    return replace(message, libraries=tuple(one for one in message.libraries if not is_from_elsewhere(one)))


def restore_message(message: Message) -> Payload:
    """Return a failed message as its consumer first received it. Raises UnreplayableError."""
    for library in message.libraries:
        try:
            if library.restore and (restored := library.restore(message)):
                message = Message(message.headers, *restored)
            if library.reset_headers:
                kept, _ = split_headers(message.properties, ResetHeaders([library]))
                message = Message(message.headers, replace_headers(message.properties, kept), message.body)
        except (ValueError, OverflowError, RecursionError) as error:
            # The cause isn't shown, because it can quote the message.
            raise UnreplayableError(
                f"Warren can't restore the original message from what {library.name} saved. "
                "Edit the message, or retry it with the library's own tool."
            ) from error
    return Payload(message.properties, message.body)


def unwrap_message(properties: bytes, body: bytes = b"") -> Payload:
    """Like `restore_message`, for comparisons. A message that can't be restored is returned as it is."""
    try:
        return restore_message(catalog.read_message(properties, body))
    except UnreplayableError:
        return Payload(properties, body)


def read_sent_header(properties: bytes, name: bytes) -> bytes:
    """Return a string header, even if the library has moved it into its failure report. Empty if it is missing."""
    if name not in properties:
        return b""
    names = frozenset({name})
    try:
        headers = get_raw_headers(properties, names) or get_raw_headers(unwrap_message(properties).properties, names)
    except CodecError:
        return b""
    return Message(headers).get_bytes(name)


class ResetHeaders:
    """Contains the names of the headers that a replay removes for these libraries, and the names in `others`."""

    def __init__(self, libraries: Iterable[Library], others: Iterable[bytes] = ()) -> None:
        patterns = [*(library.reset_headers for library in libraries), *map(re.escape, others)]
        self._pattern = re.compile(b"|".join(filter(None, patterns)) or b"(?!)")

    def __contains__(self, name: object) -> bool:
        return isinstance(name, bytes) and self._pattern.fullmatch(name) is not None
