"""Finds the open connections and running consumers that a broker's permissions don't explain.

RabbitMQ checks permissions when a client connects or subscribes, and a busy channel caches the results. A client
therefore keeps its access after a revocation, until its connection closes. Whatever can't be ruled out is unknown.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain
from typing import Final

from brokers.access.auth_backends import list_external_auth_backends
from brokers.access.earlier_permissions import EarlierPermissions, Place, load_earlier_permissions
from brokers.access.state import fetch_permission_rows, get_management_api
from brokers.access.usage.interpreter import INTERNAL_USERS
from brokers.core.severity import RANKS, Severity
from brokers.core.text.wording import format_truncated_list
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.channels import ConnectionInfo
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.permissions.decision import AccessDecision, decide_access
from brokers.rabbitmq.permissions.expression import EVERY_NAME
from brokers.rabbitmq.permissions.findings import AccessFinding, format_name_list, has_full_permissions
from brokers.rabbitmq.permissions.model import AccessIndex
from brokers.rabbitmq.permissions.question import Question
from brokers.registry.models import Broker, BrokerObject

REVOKED_ACCESS: Final = "revoked_access"
CONNECTIONS_UNKNOWN: Final = "connections_unknown"
_READS: Final = frozenset({"basic.consume", "basic.get", "queue.purge"})
_MQTT_QUEUE: Final = "mqtt-subscription-"
_NAMED_USERS: Final = 20
# The access of any further connections is unknown.
_MAX_SESSION_REQUESTS: Final = 20
_STILL_CACHED: Final = "Its open connections may still have the permission."


@dataclass(frozen=True, slots=True)
class LiveClient:
    """One user's connections to a vhost that do something that the user's permissions don't allow.

    - `queues`: the queues that the connections consume from without the read permission.
    - `may_connect`: whether the user still has permissions in the vhost.
    - `is_external`: whether an external backend may have allowed the connections, so that their access is unknown.
    """

    user: str
    vhost: str
    connections: tuple[ConnectionInfo, ...]
    queues: tuple[str, ...]
    may_connect: bool
    is_external: bool = False

    @property
    def severity(self) -> Severity:
        if self.is_external:
            return Severity.NOTICE
        return Severity.CRITICAL if self.queues else Severity.WARNING

    @property
    def summary(self) -> str:
        """What the user is doing, and on which connections."""
        doing = f"consuming from {format_name_list(self.queues)} in" if self.queues else "connected to"
        count = format_count_with_noun(len(self.connections), "connection")
        names = f"{count}: {format_name_list([one.label for one in self.connections])}"
        if self.is_external:
            return f"{self.user} is {doing} vhost {self.vhost}, which an external backend may allow. {names}."
        lacks = "the read permission" if self.may_connect else "permissions"
        return f"{self.user} is still {doing} vhost {self.vhost} without {lacks}. {names}."

    def decide(self, question: Question) -> AccessDecision | None:
        """Return what these connections can do that permissions refuse, or None if they add no such access."""
        is_consuming = question.operation in _READS and question.queue in self.queues
        is_connected = question.operation == "connect" and not self.may_connect
        doing = f"consuming from queue {question.queue!r}" if is_consuming else "connected to the vhost"
        if self.is_external:
            why = f"{self.user} is {doing}. Warren can't query the external backend that may allow this."
            return AccessDecision(None, (why,))
        if not is_consuming and self.may_connect:
            return None
        why = f"{self.user} is still {doing}, although its permissions no longer allow this."
        if is_connected or (is_consuming and question.operation == "basic.consume"):
            return AccessDecision(True, (why, "Its access ends when its connections close."))
        return AccessDecision(None, (why, _STILL_CACHED))


@dataclass(frozen=True, slots=True)
class LiveAccess:
    """The clients whose access permissions don't explain. With `error`, some or all of them may be missing."""

    clients: Mapping[Place, LiveClient] = field(default_factory=dict)
    error: str = ""
    earlier: EarlierPermissions = field(default_factory=EarlierPermissions)
    # The connected internal users that an external backend may have authorized instead.
    namesakes: frozenset[Place] = frozenset()
    # The user, vhost and stream of each stream protocol publisher. It requires write on the stream, not on an exchange.
    stream_publishers: frozenset[tuple[str, str, str]] = frozenset()

    @property
    def note(self) -> str:
        """A warning that answers are based on permissions alone, or "" if the connections were read."""
        return self.error and f"Revoked users may still be connected: Warren couldn't check. {self.error}"

    def decide(self, question: Question) -> AccessDecision | None:
        """Return what the user's open connections can do that permissions refuse, if anything."""
        stream = question.operation == "basic.publish" and not question.exchange and question.queue
        if (question.user, question.vhost, stream) in self.stream_publishers:
            return AccessDecision(True, (f"{question.user} is publishing to {stream!r} over the stream protocol.",))
        client = self.clients.get((question.user, question.vhost))
        decision = client.decide(question) if client else None
        if decision is None and self.earlier.was_revoked(question):
            return AccessDecision(None, (f"{question.user} connected before it lost this permission.", _STILL_CACHED))
        return decision

    def annotate(self, question: Question, decision: AccessDecision) -> AccessDecision:
        """Add to a denial that the user's open connections can still do it, or that this is unknown."""
        if decision.allowed:
            return decision
        live = self.decide(question)
        doubts = live.why if live else filter(None, [self.describe_gaps(question.vhost, [question.user])])
        return AccessDecision(None if self.is_external(question) else decision.allowed, (*decision.why, *doubts))

    def is_external(self, question: Question) -> bool:
        client = self.clients.get((question.user, question.vhost))
        return client is not None and client.is_external

    def describe_gaps(self, vhost: str, denied: Iterable[str]) -> str:
        """Return why users that permissions deny may have access anyway, or "" if that is ruled out."""
        return f"{self.note} {self.describe_doubts({(user, vhost) for user in denied})}".strip()

    def describe_doubts(self, places: set[Place]) -> str:
        """Return which of these users may have connections with permissions that Warren never saw, and why."""
        causes = (
            (places & self.namesakes, "an external backend may have authorized them"),
            (places & self.earlier.unrecorded - self.namesakes, "they are older than the permission history"),
        )
        named = ((format_users(user for user, _ in found), why) for found, why in causes if found)
        return " ".join(f"Open connections of {users} may have other permissions: {why}." for users, why in named)

    def restrict_to_vhosts(self, vhosts: Collection[str]) -> LiveAccess:
        """Return what a member of only these vhosts may see. A broker's error can name hosts and other users."""
        versions = {place: found for place, found in self.earlier.versions.items() if place[1] in vhosts}
        return LiveAccess(
            {place: client for place, client in self.clients.items() if client.vhost in vhosts},
            self.error and "An operator of the whole broker can see why.",
            EarlierPermissions(versions, frozenset(place for place in self.earlier.unrecorded if place[1] in vhosts)),
            frozenset(place for place in self.namesakes if place[1] in vhosts),
            frozenset(one for one in self.stream_publishers if one[1] in vhosts),
        )

    def list_users(self, vhost: str) -> list[str]:
        return [user for user, place in self.clients if place == vhost]

    def list_vhost_clients(self, vhost: str = "") -> list[LiveClient]:
        """Return the clients of one vhost, or of all."""
        return [client for client in self.clients.values() if vhost in {"", client.vhost}]

    def list_clients(self, user: str) -> list[LiveClient]:
        return [client for client in self.clients.values() if client.user == user]

    def list_revoked_clients(self, vhost: str, queue: str) -> list[LiveClient]:
        """Return the revoked clients that consume from a queue, or have no permissions in its vhost."""
        internal = (client for client in self.clients.values() if client.vhost == vhost and not client.is_external)
        return [client for client in internal if queue in client.queues or not client.may_connect]

    def add_findings(self, findings: Iterable[AccessFinding]) -> list[AccessFinding]:
        """Return `findings` and a finding for each revoked user that is still connected, most severe first."""
        live = [_build_finding(client) for client in self.clients.values() if not client.is_external]
        if self.error:
            live.append(AccessFinding(CONNECTIONS_UNKNOWN, Severity.NOTICE, self.note))
        connected = {user for user, _ in self.clients}
        still_true = (one for one in findings if one.code != "no_access" or one.user not in connected)
        return sorted((*live, *still_true), key=lambda finding: RANKS[finding.severity])


def format_users(users: Iterable[str]) -> str:
    names = sorted(set(users))
    return format_truncated_list(names[:_NAMED_USERS], len(names))


def fetch_live_access(broker: Broker, access: AccessIndex) -> LiveAccess:
    """Compare a broker's connections and consumers with its permissions. A failed request becomes `error`.

    This normally takes two requests. The consumers aren't listed if every connected user may read every queue.
    """
    consumed: dict[str, set[str]] = defaultdict(set)
    error, publishers = "", frozenset[tuple[str, str, str]]()
    try:
        api = get_management_api(broker)
        # A client that doesn't confirm a close stays listed for a while, but can do nothing.
        connections = [
            one
            for one in api.list_connection_summaries()
            if (one.user or "") not in INTERNAL_USERS and one.state != "closed"
        ]
        connected_ms = _find_oldest_connections(access, connections)
        earlier = load_earlier_permissions(broker, access, connected_ms)
        limited = [one for one in connections if _is_limited(access, one)]
        changed = [one for one in limited if (one.user, one.vhost) in earlier.versions]
        try:
            for name, queue in chain(
                _list_mqtt_subscriptions(broker, limited), _fetch_consumers(api, limited), _fetch_links(api, changed)
            ):
                consumed[name].add(queue)
            if any(one.protocol == "stream" for one in connections):
                publishers = frozenset(
                    (one.user, one.queue.vhost, one.queue.name) for one in api.list_all_stream_publishers()
                )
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


def _build_finding(client: LiveClient) -> AccessFinding:
    return AccessFinding(
        REVOKED_ACCESS, client.severity, client.summary, client.user, client.vhost, names=client.queues
    )
