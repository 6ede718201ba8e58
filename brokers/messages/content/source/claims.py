"""Reads what a message's headers claim about its past.

Any header can be inherited from an upstream message, left by an earlier replay or written by another tool.
`finder.SourceFinder` checks the claims against the topology.
"""

from dataclasses import dataclass, replace
from functools import lru_cache
from typing import NamedTuple

from brokers.rabbitmq.amqp.fields import CodecError, decode_value
from brokers.rabbitmq.dead_letters.deaths import (
    DEATH,
    DEATHS,
    FAILED_IN,
    FIRST_EXCHANGE,
    FIRST_KEY,
    REPLAYS,
    SENT_BY,
    SENT_TO,
    Origin,
    parse_deaths_newest_first,
)
from brokers.rabbitmq.libraries import generic
from brokers.rabbitmq.libraries.base import Message, build_queue_origin
from brokers.rabbitmq.libraries.catalog import is_delay_queue
from brokers.rabbitmq.libraries.failures import (
    find_library_record,
    find_origin,
    is_replay_route,
    restore_original_route,
)

# An exchange and a routing key.
Address = tuple[bytes, bytes]


class FailureSite(NamedTuple):
    """A message's source queue, and RabbitMQ's reason for dead-lettering it there. Each is empty if unknown."""

    queue: str = ""
    reason: str = ""


@dataclass(frozen=True, slots=True)
class Claims:
    """A message's claims. They have no times or counts, so that many messages share one value."""

    # How the message reached the queue that it is in. This is the only fact.
    arrival: Address
    # The most likely origin, judging by the headers alone.
    origin: Origin | None = None
    # What the client library recorded. `has_recorded_key` is false if the record only repeats the arrival's key.
    record: Origin | None = None
    has_recorded_key: bool = False
    # The dead-letterings since and before Warren last published the message, newest first.
    deaths: tuple[Origin, ...] = ()
    history: tuple[Origin, ...] = ()
    # What earlier replays recorded.
    first_address: Address | None = None
    sent_to: str = ""
    has_replay_id: bool = False
    has_replay_count: bool = False
    saved_site: FailureSite | None = None


def read_claims(message: Message) -> Claims:
    sent_to = message.get_text(SENT_TO)
    record = find_library_record(message)
    if record and is_replay_route(record):
        record = restore_original_route(replace(record, queue=record.queue or sent_to), message)
    first_address = message.get_bytes(FIRST_EXCHANGE), message.get_bytes(FIRST_KEY)
    has_first_address = FIRST_KEY in message.headers and max(map(len, first_address)) < 256
    deaths = _read_deaths(message, DEATH) or _read_deaths(message, b"x-opt-deaths")
    # Parsing x-death is the slowest step of a replay, so the common case doesn't repeat it.
    is_plain_rejection = record is None and len(deaths) == 1 and deaths[0].reason != "expired"
    return Claims(
        arrival=(message.exchange, message.routing_key),
        origin=deaths[0] if is_plain_rejection else find_origin(message) or _read_first_death(message),
        record=record,
        has_recorded_key=any(one.read_origin and one is not generic.LIBRARY for one in message.libraries),
        deaths=deaths,
        history=_read_deaths(message, DEATHS),
        first_address=first_address if has_first_address else None,
        sent_to=sent_to,
        has_replay_id=SENT_BY in message.headers,
        has_replay_count=REPLAYS in message.headers,
        saved_site=read_saved_site(message),
    )


def read_saved_site(message: Message) -> FailureSite | None:
    """Return what *Put back* saved for grouping, because it had to remove the message's `x-death`."""
    if FAILED_IN not in message.headers or DEATH in message.headers:
        return None
    reason, _, queue = message.get_text(FAILED_IN).partition(":")
    return FailureSite(queue, reason)


def _read_first_death(message: Message) -> Origin | None:
    """Some tools drop `x-death`, which is an array of tables, but keep the text headers next to it."""
    origin = build_queue_origin(message.get_text(b"x-first-death-queue"), message.routing_key)
    if origin is None or is_delay_queue(origin.queue):
        return None
    return replace(origin, reason=message.get_text(b"x-first-death-reason"))


def _read_deaths(message: Message, header: bytes) -> tuple[Origin, ...]:
    if header not in message.headers:
        return ()
    return tuple(restore_original_route(death, message) for death in _parse_deaths(message.headers[header]))


@lru_cache(maxsize=256)
def _parse_deaths(raw: bytes) -> tuple[Origin, ...]:
    try:
        deaths = parse_deaths_newest_first(((DEATH, decode_value(raw)),))
    except CodecError:
        return ()
    return tuple(dict.fromkeys(death.origin for death in deaths if death.routing_keys))
