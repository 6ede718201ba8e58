"""Loads what Warren knows about a broker's queues beyond the definitions export."""

from collections import defaultdict
from collections.abc import Mapping, Sequence, Set
from dataclasses import dataclass, field
from typing import Final

import msgspec
from django.db.models import Value

from brokers.access.usage.evidence import PERIOD_MS
from brokers.access.usage.models import Observation
from brokers.access.usage.operations import PERMISSION_OF, UsageOperation
from brokers.access.usage.owners import QueueOwners, load_queue_owners
from brokers.core.large_tables import ContainsBytes
from brokers.registry.models import Broker, BrokerObject

_USES: Final = PERMISSION_OF.keys() - {UsageOperation.DELETE}


class _Durability(msgspec.Struct, frozen=True):
    durable: bool | None = None
    exclusive: bool | None = None


@dataclass(frozen=True, slots=True)
class QueueFacts:
    """Queue owners, non-durable queues and the observed users of exchanges. A definitions file has none of these."""

    management_user: str = ""
    owners: Mapping[str, QueueOwners] = field(default_factory=dict)
    recent_owners: Mapping[str, QueueOwners] = field(default_factory=dict)
    non_durable: Mapping[str, Sequence[str]] = field(default_factory=dict)
    exchange_users: Mapping[tuple[str, str], Set[str]] = field(default_factory=dict)
    vhosts_with_publishers: Set[str] = frozenset()

    def get_queue_inputs(self, vhost: str) -> object:
        """Return every fact that the findings about a vhost's queues depend on, for comparison."""
        return self.management_user, self.owners.get(vhost), self.recent_owners.get(vhost), self.non_durable.get(vhost)

    def find_owners(self, vhost: str, queue: str) -> frozenset[str]:
        """Return a queue's observed owners. An idle owner loses the queue only to an owner that is still active."""
        owners = self.owners[vhost].find_owners(queue) if vhost in self.owners else frozenset()
        if len(owners) > 1 and vhost in self.recent_owners:
            return owners & self.recent_owners[vhost].find_owners(queue) or owners
        return owners


def is_shared_and_non_durable(detail: bytes) -> bool:
    """Return whether a stored queue or exchange is neither durable nor exclusive."""
    flags = msgspec.json.decode(detail, type=_Durability)
    return flags.durable is False and not flags.exclusive


def load_queue_facts(broker: Broker, now_ms: int) -> QueueFacts:
    """Read the facts from the database. Exclusive queues are omitted, because other connections can't use them."""
    non_durable = defaultdict[str, list[str]](list)
    may_be_non_durable = ContainsBytes("detail", Value(b'"durable":false'))
    rows = BrokerObject.objects.filter(may_be_non_durable, broker=broker, kind="queue", gone_ms=None)
    for vhost, name, stored in rows.values_list("vhost", "name", "detail").iterator():
        if is_shared_and_non_durable(bytes(stored)):
            non_durable[vhost].append(name)
    own_users = {broker.username, broker.acting_username}
    exchange_users, publishing = defaultdict[tuple[str, str], set[str]](set), set[str]()
    uses = Observation.objects.filter(broker=broker, kind="exchange", operation__in=_USES).exclude(user__in=own_users)
    for vhost, name, user, operation in uses.values_list("vhost", "name", "user", "operation").iterator():
        exchange_users[vhost, name].add(user)
        if operation == UsageOperation.PUBLISH:
            publishing.add(vhost)
    return QueueFacts(
        broker.acting_username or broker.username,
        load_queue_owners(broker, 0, own_users),
        load_queue_owners(broker, now_ms - PERIOD_MS, own_users),
        dict(non_durable),
        dict(exchange_users),
        publishing,
    )
