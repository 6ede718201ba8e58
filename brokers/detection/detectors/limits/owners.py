"""Finds the client behind a count, and the queues whose teams should be notified."""

import contextlib
from collections import defaultdict
from collections.abc import Iterable, Sequence
from typing import Final

from brokers.detection.clients.queues import find_queues_of_user, select_lasting_queues
from brokers.detection.clients.reading import clean_name
from brokers.detection.detectors.limits.inventory import Inventory, count_held
from brokers.detection.detectors.limits.state import Holder, LimitKey, Owner, Pressure, Resource, Scope
from brokers.rabbitmq.errors import NotFoundError, NoVhostPermissionsError
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from brokers.rabbitmq.management.channels import ConnectionInfo

_MAX_QUEUES: Final = 100


def find_owner(inventory: Inventory, holder: Holder) -> Owner:
    if holder.resource in {Resource.CONNECTIONS, Resource.CHANNELS}:
        return _identify_client(inventory, inventory.clients[holder])
    names = [one.channel.connection_name or "" for one in inventory.list_consumers_of(holder)]
    queue = holder.name
    if holder.resource is Resource.QUEUES:
        rows = inventory.families[holder]
        queue = inventory.queues.objects[rows[len(rows) // 2]].name
        names = names or [_fetch_exclusive_owner(inventory, holder.vhost, queue)]
    connections = [inventory.connections[name] for name in names if name and name in inventory.connections]
    if connections:
        return _identify_client(inventory, _select_largest_client(connections, Resource.CONNECTIONS), queue)
    queues = (queue, *find_queues_of_user(inventory.broker, holder.vhost, ""))
    return Owner(holder.vhost, queues=queues[:_MAX_QUEUES])


def identify_largest_holder(inventory: Inventory, key: LimitKey, pressure: Pressure) -> None:
    """Record who holds the most under a limit. Without a holder, a vhost's limit concerns all of its queues."""
    pressure.identified_ms = inventory.now_ms
    pressure.held = 0
    if key.resource is Resource.QUEUES:
        counts = inventory.count_by_holder(Resource.QUEUES)
        if families := [one for one in counts if key.scope is Scope.BROKER or one.vhost == key.name]:
            largest = max(families, key=counts.__getitem__)
            pressure.owner = find_owner(inventory, largest)
            pressure.held = counts[largest]
            pressure.family = largest.name
    elif connections := inventory.list_connections_under(key):
        group = _select_largest_client(connections, key.resource)
        pressure.owner = _identify_client(inventory, group)
        pressure.held = count_held(group, key.resource)
    if key.scope is Scope.VHOST and not pressure.owner.queues:
        queues = [queue.name for queue in inventory.queues.objects if queue.vhost == key.name]
        pressure.owner = Owner(key.name, pressure.owner.user, pressure.owner.client, tuple(queues[:_MAX_QUEUES]))


def _fetch_exclusive_owner(inventory: Inventory, vhost: str, queue: str) -> str:
    # The queue may be gone by now, or be known only through Prometheus.
    with contextlib.suppress(NotFoundError, NoVhostPermissionsError):
        details = inventory.api.fetch_queue(vhost, queue).owner_pid_details
        if isinstance(details, dict):
            return str(details.get("name", ""))
    return ""


def _get_client_key(connection: ConnectionInfo) -> tuple[str, str, str]:
    return connection.vhost, connection.user or "", normalize_client_name(connection.client_provided_name)


def _select_largest_client(connections: Iterable[ConnectionInfo], resource: Resource) -> list[ConnectionInfo]:
    groups = defaultdict[tuple[str, str, str], list[ConnectionInfo]](list)
    for one in connections:
        groups[_get_client_key(one)].append(one)
    return max(groups.values(), key=lambda group: count_held(group, resource))


def _identify_client(inventory: Inventory, group: Sequence[ConnectionInfo], *known_queues: str) -> Owner:
    key = _get_client_key(group[0])
    vhost, user, client = key
    of_user = [one for one in inventory.consumers if one.queue.vhost == vhost and one.channel.user == user]
    instances = {name for name, one in inventory.connections.items() if _get_client_key(one) == key}
    consumed = {one.queue.name for one in of_user if one.channel.connection_name in instances}
    queues = (
        select_lasting_queues(inventory.broker, vhost, consumed)
        or find_queues_of_user(inventory.broker, vhost, user)
        or select_lasting_queues(inventory.broker, vhost, {one.queue.name for one in of_user})
    )
    names = {one.client_provided_name or user for one in group}
    name = names.pop() if len(names) == 1 else client
    notified = (*known_queues, *queues)[:_MAX_QUEUES]
    return Owner(vhost, clean_name(user), clean_name(name), notified, group[0].node or "")
