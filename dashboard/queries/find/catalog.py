"""The objects that a member can search for. They come from Warren's own data: a search never waits for a broker."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from typing import NamedTuple

from django.urls import reverse

from brokers.access import history
from brokers.access.models import AccessSeen
from brokers.access.records import RecordKind
from brokers.alerts.models import Rule
from brokers.health.details import decoded
from brokers.registry.details import VhostDetail
from brokers.registry.slots import KnownObject
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights, Role
from dashboard.queries.access.visible_permissions import may_see
from dashboard.queries.connections.addresses import client_url
from dashboard.queries.connections.reading import CONNECTED
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queues.addresses import exchange_url, queue_url, queues_url


class Item(NamedTuple):
    """One searchable object. `polled` is set for queues and exchanges, `key` for alert rules."""

    name: str
    broker: BrokerFacts | None = None
    vhost: str = ""
    polled: KnownObject | None = None
    key: int = 0

    @property
    def broker_id(self) -> int:
        """The broker's ID; 0 for an alert rule."""
        return self.broker.id if self.broker else 0

    @property
    def where(self) -> tuple[str, ...]:
        """The vhost and broker, as far as the object has them."""
        if self.broker is None:
            return ()
        return (self.vhost, self.broker.name) if self.vhost else (self.broker.name,)


@dataclass(frozen=True, slots=True, eq=False)
class Category:
    """A type of object: its names, its icon, how to list the objects, and an object's URL."""

    label: str
    plural: str
    icon: str
    items: Callable[[Rights, list[BrokerFacts]], Iterable[Item]]
    url: Callable[[Item], str]


def _polled(kind: Kind) -> Callable[[Rights, list[BrokerFacts]], Iterator[Item]]:
    def items(rights: Rights, brokers: list[BrokerFacts]) -> Iterator[Item]:
        for broker in brokers:
            sees, snapshot = cache(rights.vhost_test(broker.id)), broker.snapshot
            for entry in snapshot.table(kind).objects if snapshot else ():
                if sees(entry.vhost):
                    yield Item(entry.name, broker, entry.vhost, entry)

    return items


def _policies(*, operator: bool) -> Callable[[Rights, list[BrokerFacts]], Iterator[Item]]:
    def items(rights: Rights, brokers: list[BrokerFacts]) -> Iterator[Item]:
        for broker in brokers:
            sees, snapshot = rights.vhost_test(broker.id), broker.snapshot
            for vhost in snapshot.table(Kind.VHOST).objects if snapshot else ():
                if sees(vhost.name):
                    detail = decoded(vhost.detail, VhostDetail)
                    for policy in (detail.operator_policies if operator else detail.policies) or ():
                        yield Item(policy.name, broker, vhost.name)

    return items


def _brokers(_rights: Rights, brokers: list[BrokerFacts]) -> Iterator[Item]:
    return (Item(broker.name, broker) for broker in brokers)


def _vhosts(_rights: Rights, brokers: list[BrokerFacts]) -> Iterator[Item]:
    return (Item(vhost.name, broker) for broker in brokers for vhost in broker.vhosts)


def _nodes(_rights: Rights, brokers: list[BrokerFacts]) -> Iterator[Item]:
    return (Item(node.name, broker) for broker in brokers for node in broker.nodes)


def _clients(rights: Rights, brokers: list[BrokerFacts]) -> Iterator[Item]:
    """Yield the client names that are cached. An outdated list is refreshed in the background."""
    reachable = {broker.id: broker for broker in brokers if broker.fresh}
    for broker_id, reading in CONNECTED.cached(reachable).items():
        sees = cache(rights.vhost_test(broker_id))
        for name, vhost in {(connection.client, connection.vhost) for connection in reading.connections}:
            if sees(vhost):
                yield Item(name, reachable[broker_id], vhost)


def _users(rights: Rights, brokers: list[BrokerFacts]) -> Iterator[Item]:
    """Yield RabbitMQ's users. As on the Access page, an operator of some vhosts sees only the users of those vhosts."""
    allowed = {broker.id: broker for broker in brokers if may_see(rights, broker.id)}
    stored = AccessSeen.objects.filter(broker_id__in=allowed, at_ms__isnull=False)
    for broker_id, packed in stored.values_list("broker_id", "records"):
        keys = history.unpack(bytes(packed))
        if rights.may(Role.OPERATOR, broker_id):
            names = {key.user for key in keys if key.kind is RecordKind.USER}
        else:
            sees = cache(rights.vhost_test(broker_id, Role.OPERATOR))
            names = {key.user for key in keys if key.kind is RecordKind.PERMISSIONS and sees(key.vhost)}
        yield from (Item(name, allowed[broker_id]) for name in names)


def _rules(rights: Rights, _brokers: list[BrokerFacts]) -> Iterator[Item]:
    if rights.may(Role.VIEWER):
        yield from (Item(name, key=pk) for pk, name in Rule.objects.values_list("pk", "name"))


def broker_url(page: str, broker_id: int, *args: str, **query: str) -> str:
    """Return the URL of one of a broker's pages, without empty parameters."""
    return reverse(f"pages:{page}", args=[broker_id, *args], query={key: text for key, text in query.items() if text})


QUEUES = Category(
    "Queue", "Queues", "queue", _polled(Kind.QUEUE), lambda item: queue_url(item.broker_id, item.vhost, item.name)
)
EXCHANGES = Category(
    "Exchange",
    "Exchanges",
    "exchange",
    _polled(Kind.EXCHANGE),
    lambda item: exchange_url(item.broker_id, item.vhost, item.name),
)
BROKERS = Category("Broker", "Brokers", "broker", _brokers, lambda item: broker_url("broker", item.broker_id))
VHOSTS = Category("Vhost", "Vhosts", "fleet", _vhosts, lambda item: queues_url(item.broker_id, vhost=item.name))
CATEGORIES = (
    QUEUES,
    BROKERS,
    VHOSTS,
    EXCHANGES,
    Category("Connection", "Connections", "conn", _clients, lambda item: client_url(item.broker_id, item.name)),
    Category(
        "Policy",
        "Policies",
        "filter",
        _policies(operator=False),
        lambda item: broker_url("policy", item.broker_id, vhost=item.vhost, name=item.name),
    ),
    Category(
        "Operator policy",
        "Operator policies",
        "filter",
        _policies(operator=True),
        lambda item: broker_url("policy", item.broker_id, vhost=item.vhost, name=item.name, kind="operator"),
    ),
    Category(
        "RabbitMQ user",
        "RabbitMQ users",
        "user",
        _users,
        lambda item: broker_url("access_user", item.broker_id, name=item.name),
    ),
    Category("Node", "Nodes", "pulse", _nodes, lambda item: broker_url("node", item.broker_id, name=item.name)),
    Category("Alert rule", "Alert rules", "alert", _rules, lambda item: reverse("pages:alert_rule", args=[item.key])),
)
