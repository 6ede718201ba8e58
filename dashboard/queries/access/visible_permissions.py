"""The permissions that a member may see: those of the vhosts in which they are an operator."""

from __future__ import annotations

import datetime as dt
from dataclasses import dataclass

import msgspec

from brokers.rabbitmq.errors import BrokerError
from brokers.registry.details import NodeDetail
from brokers.registry.models import Broker, BrokerObject
from brokers.series.metrics import Kind
from dashboard.accounts.guards import RefusedError, refusal
from dashboard.accounts.rights import Rights, Role
from dashboard.queries.access.index import Index, limited
from dashboard.queries.access.permission_cache import cached_access

_BACKENDS = {
    "rabbitmq_auth_backend_oauth2": "OAuth 2",
    "rabbitmq_auth_backend_ldap": "LDAP",
    "rabbitmq_auth_backend_http": "HTTP",
}


@dataclass(frozen=True, slots=True)
class VisibleAccess:
    """A broker's permissions as one member sees them. `external` lists the enabled external auth backends."""

    broker: Broker
    index: Index
    at_ms: int
    external: tuple[str, ...] = ()

    @property
    def read_at(self) -> dt.datetime:
        """When the permissions were read."""
        return dt.datetime.fromtimestamp(self.at_ms / 1000, dt.UTC)


class UnreadError(Exception):
    """The permissions can't be read: the message and remedy reveal only what the member may see."""

    def __init__(self, sentence: str, remedy: str) -> None:
        super().__init__(sentence)
        self.sentence = sentence
        self.remedy = remedy
        # A remedy may end with a command, which pages show separately so that it can be copied.
        self.advice, found, arguments = remedy.rpartition(": rabbitmq")
        self.command = f"rabbitmq{arguments}" if found and ". " not in arguments else ""
        self.advice = f"{self.advice}:" if self.command else remedy


def may_see(rights: Rights, broker_id: int) -> bool:
    """Return whether a member may see any of a broker's permissions. Sends no request to the broker."""
    return any(scope.role >= Role.OPERATOR and scope.broker_id in {None, broker_id} for scope in rights.scopes)


def visible_access(rights: Rights, broker: Broker) -> VisibleAccess:
    """Return the permissions that a member may see. Raises RefusedError and UnreadError."""
    if not may_see(rights, broker.pk):
        raise RefusedError(refusal(rights, Role.OPERATOR, broker))
    sees_all_vhosts = rights.may(Role.OPERATOR, broker.pk)
    if broker.paused:
        sentence = f"Polling is paused for {broker.name}."
        raise UnreadError(sentence, "Resume polling to view permissions.")
    try:
        cached = cached_access(broker)
    except BrokerError as error:
        if sees_all_vhosts:
            raise UnreadError(error.sentence, error.remedy) from error
        raise UnreadError(f"Permissions on {broker.name} are currently unavailable.", "") from error
    index = cached.value if sees_all_vhosts else limited(cached.value, rights.vhost_test(broker.pk, Role.OPERATOR))
    return VisibleAccess(broker, index, cached.ended_ms, external(broker.pk))


def external(broker_id: int) -> tuple[str, ...]:
    """Return the external auth backends whose plugins are enabled on any node."""
    nodes = BrokerObject.objects.filter(broker_id=broker_id, kind=Kind.NODE, gone_ms=None)
    details = [msgspec.json.decode(bytes(row), type=NodeDetail) for row in nodes.values_list("detail", flat=True)]
    plugins = {plugin for detail in details for plugin in detail.plugins}
    return tuple(words for plugin, words in _BACKENDS.items() if plugin in plugins)
