"""The list of libraries, and the recognition of their messages and queues."""

import re
from collections.abc import Collection, Mapping
from fnmatch import fnmatchcase
from functools import lru_cache
from typing import Final

from brokers.rabbitmq.amqp.fields import CodecError
from brokers.rabbitmq.amqp.properties import (
    NONE,
    get_raw_headers,
)
from brokers.rabbitmq.dead_letters.deaths import DEATHS, FAILED_IN, ORIGIN_HEADERS, REPLAYS, SENT_BY, SENT_TO
from brokers.rabbitmq.libraries import (
    celery,
    dramatiq,
    easynetq,
    generic,
    job_names,
    masstransit,
    moleculer,
    nameko,
    nservicebus,
    oslo,
    rascal,
    rebus,
    sneakers,
    spring,
    symfony,
    watermill,
    wolverine,
)
from brokers.rabbitmq.libraries.base import (
    Library,
    Message,
    get_object,
)

# If a message has the headers of several libraries, the first one counts.
LIBRARIES: Final = (
    masstransit.LIBRARY,
    masstransit.REDELIVERED,
    nservicebus.LIBRARY,
    rebus.LIBRARY,
    wolverine.LIBRARY,
    wolverine.RETRIED,
    spring.LIBRARY,
    spring.RETRIED,
    moleculer.LIBRARY,
    watermill.LIBRARY,
    celery.LIBRARY,
    symfony.LIBRARY,
    dramatiq.LIBRARY,
    rascal.LIBRARY,
    easynetq.LIBRARY,
    sneakers.LIBRARY,
    nameko.LIBRARY,
    oslo.LIBRARY,
    generic.LIBRARY,
)
# Applications give their own counters the same names, so one marker isn't enough to recognize these.
_REQUIRE_ALL_MARKERS: Final = (wolverine.RETRIED, spring.RETRIED)
EXCEPTION_HEADERS: Final = tuple(name for library in LIBRARIES for name in library.exception_headers)
MESSAGE_HEADERS: Final = tuple(name for library in LIBRARIES for name in library.message_headers)
TRACE_HEADERS: Final = tuple(name for library in LIBRARIES for name in library.trace_headers)
TYPE_HEADERS: Final = tuple(name for library in LIBRARIES for name in library.type_headers)
FAILURE_TIME_HEADERS: Final = tuple(name for library in LIBRARIES for name in library.failure_time_headers)
SEND_TIME_HEADERS: Final = tuple(name for library in LIBRARIES for name in library.send_time_headers)
MARKER_HEADERS: Final = frozenset(name for library in LIBRARIES for name in library.marker_headers)
# The headers that the libraries' functions read.
REPLAY_HEADERS: Final = MARKER_HEADERS.union(*(library.other_headers for library in LIBRARIES))
_HEADERS: Final = REPLAY_HEADERS.union(
    *(EXCEPTION_HEADERS, MESSAGE_HEADERS, TRACE_HEADERS, TYPE_HEADERS, FAILURE_TIME_HEADERS, SEND_TIME_HEADERS),
    job_names.HEADERS,
    ORIGIN_HEADERS | {DEATHS, FAILED_IN, REPLAYS, SENT_BY, SENT_TO},
)
_ZERO: Final = re.compile(rb"[bBsuIilL]\0+")
_FIRST_FIELDS: Final = frozenset(name for library in LIBRARIES for name in library.first_fields)
_PREFIXES: Final = [re.escape(prefix) for library in LIBRARIES for prefix in library.body_prefixes]
# Matches the start of a body that a library may have written. The cost doesn't depend on the body's size.
LIBRARY_BODY: Final = re.compile(rb'\{\s*"(%b)"|(%b)' % ("|".join(_FIRST_FIELDS).encode(), b"|".join(_PREFIXES)))
_HELPER_QUEUES: Final = tuple(pattern for library in LIBRARIES for pattern in library.helper_queues)
_RETRY_QUEUES: Final = "|".join(library.retry_queues for library in LIBRARIES if library.retry_queues)
_DELAY_QUEUE: Final = re.compile(
    "|".join(
        [_RETRY_QUEUES.format(queue=".*"), *(library.delay_queues for library in LIBRARIES if library.delay_queues)]
    )
)


def read_message(
    properties: bytes, body: bytes = b"", decoded: object = None, exchange: bytes = b"", routing_key: bytes = b""
) -> Message:
    """Recognize a message's libraries. Unreadable properties are ignored.

    If the body is in a format other than JSON, pass its decoded value as `decoded`.
    """
    properties, headers, markers = _read_headers(properties)
    start = LIBRARY_BODY.match(body)
    first_field = ""
    if start and start[1]:
        first_field = start[1].decode()
    elif decoded:
        first_field = next(iter(get_object(decoded)), "")
    libraries = _find_libraries(
        markers, first_field if first_field in _FIRST_FIELDS else "", start[2] if start else None
    )
    return Message(headers, properties, body, decoded, exchange, routing_key, libraries)


@lru_cache(maxsize=64)
def _read_headers(properties: bytes) -> tuple[bytes, Mapping[bytes, bytes], frozenset[bytes]]:
    """Return the readable properties, their headers and their markers. A message is read several times in a row."""
    try:
        headers = get_raw_headers(properties, _HEADERS)
    except CodecError:
        return NONE, {}, frozenset()
    return properties, headers, MARKER_HEADERS.intersection(headers)


def has_marker(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether encoded headers show that a library has handled a failure. A counter at zero doesn't."""
    return any(not _ZERO.fullmatch(headers[name]) for name in MARKER_HEADERS.intersection(headers))


@lru_cache(maxsize=256)
def _find_libraries(markers: frozenset[bytes], first_field: str, prefix: bytes | None) -> tuple[Library, ...]:
    return tuple(
        library
        for library in LIBRARIES
        if _is_marked(library, markers) or first_field in library.first_fields or prefix in library.body_prefixes
    )


def _is_marked(library: Library, markers: frozenset[bytes]) -> bool:
    if library in _REQUIRE_ALL_MARKERS:
        return markers.issuperset(library.marker_headers)
    return not markers.isdisjoint(library.marker_headers)


def find_retry_queues(queue: str, names: Collection[str]) -> list[str]:
    """Return the queues among `names` in which a work queue's failed messages wait for a retry.

    The delay levels of Celery and NServiceBus are included, although all queues in the vhost share them.
    """
    return sorted(filter(re.compile(_RETRY_QUEUES.format(queue=re.escape(queue))).fullmatch, names))


def is_delay_queue(name: str) -> bool:
    """Return whether a library uses a queue with this name to delay messages."""
    return _DELAY_QUEUE.fullmatch(name) is not None


@lru_cache(maxsize=32_768)
def find_helper_pattern(name: str) -> str | None:
    """Return the pattern, such as `celery_delayed_*`, if a library declares a queue with this name for its own use."""
    return next((pattern for pattern in _HELPER_QUEUES if fnmatchcase(name, pattern)), None)


def derive_work_queue_name(error_queue: str) -> str:
    """Return the name of the queue that an error queue is named after, or an empty string."""
    suffixes = (suffix for library in LIBRARIES for suffix in library.error_queue_suffixes)
    return next((error_queue.removesuffix(suffix) for suffix in suffixes if error_queue.endswith(suffix)), "")
