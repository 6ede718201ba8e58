"""The connection of a consumer that a form names by its handle."""

from __future__ import annotations

from collections.abc import Iterable

from django.utils.crypto import constant_time_compare

from dashboard.queries.connections.handles import handle_of
from dashboard.queries.queue_page.consumer_rows import ConsumerRow


def connection_of(handle: str, consumers: Iterable[ConsumerRow]) -> str:
    """Return the connection that a handle stands for, empty where none of these consumers has it."""
    names = (row.connection for row in consumers if row.connection)
    return next((name for name in names if constant_time_compare(handle_of(name), handle)), "")
