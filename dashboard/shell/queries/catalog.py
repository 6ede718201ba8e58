"""Lists the objects that a user can search for.

The lists come from data that Warren already has, so a search never waits for a broker.
"""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from functools import cache
from typing import NamedTuple

from django.urls import reverse

from brokers.access import history
from brokers.access.models import AccessSeen
from brokers.access.records import RecordKind
from brokers.alerts.models import Rule
from brokers.core.text.queue_links import build_exchange_url, build_queue_list_url, build_queue_url
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import VhostDetail
from brokers.registry.slots import KnownObject
from brokers.status.details import decode_object_detail
from dashboard.access.queries.visible_permissions import can_view_permissions
from dashboard.accounts.rights import Rights, Role
from dashboard.common.links.connections import build_client_url
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.connections.queries.reading import CONNECTED


class SearchItem(NamedTuple):
    """An object that can be found by searching.

    - `polled`: the object's data from the latest poll, for queues and exchanges only.
    - `key`: the primary key, for alert rules only.
    """

    name: str
    broker: VisibleBrokerState | None = None
    vhost: str = ""
    polled: KnownObject | None = None
    key: int = 0

    @property
    def broker_id(self) -> int:
        """The broker's ID, or 0 for an alert rule."""
        return self.broker.id if self.broker else 0

    @property
    def location(self) -> tuple[str, ...]:
        """The names of the object's vhost and broker, if it has them."""
        if self.broker is None:
            return ()
        return (self.vhost, self.broker.name) if self.vhost else (self.broker.name,)


@dataclass(frozen=True, slots=True, eq=False)
class Category:
    """A type of searchable object, with functions that list the objects and build their URLs."""

    label: str
    plural: str
    icon: str
    items: Callable[[Rights, list[VisibleBrokerState]], Iterable[SearchItem]]
    url: Callable[[SearchItem], str]


def _build_queue_or_exchange_iterator(kind: Kind) -> Callable[[Rights, list[VisibleBrokerState]], Iterator[SearchItem]]:
    def iter_items(rights: Rights, brokers: list[VisibleBrokerState]) -> Iterator[SearchItem]:
        for broker in brokers:
            sees, snapshot = cache(rights.build_vhost_predicate_for_role(broker.id)), broker.snapshot
            for entry in snapshot.table(kind).objects if snapshot else ():
                if sees(entry.vhost):
                    yield SearchItem(entry.name, broker, entry.vhost, entry)

    return iter_items


def _build_policy_iterator(*, operator: bool) -> Callable[[Rights, list[VisibleBrokerState]], Iterator[SearchItem]]:
    def iter_items(rights: Rights, brokers: list[VisibleBrokerState]) -> Iterator[SearchItem]:
        for broker in brokers:
            sees, snapshot = rights.build_vhost_predicate_for_role(broker.id), broker.snapshot
            for vhost in snapshot.table(Kind.VHOST).objects if snapshot else ():
                if sees(vhost.name):
                    detail = decode_object_detail(vhost.detail, VhostDetail)
                    for policy in (detail.operator_policies if operator else detail.policies) or ():
                        yield SearchItem(policy.name, broker, vhost.name)

    return iter_items


def _iter_brokers(_rights: Rights, brokers: list[VisibleBrokerState]) -> Iterator[SearchItem]:
    return (SearchItem(broker.name, broker) for broker in brokers)


def _iter_vhosts(_rights: Rights, brokers: list[VisibleBrokerState]) -> Iterator[SearchItem]:
    return (SearchItem(vhost.name, broker) for broker in brokers for vhost in broker.vhosts)


def _iter_nodes(_rights: Rights, brokers: list[VisibleBrokerState]) -> Iterator[SearchItem]:
    return (SearchItem(node.name, broker) for broker in brokers for node in broker.nodes)


def _iter_clients(rights: Rights, brokers: list[VisibleBrokerState]) -> Iterator[SearchItem]:
    """Yield the clients in the cached connection list. If the list is stale, it is refreshed in the background."""
    reachable = {broker.id: broker for broker in brokers if broker.has_fresh_data}
    for broker_id, reading in CONNECTED.get_cached_results(reachable).items():
        sees = cache(rights.build_vhost_predicate_for_role(broker_id))
        for name, vhost in {(connection.client, connection.vhost) for connection in reading.connections}:
            if sees(vhost):
                yield SearchItem(name, reachable[broker_id], vhost)


def _iter_broker_users(rights: Rights, brokers: list[VisibleBrokerState]) -> Iterator[SearchItem]:
    """Yield the RabbitMQ users. An operator who is limited to some vhosts sees only the users of those vhosts."""
    allowed = {broker.id: broker for broker in brokers if can_view_permissions(rights, broker.id)}
    stored = AccessSeen.objects.filter(broker_id__in=allowed, at_ms__isnull=False)
    for broker_id, packed in stored.values_list("broker_id", "records"):
        keys = history.unpack_records(bytes(packed))
        if rights.has_role(Role.OPERATOR, broker_id):
            names = {key.user for key in keys if key.kind is RecordKind.USER}
        else:
            sees = cache(rights.build_vhost_predicate_for_role(broker_id, Role.OPERATOR))
            names = {key.user for key in keys if key.kind is RecordKind.PERMISSIONS and sees(key.vhost)}
        yield from (SearchItem(name, allowed[broker_id]) for name in names)


def _iter_alert_rules(rights: Rights, _brokers: list[VisibleBrokerState]) -> Iterator[SearchItem]:
    if rights.has_role(Role.VIEWER):
        yield from (SearchItem(name, key=pk) for pk, name in Rule.objects.values_list("pk", "name"))


def build_broker_page_url(page: str, broker_id: int, *args: str, **query: str) -> str:
    """Return the URL of one of a broker's pages. Query parameters with empty values are omitted."""
    return reverse(f"pages:{page}", args=[broker_id, *args], query={key: text for key, text in query.items() if text})


QUEUES = Category(
    "Queue",
    "Queues",
    "queue",
    _build_queue_or_exchange_iterator(Kind.QUEUE),
    lambda item: build_queue_url(item.broker_id, item.vhost, item.name),
)
EXCHANGES = Category(
    "Exchange",
    "Exchanges",
    "exchange",
    _build_queue_or_exchange_iterator(Kind.EXCHANGE),
    lambda item: build_exchange_url(item.broker_id, item.vhost, item.name),
)
BROKERS = Category(
    "Broker", "Brokers", "broker", _iter_brokers, lambda item: build_broker_page_url("broker", item.broker_id)
)
VHOSTS = Category(
    "Vhost", "Vhosts", "fleet", _iter_vhosts, lambda item: build_queue_list_url(item.broker_id, vhost=item.name)
)
CATEGORIES = (
    QUEUES,
    BROKERS,
    VHOSTS,
    EXCHANGES,
    Category(
        "Connection", "Connections", "conn", _iter_clients, lambda item: build_client_url(item.broker_id, item.name)
    ),
    Category(
        "Policy",
        "Policies",
        "filter",
        _build_policy_iterator(operator=False),
        lambda item: build_broker_page_url("policy", item.broker_id, vhost=item.vhost, name=item.name),
    ),
    Category(
        "Operator policy",
        "Operator policies",
        "filter",
        _build_policy_iterator(operator=True),
        lambda item: build_broker_page_url("policy", item.broker_id, vhost=item.vhost, name=item.name, kind="operator"),
    ),
    Category(
        "RabbitMQ user",
        "RabbitMQ users",
        "user",
        _iter_broker_users,
        lambda item: build_broker_page_url("access_user", item.broker_id, name=item.name),
    ),
    Category(
        "Node",
        "Nodes",
        "pulse",
        _iter_nodes,
        lambda item: build_broker_page_url("node", item.broker_id, name=item.name),
    ),
    Category(
        "Alert rule",
        "Alert rules",
        "alert",
        _iter_alert_rules,
        lambda item: reverse("pages:alert_rule", args=[item.key]),
    ),
)
