"""What a node of the topology says of itself: figures, health, and where it leads."""

from __future__ import annotations

import math
from collections.abc import Iterable, Mapping
from urllib.parse import urlencode

from django.urls import reverse

from brokers.measures.current_values import column
from brokers.rabbitmq.routing import DEFAULT_EXCHANGE
from brokers.series.metrics import Kind as Series
from brokers.topology.clients import Client
from brokers.topology.existing_retries import existing_retries
from brokers.topology.graph import Kind, Node
from brokers.topology.reading import Topology
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queues.addresses import exchange_url, queue_url, queues_url
from dashboard.queries.queues.badges import row_badges
from dashboard.queries.queues.states import STATE_BADGES, ranks, state_at
from dashboard.queries.queues.visible_queues import rows_of
from dashboard.queries.topology.picture import NodeStyle

# The gravest state of a group's queues colours it.
_TONES = {"critical": 2, "warning": 1, "": 0}
_PLURALS = {Kind.QUEUE: "queues", Kind.RETRY: "retries", Kind.PUBLISHER: "publishers", Kind.CONSUMER: "consumers"}


class NodeStyles:
    """Tells the look of each node: `Looks(…)(node, members)`. `address` is the query of the page that is shown."""

    def __init__(
        self,
        rights: Rights,
        facts: BrokerFacts,
        vhost: str,
        topology: Topology,
        address: Mapping[str, str],
        clients: Iterable[Client] = (),
    ) -> None:
        self._id, self._vhost, self._topology, self._address = facts.id, vhost, topology, address
        rows = rows_of(rights, [facts])
        here = rows.text("vhost").where(vhost.__eq__).nonzero()[0].tolist()
        names, ready, consumers, states = rows.text("name"), rows.figure("ready"), rows.figure("consumers"), ranks(rows)
        self._queues = {
            names.at(row): (float(ready[row]), float(consumers[row]), state_at(int(states[row]))) for row in here
        }
        self._rows, self._row_of = rows, {names.at(row): row for row in here}
        entering = rows.figure("publish_rate")
        self._inflow = {names.at(row): float(entering[row]) for row in here}
        self._rates = _publish_rates(facts, vhost)
        self._clients = {client.name: client for client in clients}
        self._retries = existing_retries(topology)

    def into(self, queue: str) -> float:
        """Return how many messages a second bindings bring into a queue; NaN where that can't be told.

        RabbitMQ counts by queue and not by binding, so this holds only while nobody publishes to queues directly.
        """
        return self._inflow.get(queue, math.nan) if self._rates.get(DEFAULT_EXCHANGE) == 0 else math.nan

    def __call__(self, node: Node, members: tuple[str, ...]) -> NodeStyle:
        if node.group is not None:
            return self._group(node, members)
        if node.kind is Kind.MISSING:
            return NodeStyle("does not exist", "", "critical")
        if node.kind is Kind.ELSEWHERE:
            return NodeStyle(
                "on this broker" if node.name == "another vhost" else "another broker",
                reverse("pages:broker_shovels", args=[self._id]),
            )
        if node.kind is Kind.UNREPORTED:
            return NodeStyle("exchange", "")
        if node.kind in {Kind.PUBLISHER, Kind.CONSUMER}:
            return self._client(node)
        return {Kind.RETRY: self._retry, Kind.QUEUE: self._queue, Kind.EXCHANGE: self._exchange}[node.kind](node.name)

    def _client(self, node: Node) -> NodeStyle:
        client = self._clients[node.name]
        connections = formats.count(client.connections)
        detail = f"{connections} connection{'' if client.connections == 1 else 's'}"
        if node.kind is Kind.PUBLISHER and (rate := sum(client.publishes.values())) > 0:
            detail = f"{connections} conn., {formats.rate(rate)}/s"
        query = urlencode({"vhost": self._vhost, "client": client.name})
        return NodeStyle(detail, f"{reverse('pages:broker_connections', args=[self._id])}?{query}")

    def _queue(self, name: str) -> NodeStyle:
        if name not in self._queues:
            return NodeStyle("waiting for data", queue_url(self._id, self._vhost, name))
        has, readers, _ = self._queues[name]
        saying = row_badges(self._rows, self._row_of[name])[0]
        detail = f"{formats.count(has)} ready"
        if saying.edge:
            detail += f", {saying.word.lower()}"
        elif self._topology.queues[name].type == "stream":
            detail = "stream"
        elif readers > 0:
            detail += f", {formats.count(readers)} consumer{'' if readers == 1 else 's'}"
        return NodeStyle(detail, queue_url(self._id, self._vhost, name), saying.edge)

    def _retry(self, name: str) -> NodeStyle:
        rooms = self._retries[name].rooms
        waits = sum(self._queues[room][0] if room in self._queues else math.nan for room in rooms)
        steps = f"{len(rooms)} step{'' if len(rooms) == 1 else 's'}"
        return NodeStyle(f"{steps}, {formats.count(waits)} waiting", _opened(self._address, name))

    def _exchange(self, name: str) -> NodeStyle:
        kind = self._topology.exchanges[name].type if name in self._topology.exchanges else "direct"
        rate = self._rates.get(name, math.nan)
        detail = f"{kind}, {formats.rate(rate)}/s in" if rate > 0 else kind
        return NodeStyle(detail, exchange_url(self._id, self._vhost, name))

    def _group(self, node: Node, members: tuple[str, ...]) -> NodeStyle:
        of_queues = node.kind is Kind.QUEUE
        detail = f"{formats.count(len(members))} {_PLURALS.get(node.kind, 'exchanges')}"
        tones = [STATE_BADGES[self._queues[name][2]].edge for name in members if of_queues and name in self._queues]
        worst = max(tones, key=_TONES.__getitem__, default="")
        if worst:
            detail += f", {tones.count(worst)} {worst}"
        if node.group is not None and node.group.rest:
            return NodeStyle(
                detail, queues_url(self._id, vhost=self._vhost, name=node.name) if of_queues else "", worst
            )
        return NodeStyle(detail, _opened(self._address, node.name), worst)


def _opened(address: Mapping[str, str], prefix: str) -> str:
    """Return the address of the page with one more group opened."""
    prefixes = dict.fromkeys([*filter(None, address.get("open", "").split("\n")), prefix])
    return f"?{urlencode({**address, 'open': chr(10).join(prefixes)})}"


def _publish_rates(facts: BrokerFacts, vhost: str) -> dict[str, float]:
    if facts.snapshot is None or not facts.fresh:
        return {}
    rates = column(facts.snapshot, Series.EXCHANGE, "publish_rate")
    exchanges = facts.snapshot.table(Series.EXCHANGE).objects
    return {
        exchange.name: float(rate) for exchange, rate in zip(exchanges, rates, strict=True) if exchange.vhost == vhost
    }
