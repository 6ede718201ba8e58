"""Moleculer Channels (Node.js). Each consumer group has the queue `GROUP.CHANNEL`."""

from typing import Final

from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.base import (
    Library,
    Message,
    build_queue_origin,
)

_CHANNEL, _GROUP = b"x-original-channel", b"x-original-group"


def _read_origin(message: Message) -> Origin | None:
    group, channel = message.get_text(_GROUP), message.get_text(_CHANNEL)
    return build_queue_origin(f"{group}.{channel}") if group and channel else None


# The stack trace is in base64. It isn't decoded, because masking rules haven't seen its text.
LIBRARY: Final = Library(
    "Moleculer",
    marker_headers=(_CHANNEL,),
    exception_headers=(b"x-error-type", b"x-error-name"),
    message_headers=(b"x-error-message",),
    failure_time_headers=(b"x-error-timestamp",),
    other_headers=(_GROUP,),
    read_origin=_read_origin,
    reset_headers=rb"x-error-.+|x-original-(channel|group)|x-redelivered-count",
    drops_headers=True,
)
