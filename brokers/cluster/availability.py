"""Decides which queues and streams are unavailable without a node."""

from collections.abc import Collection, Iterable
from typing import NamedTuple

from brokers.core.object_cache import cache_per_object
from brokers.rabbitmq.management.structs import Queue
from brokers.registry.details import QueueDetail, decode_queue_detail
from brokers.registry.slots import KnownObject
from brokers.registry.temporary_queues import is_known_as_temporary


class Replicas(NamedTuple):
    """The nodes that host a queue, and how many of them it needs. `members` is empty if they are unknown."""

    type: str
    members: frozenset[str]
    online: frozenset[str]
    needed: int


class HostedQueue(NamedTuple):
    vhost: str
    name: str
    replicas: Replicas


def find_stopping_queues(
    queues: Iterable[HostedQueue], node: str, *, down: Collection[str] = (), drained: Collection[str] = ()
) -> list[HostedQueue]:
    """Return the queues on a node that are unavailable without it, whether or not it is already down."""

    def stops(replicas: Replicas) -> bool:
        # A drain stops a node's quorum queue replicas, although RabbitMQ can still list them as online.
        stopped = drained if replicas.type == "quorum" else ()
        return len(replicas.online.difference([node], down, stopped)) < replicas.needed

    return [queue for queue in queues if node in queue.replicas.members and stops(queue.replicas)]


def has_majority(running: int, nodes: int) -> bool:
    return 2 * running > nodes


def read_replicas(queue: Queue | QueueDetail) -> Replicas:
    if queue.type in {"quorum", "stream"}:
        members = frozenset(queue.members or ())
        return Replicas(queue.type, members, frozenset(queue.online or ()), len(members) // 2 + 1)
    home = frozenset([queue.node] if queue.node else ())
    if isinstance(queue, QueueDetail):
        return Replicas(queue.type or "", home, home, 1)
    # Any synchronized mirror can take over a classic queue.
    return Replicas(queue.type or "", home.union(queue.mirrors or ()), home.union(queue.synchronized_mirrors or ()), 1)


def locate_lasting_queues(queues: Iterable[KnownObject], assume_online: Collection[str]) -> list[HostedQueue]:
    """Return the replicas as of the last definitions refresh, which can be older than a node's return.

    Clients declare their temporary queues again.
    """
    lasting = (queue for queue in queues if not is_known_as_temporary(queue))
    online = frozenset(assume_online)
    return [HostedQueue(queue.vhost, queue.name, _decode_replicas(queue.detail, online)) for queue in lasting]


@cache_per_object
def _decode_replicas(detail: bytes, assume_online: frozenset[str]) -> Replicas:
    replicas = read_replicas(decode_queue_detail(detail))
    return replicas._replace(online=replicas.online | (replicas.members & assume_online))
