"""Checks whether a queue or exchange exists.

It also finds exclusive queues, which RabbitMQ leaves out of its exported definitions.
"""

from enum import StrEnum

from brokers.registry.details import decode_queue_detail
from brokers.registry.models import BrokerObject
from dashboard.access.queries.visible_permissions import VisibleAccess


class Existence(StrEnum):
    """Whether a queue or exchange exists. Exclusive queues are a separate case, as only their owner can use them."""

    YES = "yes"
    EXCLUSIVE = "exclusive"
    NO = "no"


def check_whether_object_exists(visible: VisibleAccess, vhost: str, kind: str, name: str) -> Existence:
    """Return whether a queue or exchange currently exists, and whether it is exclusive."""
    access = visible.index.access
    if kind == "exchange":
        return Existence.YES if not name or access.get_exchange(vhost, name) is not None else Existence.NO
    if name in access.queues.get(vhost, ()):
        return Existence.YES
    row = BrokerObject.objects.filter(broker=visible.broker, kind="queue", vhost=vhost, name=name, gone_ms=None).first()
    if row is None:
        return Existence.NO
    return Existence.EXCLUSIVE if decode_queue_detail(bytes(row.detail)).exclusive else Existence.YES
