"""What Warren knows about client libraries, as pure functions.

Each library has one module, which defines a `base.Library` and is listed in `catalog.LIBRARIES`.
"""

from brokers.rabbitmq.libraries.base import Failure, UnreplayableError
from brokers.rabbitmq.libraries.catalog import find_retry_queues, read_message
from brokers.rabbitmq.libraries.failures import (
    find_origin,
    may_drop_headers,
    read_failure,
    records_origin,
    restore_message,
)

__all__ = [
    "Failure",
    "UnreplayableError",
    "find_origin",
    "find_retry_queues",
    "may_drop_headers",
    "read_failure",
    "read_message",
    "records_origin",
    "restore_message",
]
