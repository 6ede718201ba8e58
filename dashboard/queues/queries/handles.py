"""Finds a consumer's connection from the opaque ID submitted in a form."""

from collections.abc import Iterable

from django.utils.crypto import constant_time_compare

from dashboard.connections.queries.handles import hash_connection_name
from dashboard.queues.queries.consumer_rows import ConsumerRow


def find_connection_by_opaque_id(handle: str, consumers: Iterable[ConsumerRow]) -> str:
    """Return the name of the consumer's connection that has this opaque ID, or "" if there is none."""
    names = (row.connection for row in consumers if row.connection)
    return next((name for name in names if constant_time_compare(hash_connection_name(name), handle)), "")
