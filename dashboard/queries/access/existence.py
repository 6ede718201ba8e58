"""Whether a queue or an exchange exists: definitions leave out exclusive queues, which Warren knows from its polls."""

from __future__ import annotations

from enum import StrEnum

import msgspec

from brokers.registry.details import QueueDetail
from brokers.registry.models import BrokerObject
from dashboard.queries.access.visible_permissions import VisibleAccess


class Existence(StrEnum):
    """Whether an object exists; an exclusive queue does for one connection alone."""

    YES = "yes"
    EXCLUSIVE = "exclusive"
    NO = "no"


def existence(visible: VisibleAccess, vhost: str, kind: str, name: str) -> Existence:
    """Tell whether an object exists now."""
    access = visible.index.access
    if kind == "exchange":
        return Existence.YES if not name or access.exchange(vhost, name) is not None else Existence.NO
    if name in access.queues.get(vhost, ()):
        return Existence.YES
    row = BrokerObject.objects.filter(broker=visible.broker, kind="queue", vhost=vhost, name=name, gone_ms=None).first()
    if row is None:
        return Existence.NO
    return Existence.EXCLUSIVE if msgspec.json.decode(bytes(row.detail), type=QueueDetail).exclusive else Existence.YES
