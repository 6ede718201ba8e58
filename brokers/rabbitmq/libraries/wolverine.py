"""Wolverine (.NET) either rejects a failed message, or republishes it with diagnostic headers."""

from typing import Final
from urllib.parse import unquote

from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.base import (
    Library,
    Message,
    build_queue_origin,
)

_DESTINATION: Final = b"original-destination"


def _read_origin(message: Message) -> Origin | None:
    # rabbitmq://queue/orders?consumer=1
    url = message.get_text(_DESTINATION).partition("?")[0]
    return build_queue_origin(unquote(url.partition("://queue/")[2]))


LIBRARY: Final = Library(
    "Wolverine",
    marker_headers=(b"exception-stack",),
    exception_headers=(b"exception-type",),
    message_headers=(b"exception-message",),
    trace_headers=(b"exception-stack",),
    type_headers=(b"message-type",),
    failure_time_headers=(b"failed-at",),
    other_headers=(_DESTINATION,),
    read_origin=_read_origin,
    reset_headers=rb"exception-(type|message|stack)|failed-at|original-destination|attempts",
)
# A rejected message has no diagnostic headers, but keeps the count from its earlier attempts.
RETRIED: Final = Library(
    "Wolverine",
    marker_headers=(b"attempts", b"wolverine-protocol-version"),
    marks_retries=True,
    reset_headers=b"attempts",
)
