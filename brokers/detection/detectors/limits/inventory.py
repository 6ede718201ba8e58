"""Counts what clients hold. Each list is requested at most once per check, and only if it is needed."""

import re
from collections import defaultdict
from collections.abc import Sequence
from functools import cache, cached_property
from typing import Final

import numpy as np

from brokers.access.usage.events import normalize_protocol
from brokers.access.usage.interpreter import INTERNAL_USERS
from brokers.access.usage.operations import AMQP_091
from brokers.access.usage.polling import MAX_CONNECTIONS
from brokers.core.object_cache import cache_per_object
from brokers.detection.clients.reading import clean_name, get_api, load_release
from brokers.detection.detector import Context
from brokers.detection.detectors.limits.state import Holder, LimitKey, Resource, Scope
from brokers.metrics.series.metrics import Kind
from brokers.polling.stored_capabilities import load_capabilities
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from brokers.rabbitmq.libraries.generated_names import get_family
from brokers.rabbitmq.management.channels import ConnectionInfo
from brokers.rabbitmq.management.structs import Consumer
from brokers.rabbitmq.own_queues import is_own_queue

# A history is kept from this count.
MIN_TRACKED: Final = 3
_NUMBERED_WORD: Final = re.compile(r"(?<![0-9a-zA-Z])[0-9a-f]*[0-9][0-9a-f]*(?![0-9a-zA-Z])|[0-9]+")


@cache_per_object
def _get_numbered_family(name: str) -> str:
    return "" if is_own_queue(name) else _NUMBERED_WORD.sub("*", get_family(name))


class Inventory:
    def __init__(self, context: Context) -> None:
        self.broker = context.broker
        self.snapshot = context.snapshot
        self.now_ms = context.now_ms
        self.api = get_api(context.broker)
        self.queues = context.snapshot.table(Kind.QUEUE)
        self.list_channel_activity = cache(self.api.list_channel_activity)

    def get_total(self, metric: str) -> float:
        return self.snapshot.table(Kind.BROKER).get_value(0, metric)

    def can_list(self, resource: Resource) -> bool:
        """Return whether the broker can list a resource at an acceptable cost."""
        if self.get_total(resource) > MAX_CONNECTIONS:
            return False
        return resource is Resource.CONNECTIONS or self.has_statistics

    @cached_property
    def release(self) -> tuple[int, ...]:
        return load_release(self.broker)

    @cached_property
    def has_statistics(self) -> bool:
        capabilities = load_capabilities(self.broker)
        return capabilities is None or capabilities.statistics

    @cached_property
    def connections(self) -> dict[str, ConnectionInfo]:
        if not self.can_list(Resource.CONNECTIONS):
            return {}
        return {one.name: one for one in self.api.list_connections()}

    @cached_property
    def consumers(self) -> Sequence[Consumer]:
        return self.api.list_consumers_with_connections() if self.can_list(Resource.CONSUMERS) else ()

    @cached_property
    def clients(self) -> dict[Holder, list[ConnectionInfo]]:
        """The connections of each client on each host, and each connection as a holder of channels."""
        groups = defaultdict[Holder, list[ConnectionInfo]](list)
        for one in self.connections.values():
            user = clean_name(one.user or "")
            name = one.client_provided_name
            # Devices that connect through a proxy, by MQTT or STOMP, look like one client with idle connections.
            if user in INTERNAL_USERS or name.startswith("Warren: ") or normalize_protocol(one.protocol) != AMQP_091:
                continue
            client = normalize_client_name(name)
            groups[Holder(Resource.CONNECTIONS, one.vhost, one.peer_host or "", user, client)].append(one)
            groups[Holder(Resource.CHANNELS, one.vhost, one.name, user, client)].append(one)
        return groups

    @cached_property
    def families(self) -> dict[Holder, list[int]]:
        """The rows of the queues whose names differ only in IDs and numbers."""
        groups = defaultdict[tuple[str, str], list[int]](list)
        for row, queue in enumerate(self.queues.objects):
            groups[queue.vhost, _get_numbered_family(queue.name)].append(row)
        return {Holder(Resource.QUEUES, *key): rows for key, rows in groups.items() if "*" in key[1]}

    @cached_property
    def shared_queues(self) -> dict[Holder, int]:
        """The row of each queue that has several consumers."""
        queues = self.queues.objects
        rows = np.flatnonzero(self.queues.get_metric_values("consumers") >= MIN_TRACKED).tolist()
        return {Holder(Resource.CONSUMERS, queues[row].vhost, queues[row].name): row for row in rows}

    def count_by_holder(self, resource: Resource) -> dict[Holder, int]:
        if resource is Resource.QUEUES:
            return {holder: len(rows) for holder, rows in self.families.items()}
        if resource is Resource.CONSUMERS:
            consumers = self.queues.get_metric_values("consumers")
            return {holder: int(consumers[row]) for holder, row in self.shared_queues.items()}
        return {key: count_held(group, resource) for key, group in self.clients.items() if key.resource is resource}

    def list_connections_under(self, key: LimitKey) -> Sequence[ConnectionInfo]:
        """Return the connections that count toward a limit."""
        return self._connections_by_scope.get((key.scope, key.name), ())

    @cached_property
    def _connections_by_scope(self) -> dict[tuple[Scope, str], list[ConnectionInfo]]:
        groups = defaultdict[tuple[Scope, str], list[ConnectionInfo]](list)
        for one in self.connections.values():
            groups[Scope.VHOST, one.vhost].append(one)
            groups[Scope.USER, one.user or ""].append(one)
            groups[Scope.CONNECTION, one.name].append(one)
            if str(one.protocol or "AMQP").startswith("AMQP"):
                groups[Scope.NODE, one.node or ""].append(one)
        return groups

    def list_consumers_of(self, holder: Holder) -> list[Consumer]:
        """Return the consumers of a queue, or of a family of queues."""
        names = {holder.name}
        if holder.resource is Resource.QUEUES:
            names = {self.queues.objects[row].name for row in self.families[holder]}
        return [one for one in self.consumers if one.queue.name in names and one.queue.vhost == holder.vhost]


def count_held(connections: Sequence[ConnectionInfo], resource: Resource) -> int:
    if resource is Resource.CHANNELS:
        return sum(int(one.channels or 0) for one in connections)
    return len(connections)
