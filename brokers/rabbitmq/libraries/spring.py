"""Spring AMQP and Spring Cloud Stream (Java).

`RepublishMessageRecoverer` and the binder's `republishToDlq` record the exchange and routing key, but not the queue.
"""

from functools import lru_cache
from typing import Final

from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.base import (
    Library,
    Message,
)

_EXCHANGE, _KEY = b"x-original-exchange", b"x-original-routingKey"
# The text before the random part of an anonymous queue's name, as regular expressions.
GENERATED_NAME_PREFIXES: Final = (r"^spring\.gen-", r"\.anonymous\.")


def _read_origin(message: Message) -> Origin | None:
    exchange, key = message.get_bytes(_EXCHANGE), message.get_bytes(_KEY)
    if _EXCHANGE not in message.headers or max(len(exchange), len(key)) > 255:
        return None
    return _build_origin(exchange, key)


@lru_cache(maxsize=256)
def _build_origin(exchange: bytes, key: bytes) -> Origin:
    return Origin(exchange, (key,), "", "")


LIBRARY: Final = Library(
    "Spring AMQP",
    marker_headers=(_KEY,),
    message_headers=(b"x-exception-message",),
    trace_headers=(b"x-exception-stacktrace",),
    type_headers=(b"__TypeId__",),
    send_time_headers=(b"timestamp", b"amqp_timestamp"),
    other_headers=(_EXCHANGE,),
    read_origin=_read_origin,
    reset_headers=rb"x-exception-(message|stacktrace)|x-original-(exchange|routingKey)|retry-count",
    error_queue_suffixes=(".dlq", ".parkingLot"),
)
# A rejected message keeps the count from its earlier attempts.
RETRIED: Final = Library(
    "Spring AMQP",
    marker_headers=(b"retry-count", b"__TypeId__"),
    marks_retries=True,
    reset_headers=b"retry-count",
)
