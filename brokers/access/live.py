"""Describes the open connections and running consumers that a broker's permissions don't explain.

RabbitMQ checks permissions when a client connects or subscribes, and a busy channel caches the results. A client
therefore keeps its access after a revocation, until its connection closes. Whatever can't be ruled out is unknown.
"""

from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Final

from brokers.access.earlier_permissions import EarlierPermissions, Place
from brokers.core.severity import RANKS, Severity
from brokers.core.text.wording import format_truncated_list
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.management.channels import ConnectionInfo
from brokers.rabbitmq.permissions.decision import AccessDecision
from brokers.rabbitmq.permissions.findings import AccessFinding, format_name_list
from brokers.rabbitmq.permissions.question import Question

REVOKED_ACCESS: Final = "revoked_access"
CONNECTIONS_UNKNOWN: Final = "connections_unknown"
_READS: Final = frozenset({"basic.consume", "basic.get", "queue.purge"})
_NAMED_USERS: Final = 20
_UNRECORDED: Final = "Connected before Warren began recording permissions, so unknown until they reconnect: {}."
_CHANGED: Final = "May keep earlier permissions until they reconnect: {}."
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
        stream = (
            question.operation == "basic.publish" and not question.exchange and (question.queue or question.routing_key)
        )
        if (question.user, question.vhost, stream) in self.stream_publishers:
            return AccessDecision(True, (f"{question.user} is publishing to {stream!r} over the stream protocol.",))
        client = self.clients.get((question.user, question.vhost))
        decision = client.decide(question) if client else None
        if decision is None and self.earlier.was_revoked(question):
            return AccessDecision(None, (f"{question.user} connected before it lost this permission.", _STILL_CACHED))
        if decision is None and (question.user, question.vhost) in self.namesakes:
            return AccessDecision(None, (f"{question.user} is connected, and an external backend may allow this.",))
        # Unlike consumers, publishers and pollers can't be ruled out by what RabbitMQ lists.
        if decision is None and question.operation in {"basic.publish", "basic.get"}:
            return self.decide_unrecorded(question)
        return decision

    def decide_unrecorded(self, question: Question) -> AccessDecision | None:
        if (question.user, question.vhost) not in self.earlier.unrecorded:
            return None
        why = f"{question.user} connected before Warren began recording permissions."
        return AccessDecision(None, (why, _STILL_CACHED))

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
        """Return why users that an answer denies may have access anyway, or "" if that is ruled out."""
        users = format_users(user for user in denied if (user, vhost) in self.earlier.unrecorded)
        return f"{self.note} {users and _UNRECORDED.format(users)}".strip()

    def describe_doubts(self, vhost: str = "", user: str = "", *, only_changes: bool = False) -> str:
        """Return which connected users may have other permissions than their current ones, and why."""
        revoked = (place for place, client in self.clients.items() if not client.is_external)
        causes = (
            ({*self.earlier.versions, *revoked}, _CHANGED),
            (self.earlier.unrecorded, _UNRECORDED),
            (self.namesakes, "Connected, and possibly authorized by an external backend: {}."),
        )
        named = (
            (format_users(name for name, place in places if vhost in {"", place} and user in {"", name}), text)
            for places, text in (causes[:1] if only_changes else causes)
        )
        return " ".join(text.format(users) for users, text in named if users)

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


def _build_finding(client: LiveClient) -> AccessFinding:
    return AccessFinding(
        REVOKED_ACCESS, client.severity, client.summary, client.user, client.vhost, names=client.queues
    )
