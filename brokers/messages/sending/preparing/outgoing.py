"""Computes the destination and properties of a replayed message.

- RabbitMQ's dead-letter headers are replaced with Warren's own. On RabbitMQ 3.10, the originals can make the broker
  drop the message or crash the queue.
- The CC and BCC headers are removed to avoid duplicates.
- `expiration` is removed if the message was dead-lettered.
- `user_id` moves to a header if it names another user, unless the publishing user has the impersonator tag.
- What a client library changed when the message failed is undone, unless the target is another dead-letter queue.
  A work queue's backlog keeps its retry counters.
- Warren's own headers start anew if the message only inherited them.
- The user's header edits are applied last.

Everything else is kept byte for byte.
"""

from collections.abc import Container, Mapping
from dataclasses import dataclass, replace
from functools import lru_cache
from typing import Final

from brokers.messages.content.reading import ContentReader
from brokers.messages.content.replay_headers import (
    DROPPED_HEADERS,
    PUBLISH_ID,
    REPLAY_KEY,
    decode_count,
)
from brokers.messages.content.source.claims import Address, read_claims
from brokers.messages.content.source.finder import Source, SourceFinder
from brokers.messages.ledger.spec import Edit, HeaderAction, Target
from brokers.messages.sending.preparing.header_edits import apply_header_edits
from brokers.messages.sending.routing.chooser import DestinationChooser
from brokers.messages.sending.routing.destination import Destination
from brokers.rabbitmq.amqp import entries
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.fields import CodecError, Field, encode_header_name, encode_value
from brokers.rabbitmq.amqp.properties import (
    NONE,
    encode_headers,
    get_raw_headers,
    get_text_property,
    replace_headers,
    split_headers,
)
from brokers.rabbitmq.dead_letters.deaths import (
    DEATH,
    DEATHS,
    FAILED_IN,
    FIRST_EXCHANGE,
    FIRST_KEY,
    FIRST_USER,
    ORIGIN_HEADERS,
    REPLAYS,
    SENT_BY,
    SENT_TO,
    build_origin_headers,
)
from brokers.rabbitmq.libraries import UnreplayableError, read_message, records_origin, restore_message
from brokers.rabbitmq.libraries.base import Message, Payload
from brokers.rabbitmq.libraries.catalog import LIBRARY_BODY, REPLAY_HEADERS, has_marker
from brokers.rabbitmq.libraries.failures import (
    ResetHeaders,
    exclude_received_reports,
    hash_body_id,
)
from brokers.topology.reading import Topology

_READ: Final = ORIGIN_HEADERS | {b"x-delivery-count", REPLAYS, SENT_BY, SENT_TO, DEATHS}
_KEY: Final = frozenset({REPLAY_KEY})
_PLANNED_FROM: Final = _READ | _KEY | REPLAY_HEADERS
_FIRST_ADDRESS: Final = frozenset({FIRST_EXCHANGE, FIRST_KEY})
_REPLACED: Final = DROPPED_HEADERS | {REPLAY_KEY, PUBLISH_ID, REPLAYS, SENT_BY, SENT_TO, DEATHS, FAILED_IN}
_KEY_NAME: Final = encode_header_name(REPLAY_KEY)
_PUBLISH_NAME: Final = encode_header_name(PUBLISH_ID)
_DROP: Final = frozenset({"expiration"})
# The history's size limit in bytes. Beyond this, older entries are dropped.
_MOST_HISTORY: Final = 8192
_NO_SOURCE: Final = Source(None, "")
_NO_DESTINATION: Final = Destination()


@dataclass(slots=True)
class Outgoing:
    """The destination and properties that a replay has prepared for a message."""

    exchange: bytes
    routing_key: bytes
    properties: bytes
    # The deduplication key that the replay adds for consumers.
    key: bytes
    replays: int
    delivery_count: int | None
    # Why the message can't be published, or empty if it can.
    held: str = ""
    message_id: bytes = b""
    # Replaces the message's body.
    edited_body: bytes | None = None
    publish_id: bytes = b""
    source: Source = _NO_SOURCE
    destination: Destination = _NO_DESTINATION
    body_id: bytes = b""
    is_unchanged: bool = False


@dataclass(frozen=True, slots=True)
class _PublishPlan:
    """The destination and encoded new `headers` for all messages with the same route and dead-letter headers."""

    source: Source
    destination: Destination
    headers: bytes
    also_replaced: Container[bytes]
    drop: frozenset[str]
    replays: int
    delivery_count: int | None
    held: str


class MessagePreparer:
    """Prepares a replay's messages for publishing. Without a target, it reads what a deletion's ledger records."""

    def __init__(
        self,
        target: Target | None,
        token: str,
        *,
        hold_after: int,
        impersonates: bool,
        username: str = "",
        edit: Edit | None = None,
        sources: SourceFinder | None = None,
        reader: ContentReader | None = None,
        header_edits: Mapping[str, HeaderAction] | None = None,
        chooser: DestinationChooser | None = None,
    ) -> None:
        self._header_edits = header_edits
        self._sources = sources or SourceFinder("", Topology({}, {}, ()))
        self._reader = reader or ContentReader()
        mapping = self._reader.failure_mapping
        self._has_mapped_source = bool(mapping and mapping.source_queue)
        self._edit = edit
        self._target = target
        self.deletes = target is None
        self._token = token
        self._hold_after = hold_after
        self._username = username.encode() or None
        self._impersonates = impersonates
        self._replay = encode_value(Field("S", token.encode()))
        self._sent_by_header = encode_header_name(SENT_BY) + self._replay
        # Messages that failed in the same second for the same reason have identical failure headers.
        self._plan = lru_cache(maxsize=256)(self._plan_from_headers)
        if target and chooser is None:
            chooser = DestinationChooser(target, self._sources, None, None)
        self._choose_destination = lru_cache(maxsize=1024)(chooser.choose if chooser else lambda *_: _NO_DESTINATION)
        self._plan_by_source = lru_cache(maxsize=256)(self._build_publish_plan)

    def prepare(self, message: Delivery, number: str, key: str = "") -> Outgoing:
        """Return the destination and properties with which to publish a message.

        The properties include a deduplication key for consumers. This is `key` if given, or else the key from an
        earlier replay. If there is neither, the key is the publish ID, which is built from `number`.

        Raises BrokerError if a permission check fails.
        """
        if self._edit is None:
            return self._build_outgoing_message(message, number, key)
        outgoing = self._build_outgoing_message(
            replace(message, properties=self._edit.properties, body=self._edit.body), number, key
        )
        # The edit was made from an earlier delivery.
        count = decode_count(get_raw_headers(message.properties, _READ).get(b"x-delivery-count"))
        body = self._edit.body if outgoing.edited_body is None else outgoing.edited_body
        return replace(outgoing, edited_body=body, delivery_count=count)

    def has_sent(self, message: Delivery) -> bool:
        """Return whether a message has this replay's own ID, and so arrived after the replay began."""
        return self._sent_by_header in message.properties

    def _build_outgoing_message(self, message: Delivery, number: str, key: str) -> Outgoing:
        properties = message.properties
        body = None
        body_id = b""
        earlier_key = None
        try:
            table, failure_headers = split_headers(properties, _REPLACED, _PLANNED_FROM)
            if REPLAY_KEY in failure_headers:
                # The key differs for each message, so it would defeat the cache.
                earlier_key = entries.get_raw_values(failure_headers, 0, len(failure_headers), _KEY).get(REPLAY_KEY)
                failure_headers, _ = entries.split_table(failure_headers, 0, len(failure_headers), _KEY)
            plan = self._plan(failure_headers, message.exchange, message.routing_key)
            if plan is None or LIBRARY_BODY.match(message.body):
                plan, restored = self._plan_library_message(message)
                properties = restored.properties
                body_id = hash_body_id(restored.body)
                body = None if restored.body == message.body else restored.body
                earlier_key = earlier_key or get_raw_headers(properties, _KEY).get(REPLAY_KEY)
                table, _ = split_headers(properties, _REPLACED)
            if plan.source.has_inherited_headers:
                earlier_key = None
            if plan.also_replaced:
                table, _ = entries.split_table(table, 0, len(table), plan.also_replaced)
            publish_id = _encode_text(f"{self._token}-{number}")
            own = _encode_text(key) if key else earlier_key or publish_id
            table = b"".join((table, _KEY_NAME, own, _PUBLISH_NAME, publish_id, plan.headers))
            drop = plan.drop
            user = get_text_property(properties, "user_id")
            if not self._impersonates and user is not None and user != self._username:
                table, _ = entries.split_table(table, 0, len(table), {FIRST_USER})
                table += encode_headers({FIRST_USER: Field("S", user)})
                drop |= {"user_id"}
            properties = replace_headers(properties, table, drop)
            if self._header_edits:
                properties = apply_header_edits(properties, self._header_edits)
            message_id = get_text_property(message.properties, "message_id") or b""
        except CodecError as error:
            return Outgoing(b"", b"", message.properties, b"", 0, None, f"The headers can't be read: {error}")
        return Outgoing(
            plan.destination.exchange,
            plan.destination.routing_key,
            properties,
            own[5:],
            plan.replays,
            plan.delivery_count,
            plan.held,
            message_id,
            body,
            publish_id[5:],
            plan.source,
            plan.destination,
            body_id,
        )

    def _plan_from_headers(self, failure_headers: bytes, exchange: bytes, routing_key: bytes) -> _PublishPlan | None:
        """Return the plan for every message with these headers, or None if each needs its own. Raises CodecError."""
        raw = entries.get_raw_values(failure_headers, 0, len(failure_headers), _PLANNED_FROM)
        if self._has_mapped_source:
            return None
        if has_marker(raw):
            return self._plan_header_reset(
                Delivery(0, False, exchange, routing_key, replace_headers(NONE, failure_headers), b"")
            )
        source = self._sources.check_claims(read_claims(Message(raw, exchange=exchange, routing_key=routing_key)))
        arrival = exchange, routing_key
        unrecorded_route = None if source.origin else arrival
        return self._build_publish_plan(
            tuple(raw.items()), source, self._choose_destination(source, arrival), unrecorded_route
        )

    def _plan_header_reset(self, sample: Delivery) -> _PublishPlan | None:
        """Return a shared plan for messages like `sample`, or None if removing headers isn't enough to restore them."""
        libraries = read_message(sample.properties).libraries
        if any(library.restore for library in libraries):
            return None
        plan, restored = self._plan_library_message(sample)
        if restored.properties == sample.properties:
            return plan
        added = [name for name in (FIRST_EXCHANGE, FIRST_KEY) if name in plan.also_replaced]
        return replace(plan, also_replaced=ResetHeaders(libraries, added))

    def _plan_library_message(self, delivery: Delivery) -> tuple[_PublishPlan, Payload]:
        """Return the plan for one message, and the message as its consumer first received it. Raises CodecError."""
        payload = Payload(delivery.properties, delivery.body)
        arrival = delivery.exchange, delivery.routing_key
        message = read_message(*payload, None, *arrival)
        source = self._find_source(delivery, message)
        origin = source.origin
        destination = self._choose_destination(source, arrival)
        why_held = destination.held
        is_to_source = bool(source.queue) and destination.queue == source.queue
        is_parking = not is_to_source and self._sources.is_parking(destination.address)
        restores = not (why_held or self.deletes or is_parking)
        if is_to_source or (self._target and self._target.kind == "origin"):
            message = exclude_received_reports(message, origin)
        if self._edit is None and not source.has_failed:
            message.libraries = tuple(library for library in message.libraries if not library.marks_retries)
        try:
            payload = restore_message(message) if restores else payload
        except UnreplayableError as error:
            why_held = str(error)
        # A wrapped message has the count from its earlier replays inside the wrapper.
        raw = get_raw_headers(payload.properties, _READ) | get_raw_headers(delivery.properties, _READ)
        first_route = origin.route if origin else arrival
        plan = self._plan_by_source(
            tuple(raw.items()),
            source,
            destination,
            None if records_origin(payload.properties) else first_route,
            text_only=restores and any(library.requires_text_headers for library in message.libraries),
        )
        return replace(plan, held=why_held) if why_held else plan, payload

    def _find_source(self, delivery: Delivery, message: Message) -> Source:
        claims = read_claims(message)
        if self._has_mapped_source:
            content = self._reader.read(delivery)
            if content.mapped_values.source_queue and content.unmasked_origin:
                return self._sources.accept_mapped_origin(claims, content.unmasked_origin)
        return self._sources.check_claims(claims)

    def _build_publish_plan(
        self,
        headers: tuple[tuple[bytes, bytes], ...],
        source: Source,
        destination: Destination,
        unrecorded_route: Address | None,
        *,
        text_only: bool = False,
    ) -> _PublishPlan:
        """Compute a message's new headers. Raises CodecError.

        `unrecorded_route` is the message's original exchange and routing key, if no header has them.
        """
        raw = dict(headers)
        stale: frozenset[bytes] = frozenset()
        if source.has_inherited_headers:
            raw.pop(REPLAYS, None)
            raw.pop(DEATHS, None)
            stale = _FIRST_ADDRESS
        replays = decode_count(raw.get(REPLAYS)) or 0
        count = Field("S", b"%d" % (replays + 1)) if text_only else _encode_replay_count(replays + 1)
        added: dict[bytes, Field | bytes] = {REPLAYS: count, SENT_BY: self._replay}
        if destination.queue:
            added[SENT_TO] = _encode_text(destination.queue)
        history = _merge_death_history(raw.get(DEATH), raw.get(DEATHS))
        if history and not text_only:
            added[DEATHS] = history
        if first_address := _find_address_to_record(source, destination, unrecorded_route):
            added |= build_origin_headers(*first_address)
        # A message that was never dead-lettered is only being moved, so it keeps its TTL.
        died = bool(history) or (source.origin is not None and source.origin.died)
        why_held = destination.held
        if replays >= self._hold_after and died and not why_held:
            why_held = f"Already replayed {replays} times, and failed again each time."
        return _PublishPlan(
            source,
            destination,
            headers=encode_headers(added),
            also_replaced=stale | (frozenset(added) - _REPLACED),
            drop=_DROP if died and self._edit is None else frozenset(),
            replays=replays,
            delivery_count=decode_count(raw.get(b"x-delivery-count")),
            held=why_held,
        )


class ArchivePreparer:
    """Reads only what the ledger records, because the message is stored as it is."""

    deletes = True

    def prepare(self, message: Delivery, number: str, key: str = "") -> Outgoing:
        del number, key
        properties = message.properties
        try:
            has_counts = REPLAYS in properties or b"x-delivery-count" in properties
            raw = get_raw_headers(properties, _READ) if has_counts else {}
            message_id = get_text_property(properties, "message_id") or b""
            replays = decode_count(raw.get(REPLAYS)) or 0
            delivery_count = decode_count(raw.get(b"x-delivery-count"))
        except CodecError:
            return Outgoing(b"", b"", properties, b"", 0, None)
        return Outgoing(b"", b"", properties, b"", replays, delivery_count, message_id=message_id)

    def has_sent(self, message: Delivery) -> bool:
        del message
        return False


def _find_address_to_record(
    source: Source, destination: Destination, unrecorded_route: Address | None
) -> Address | None:
    """Return the original exchange and routing key, if a later replay couldn't find them otherwise."""
    if destination.is_own_route or (source.has_inherited_headers and source.received != destination.address):
        return source.received
    return None if unrecorded_route == destination.address else unrecorded_route


def _encode_text(text: str) -> bytes:
    data = text.encode()
    return b"S%b%b" % (len(data).to_bytes(4), data)


@lru_cache(maxsize=64)
def _encode_replay_count(replays: int) -> bytes:
    return encode_value(Field("I", max(1, min(replays, 2**31 - 1))))


def _merge_death_history(death: bytes | None, before: bytes | None) -> bytes | None:
    """Combine the encoded arrays of x-death (`death`) and x-warren-deaths (`before`), the newer entries first."""
    if death is None or death[:1] != b"A":
        return before
    if before is None or before[:1] != b"A" or len(death) + len(before) > _MOST_HISTORY:
        return death
    members = death[5:] + before[5:]
    return b"A" + len(members).to_bytes(4, "big") + members
