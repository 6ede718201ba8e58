"""Watermill (Go). Its poison queue middleware records the topic, which is a fanout exchange or a queue."""

from typing import Final

from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.base import (
    Library,
    Message,
)

_TOPIC: Final = b"topic_poisoned"


def _read_origin(message: Message) -> Origin | None:
    topic = message.get_bytes(_TOPIC)
    return Origin(topic, (b"",), "", "") if 0 < len(topic) < 256 else None


LIBRARY: Final = Library(
    "Watermill",
    marker_headers=(b"reason_poisoned", _TOPIC, b"_watermill_message_uuid"),
    message_headers=(b"reason_poisoned",),
    read_origin=_read_origin,
    reset_headers=rb"(reason|topic|handler|subscriber)_poisoned",
    requires_text_headers=True,
)
