"""Loads what Warren knows about a broker's queues beyond the definitions export."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

import msgspec

from brokers.registry.models import Broker, BrokerObject
from brokers.usage.evidence import PERIOD_MS
from brokers.usage.owners import QueueOwners, load_queue_owners


class _QueueFlags(msgspec.Struct, frozen=True):
    durable: bool | None = None
    exclusive: bool | None = None


@dataclass(frozen=True, slots=True)
class QueueFacts:
    """Queue owners and non-durable queues, by vhost. A definitions file has neither."""

    management_user: str = ""
    owners: Mapping[str, QueueOwners] = field(default_factory=dict)
    recent_owners: Mapping[str, QueueOwners] = field(default_factory=dict)
    non_durable: Mapping[str, Sequence[str]] = field(default_factory=dict)

    def find_owners(self, vhost: str, queue: str) -> frozenset[str]:
        """Return a queue's observed owners. An idle owner loses the queue only to an owner that is still active."""
        owners = self.owners[vhost].find_owners(queue) if vhost in self.owners else frozenset()
        if len(owners) > 1 and vhost in self.recent_owners:
            return owners & self.recent_owners[vhost].find_owners(queue) or owners
        return owners


def load_queue_facts(broker: Broker, now_ms: int) -> QueueFacts:
    """Read the facts from the database. Exclusive queues are omitted, because other connections can't use them."""
    non_durable = defaultdict[str, list[str]](list)
    rows = BrokerObject.objects.filter(broker=broker, kind="queue", gone_ms=None)
    for vhost, name, stored in rows.values_list("vhost", "name", "detail").iterator():
        flags = msgspec.json.decode(bytes(stored), type=_QueueFlags)
        if flags.durable is False and not flags.exclusive:
            non_durable[vhost].append(name)
    own_users = {broker.username, broker.acting_username}
    return QueueFacts(
        broker.acting_username or broker.username,
        load_queue_owners(broker, 0, own_users),
        load_queue_owners(broker, now_ms - PERIOD_MS, own_users),
        dict(non_durable),
    )
