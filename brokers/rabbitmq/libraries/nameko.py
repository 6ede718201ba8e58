"""Nameko (Python) names its queues and exchanges after its services."""

import re
from collections.abc import Iterator
from typing import Final

from brokers.rabbitmq.libraries.access import PUBLISH, UUID, ClientTraits, LibraryNeed, escape_name
from brokers.rabbitmq.libraries.base import Library

_RPC_EXCHANGE: Final = "nameko-rpc"
_RPC_QUEUE: Final = re.compile(rf"rpc-(.+)|rpc\.reply-(.+)-{UUID}")
_EVENT_QUEUE: Final = re.compile(r"evt-.+--([^.]+)\..+")


def _list_needs(client: ClientTraits) -> Iterator[LibraryNeed]:
    matches = list(map(_EVENT_QUEUE.fullmatch, client.consumed))
    if _RPC_EXCHANGE in client.exchanges:
        matches += map(_RPC_QUEUE.fullmatch, client.consumed)
        yield LibraryNeed(_RPC_EXCHANGE, "RPC calls and replies")
    for service in sorted({escape_name(match[1] or match[2]) for match in matches if match}):
        yield LibraryNeed(rf"{service}\.events", "events that these services dispatch", PUBLISH)
        yield LibraryNeed(rf"evt-.+--{service}\..+", "event handlers of these services")


LIBRARY: Final = Library("Nameko", list_needs=_list_needs)
