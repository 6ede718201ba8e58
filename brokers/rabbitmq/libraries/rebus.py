"""Rebus (.NET) moves a failed message to the queue `error`.

If `rbs2-delivery-count` is at the limit, Rebus returns the message there without calling the handler.
"""

from collections.abc import Iterator
from typing import Final

from brokers.rabbitmq.dead_letters.deaths import Origin
from brokers.rabbitmq.libraries.access import PUBLISH, ClientTraits, LibraryNeed
from brokers.rabbitmq.libraries.base import (
    Library,
    Message,
    build_queue_origin,
)

_QUEUE: Final = b"rbs2-source-queue"


def _read_origin(message: Message) -> Origin | None:
    # The address can end in @exchange.
    return build_queue_origin(message.get_text(_QUEUE).rsplit("@", 1)[0])


def _list_needs(client: ClientTraits) -> Iterator[LibraryNeed]:
    if client.consumed and "RebusDirect" in client.exchanges:
        yield LibraryNeed("Rebus(Direct|Topics)", "sending and publishing")
        yield LibraryNeed("error", "the error queue", PUBLISH)


LIBRARY: Final = Library(
    "Rebus",
    marker_headers=(_QUEUE,),
    trace_headers=(b"rbs2-error-details",),
    type_headers=(b"rbs2-msg-type",),
    send_time_headers=(b"rbs2-senttime",),
    read_origin=_read_origin,
    reset_headers=rb"rbs2-(error-details|source-queue|delivery-count|defer-count)",
    list_needs=_list_needs,
)
