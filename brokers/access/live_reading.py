"""Reads a broker's connections and consumers, and compares them with its permissions."""

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from itertools import chain
from typing import Final

from brokers.access.auth_backends import list_external_auth_backends
from brokers.access.earlier_permissions import Place, load_earlier_permissions
from brokers.access.live import LiveAccess, LiveClient
from brokers.access.state import fetch_permission_rows
from brokers.access.usage.interpreter import INTERNAL_USERS
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.channels import ConnectionInfo
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.permissions.decision import decide_access
from brokers.rabbitmq.permissions.expression import EVERY_NAME
from brokers.rabbitmq.permissions.findings import has_full_permissions
from brokers.rabbitmq.permissions.model import AccessIndex
from brokers.rabbitmq.permissions.question import Question
from brokers.registry.connections import get_api_as_management_user
from brokers.registry.models import Broker, BrokerObject

_MQTT_QUEUE: Final = "mqtt-subscription-"
# The access of any further connections is unknown.
_MAX_SESSION_REQUESTS: Final = 20


def fetch_live_access(broker: Broker, access: AccessIndex) -> LiveAccess:
    """Compare a broker's connections and consumers with its permissions. A failed request becomes `error`.

    This normally takes two requests. The consumers aren't listed if every connected user may read every queue.
    """
    consumed: dict[str, set[str]] = defaultdict(set)
    error, publishers = "", frozenset[tuple[str, str, str]]()
    try:
        api = get_api_as_management_user(broker)
        # A client that doesn't confirm a close stays listed for a while, but can do nothing.
        connections = [
            one
            for one in api.list_connection_summaries()
            if (one.user or "") not in INTERNAL_USERS and one.state != "closed"
        ]
        connected_ms = _find_oldest_connections(access, connections)
        earlier = load_earlier_permissions(broker, access, connected_ms)
        limited = [one for one in connections if _is_limited(access, one)]
        doubted = (earlier.versions, earlier.unrecorded)
        changed = [one for places in doubted for one in limited if (one.user, one.vhost) in places]
        try:
            for name, queue in iter_consumed_queues(broker, api, limited, changed):
                consumed[name].add(queue)
            if any(one.protocol == "stream" and (one.user, one.vhost) in connected_ms for one in connections):
                streams = api.list_all_stream_publishers()
                publishers = frozenset((one.user, one.queue.vhost, one.queue.name) for one in streams)
        except BrokerError as failure:
            error = failure.detail
        clients = find_live_clients(access, connections, consumed)
        if any(not client.is_external for client in clients):
            # `access` may be older than the connections, and lack a permission that was just granted.
            access = replace(access, rows={(row.user, row.vhost): row for row in fetch_permission_rows(api)})
            clients = find_live_clients(access, connections, consumed)
    except BrokerError as failure:
        return LiveAccess(error=failure.detail)
    namesakes = frozenset(connected_ms if connected_ms and list_external_auth_backends(broker.pk) else ())
    by_place = {(client.user, client.vhost): client for client in clients}
    # RabbitMQ doesn't report which backend accepted a connection. Only a change shows that the user was revoked.
    for place in (by_place.keys() & namesakes) - earlier.versions.keys():
        by_place[place] = replace(by_place[place], is_external=True)
    return LiveAccess(by_place, error, earlier, namesakes, publishers)


def _find_oldest_connections(access: AccessIndex, connections: Iterable[ConnectionInfo]) -> dict[Place, int]:
    """Return when each internal user connected to a vhost in which its permissions deny anything."""
    oldest: dict[Place, int] = {}
    for one in connections:
        place = (one.user or "", one.vhost)
        row = access.rows.get(place)
        if one.user in access.users and (
            not row or place in access.topics or not has_full_permissions(row, access.engine)
        ):
            at_ms = one.connected_at or 0
            oldest[place] = min(at_ms, oldest.get(place, at_ms))
    return oldest


def find_live_clients(
    access: AccessIndex, connections: Iterable[ConnectionInfo], consumed: Mapping[str, set[str]]
) -> list[LiveClient]:
    """Return the clients that `access` would refuse. `consumed` has the queues of each connection, by its name."""
    by_place: dict[Place, list[ConnectionInfo]] = defaultdict(list)
    for connection in connections:
        # A vhost can be newer than `access`.
        if connection.vhost in access.vhosts and _is_limited(access, connection):
            by_place[connection.user or "", connection.vhost].append(connection)
    clients = []
    for (user, vhost), own in sorted(by_place.items()):
        queues = {
            queue
            for queue in set[str]().union(*(consumed.get(one.name, ()) for one in own))
            if decide_access(access, Question(user, vhost, "basic.consume", queue=queue)).allowed is False
        }
        is_internal = user in access.users
        may_connect = is_internal and (user, vhost) in access.rows
        if refused := tuple(one for one in own if not may_connect or not queues.isdisjoint(consumed.get(one.name, ()))):
            # RabbitMQ closes the connections of a deleted user, so any other user signed in through another backend.
            clients.append(LiveClient(user, vhost, refused, tuple(sorted(queues)), may_connect, not is_internal))
    return clients


def _is_limited(access: AccessIndex, connection: ConnectionInfo) -> bool:
    row = access.rows.get((connection.user or "", connection.vhost))
    return row is None or row.read not in EVERY_NAME


def iter_consumed_queues(
    broker: Broker, api: Management, connections: Sequence[ConnectionInfo], changed: Iterable[ConnectionInfo]
) -> Iterator[tuple[str, str]]:
    """Yield a connection name and a queue for each consumer. AMQP 1.0 is checked only for the `changed` connections."""
    return chain(
        _list_mqtt_subscriptions(broker, connections), _fetch_consumers(api, connections), _fetch_links(api, changed)
    )


def _fetch_consumers(api: Management, connections: Sequence[ConnectionInfo]) -> Iterator[tuple[str, str]]:
    """Yield a connection name and a queue for at least the consumers of these connections."""
    if connections:
        for consumer in api.list_consumers_with_connections():
            yield consumer.channel.connection_name or "", consumer.queue.name
    if any(one.protocol == "stream" for one in connections):
        for subscriber in api.list_stream_consumers():
            yield subscriber.connection, subscriber.queue.name


def _fetch_links(api: Management, connections: Iterable[ConnectionInfo]) -> Iterator[tuple[str, str]]:
    """Yield a connection name and a queue for AMQP 1.0 consumers, which take one request per connection."""
    for one in [one for one in connections if "AMQP 1-0" in str(one.protocol)][:_MAX_SESSION_REQUESTS]:
        for session in api.list_sessions(one.name):
            yield from ((one.name, link.queue_name) for link in session.outgoing_links)


def _list_mqtt_subscriptions(broker: Broker, connections: Iterable[ConnectionInfo]) -> Iterator[tuple[str, str]]:
    """Yield a connection name and a queue. QoS 0 has no consumer, but its queue is named after the client."""
    names = {
        (one.vhost, f"{_MQTT_QUEUE}{one.client_properties['client_id']}qos{qos}"): one.name
        for one in connections
        if isinstance(one.client_properties, dict) and "client_id" in one.client_properties
        for qos in (0, 1)
    }
    if names:
        queues = BrokerObject.objects.filter(broker=broker, kind="queue", name__startswith=_MQTT_QUEUE, gone_ms=None)
        yield from ((names[key], key[1]) for key in queues.values_list("vhost", "name").iterator() if key in names)
