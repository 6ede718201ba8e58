"""Finds the open connections and running consumers that a broker's permissions don't explain.

RabbitMQ checks permissions when a client connects or subscribes, and a busy channel caches the results. A client
therefore keeps its access after a revocation, until its connection closes.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Final

from brokers.access.auth_backends import list_external_auth_backends
from brokers.access.history import unpack_records
from brokers.access.models import AccessChange, AccessSeen
from brokers.access.records import Key, RecordKind
from brokers.access.state import fetch_permission_rows, get_management_api
from brokers.access.usage.interpreter import INTERNAL_USERS
from brokers.core.severity import RANKS, Severity
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.management.channels import ConnectionInfo
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.permissions.decision import AccessDecision, decide_access
from brokers.rabbitmq.permissions.expression import EVERY_NAME
from brokers.rabbitmq.permissions.findings import PERMISSIONS, AccessFinding, format_name_list
from brokers.rabbitmq.permissions.model import AccessIndex
from brokers.rabbitmq.permissions.question import Question
from brokers.registry.models import Broker

REVOKED_ACCESS: Final = "revoked_access"
CONNECTIONS_UNKNOWN: Final = "connections_unknown"
_READS: Final = frozenset({"basic.consume", "basic.get", "queue.purge"})

# A user and a vhost.
Place = tuple[str, str]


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
            return AccessDecision(None, (why,)) if is_consuming or is_connected else None
        if not is_consuming and self.may_connect:
            return None
        why = f"{self.user} is still {doing}, although its permissions no longer allow this."
        if is_connected or (is_consuming and question.operation == "basic.consume"):
            return AccessDecision(True, (why, "Its access ends when its connections close."))
        return AccessDecision(None, (why, "Its open channels may have cached the permission."))


@dataclass(frozen=True, slots=True)
class LiveAccess:
    """The clients whose access permissions don't explain. With `error`, some or all of them may be missing."""

    clients: Mapping[Place, LiveClient] = field(default_factory=dict)
    error: str = ""

    @property
    def note(self) -> str:
        """A warning that answers are based on permissions alone, or "" if the connections were read."""
        return self.error and f"Revoked users may still be connected: Warren couldn't check. {self.error}"

    def decide(self, question: Question) -> AccessDecision | None:
        """Return what the user's open connections can do that permissions refuse, if anything."""
        client = self.clients.get((question.user, question.vhost))
        return client.decide(question) if client else None

    def annotate(self, question: Question, decision: AccessDecision) -> AccessDecision:
        """Add to a denial that the user's open connections can still do it, or that this is unknown."""
        if decision.allowed:
            return decision
        live = self.decide(question)
        return replace(decision, why=(*decision.why, *(live.why if live else filter(None, [self.note]))))

    def restrict_to_vhosts(self, vhosts: Collection[str]) -> LiveAccess:
        """Return what a member of only these vhosts may see. A broker's error can name hosts and other users."""
        clients = {place: client for place, client in self.clients.items() if client.vhost in vhosts}
        return LiveAccess(clients, self.error and "An operator of the whole broker can see why.")

    def list_users(self, vhost: str) -> list[str]:
        return [user for user, place in self.clients if place == vhost]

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


def fetch_live_access(broker: Broker, access: AccessIndex) -> LiveAccess:
    """Compare a broker's connections and consumers with its permissions. A failed request becomes `error`.

    This normally takes two requests. The consumers aren't listed if every connected user may read every queue.
    """
    consumed: dict[str, set[str]] = defaultdict(set)
    error = ""
    try:
        api = get_management_api(broker)
        # A client that doesn't confirm a close stays listed for a while, but can do nothing.
        connections = [
            one
            for one in api.list_connection_summaries()
            if (one.user or "") not in INTERNAL_USERS and one.state != "closed"
        ]
        try:
            for name, queue in _fetch_consumers(api, [one for one in connections if _is_limited(access, one)]):
                consumed[name].add(queue)
        except BrokerError as failure:
            error = failure.detail
        clients = find_live_clients(access, connections, consumed)
        if any(not client.is_external for client in clients):
            # `access` may be older than the connections, and lack a permission that was just granted.
            access = replace(access, rows={(row.user, row.vhost): row for row in fetch_permission_rows(api)})
            clients = find_live_clients(access, connections, consumed)
    except BrokerError as failure:
        return LiveAccess(error=failure.detail)
    if any(not client.is_external for client in clients) and list_external_auth_backends(broker.pk):
        clients = list(_mark_namesakes_as_external(broker, access, clients))
    return LiveAccess({(client.user, client.vhost): client for client in clients}, error)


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


def _mark_namesakes_as_external(
    broker: Broker, access: AccessIndex, clients: Sequence[LiveClient]
) -> Iterator[LiveClient]:
    """Treat an internal user as external, unless its permissions have changed since it connected.

    RabbitMQ doesn't report which backend accepted a connection, and a user can exist in several.
    """
    packed = AccessSeen.objects.filter(broker=broker).values_list("records", flat=True).first()
    recorded = unpack_records(bytes(packed)) if packed else {}
    changes = AccessChange.objects.filter(broker=broker, kind=RecordKind.PERMISSIONS, before__isnull=False)
    for client in clients:
        if client.is_external:
            yield client
            continue
        row = access.rows.get((client.user, client.vhost))
        current = row and {name: getattr(row, name) for name in PERMISSIONS}
        last = recorded.get(Key(RecordKind.PERMISSIONS, client.user, client.vhost))
        since_ms = min(one.connected_at or 0 for one in client.connections)
        # The history lags behind a change by up to a minute.
        has_changed = last not in (None, current) or (
            changes.filter(user=client.user, vhost=client.vhost, at_ms__gte=since_ms).exists()
        )
        yield replace(client, is_external=not has_changed)


def _build_finding(client: LiveClient) -> AccessFinding:
    return AccessFinding(
        REVOKED_ACCESS, client.severity, client.summary, client.user, client.vhost, names=client.queues
    )
