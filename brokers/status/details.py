"""Decodes the stored definitions of queues and other broker objects.

Queues with identical definitions share one cached result.
"""

import re
from dataclasses import dataclass

import msgspec

from brokers.core.object_cache import cache_per_object
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from brokers.registry.details import DOWN, decode_queue_detail
from brokers.registry.slots import KnownObject
from brokers.status.queue_capacity import LengthLimit, get_length_limit

_ADDRESS = re.compile(r"@(\d+(\.\d+){3}|[0-9a-fA-F]*:[0-9a-fA-F:.]+)\Z")


@dataclass(frozen=True, slots=True)
class QueueTraits:
    """The properties of a queue that affect its health checks."""

    holds_dead_letters: bool
    needs_consumer: bool
    # None if there is no limit, or if the excess messages are dead-lettered.
    loses_above: LengthLimit | None
    # The queue is down or has lost its quorum.
    broken: bool
    # Delivery was paused on purpose.
    paused: bool = False
    stream: bool = False
    super_stream: str = ""
    # Messages stay here until they expire, as in a retry's delay queue.
    delays: bool = False
    # The names of its stuck consumers.
    stuck: tuple[str, ...] = ()
    # The applications that subscribe to it or last did: connection names without instance IDs, or `user@address`.
    last_consumers: tuple[str, ...] = ()


def get_queue_traits(queue: KnownObject) -> QueueTraits:
    return _decode_traits(queue.detail)


@cache_per_object
def _decode_traits(raw: bytes) -> QueueTraits:
    detail = decode_queue_detail(raw)
    is_dlq, limit = detail.is_dead_letter_queue, get_length_limit(detail)
    return QueueTraits(
        holds_dead_letters=is_dlq,
        needs_consumer=not (is_dlq or detail.waits or detail.role_unknown) and detail.type not in {None, "stream"},
        loses_above=None if limit is None or limit.dead_letters else limit,
        broken=detail.state in DOWN or detail.state == "minority",
        paused=detail.state == "paused",
        stream=detail.type == "stream",
        super_stream=detail.super_stream,
        delays=detail.waits or detail.delays_in_worker,
        stuck=detail.stuck_consumers,
        last_consumers=tuple(sorted({get_application_name(client) for client in detail.last_clients})),
    )


def get_application_name(client: str) -> str:
    return client if _ADDRESS.search(client) else normalize_client_name(client).rstrip("*-_.:#@/ ") or client


def describe_application(name: str) -> str:
    """Return one of `last_consumers` without its IP address, which not every member may see."""
    return f"user {_ADDRESS.sub('', name)}" if _ADDRESS.search(name) else name


def decode_object_detail[T](raw: bytes, kind: type[T]) -> T:
    """Decode an object's stored details. Return an empty instance of `kind` if they are unreadable."""
    try:
        return msgspec.json.decode(raw or b"{}", type=kind)
    except msgspec.MsgspecError:
        return kind()
