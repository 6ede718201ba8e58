"""Provides each topology node's metrics, health color and link."""

import math
from collections.abc import Iterable, Mapping
from urllib.parse import urlencode

import numpy as np
from django.urls import reverse

from brokers.core.text import formats
from brokers.core.text.queue_links import build_exchange_url, build_queue_list_url, build_queue_url
from brokers.core.text.wording import format_quantity
from brokers.core.units.plurals import pluralize
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.metrics import Kind as Series
from brokers.rabbitmq.routing.simulation import DEFAULT_EXCHANGE
from brokers.topology.clients import Client
from brokers.topology.existing_retries import find_existing_retry_setups
from brokers.topology.graph import Kind, Node
from brokers.topology.reading import Topology
from dashboard.accounts.rights import Rights
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.queues.badges import list_row_badges
from dashboard.common.queues.visible_queues import build_visible_queue_rows
from dashboard.topology.queries.diagram import NodeStyle

# A group takes the color of its worst queue state.
_TONES = {"critical": 2, "warning": 1, "": 0}
_PLURALS = {Kind.QUEUE: "queues", Kind.RETRY: "retries", Kind.PUBLISHER: "publishers", Kind.CONSUMER: "consumers"}


class NodeStyler:
    """A callable that returns a diagram node's text, link and color. `address` holds the page's query parameters."""

    def __init__(
        self,
        rights: Rights,
        facts: VisibleBrokerState,
        vhost: str,
        topology: Topology,
        address: Mapping[str, str],
        clients: Iterable[Client] = (),
    ) -> None:
        self._id, self._vhost, self._topology, self._address = facts.id, vhost, topology, address
        rows = build_visible_queue_rows(rights, [facts])
        here = rows.get_text_column("vhost").build_mask_of_matching_rows(vhost.__eq__).nonzero()[0].tolist()
        names = rows.get_text_column("name")
        ready = rows.get_metric("ready")
        consumers = rows.get_metric("consumers")
        self._queues = {names.get_text(row): (float(ready[row]), float(consumers[row])) for row in here}
        self._rows, self._row_of = rows, {names.get_text(row): row for row in here}
        entering = rows.get_metric("publish_rate")
        self._inflow = {names.get_text(row): float(entering[row]) for row in here}
        self._rates = _get_exchange_publish_rates(facts, vhost)
        self._clients = {client.name: client for client in clients}
        self._retries = find_existing_retry_setups(topology)

    def get_inflow_rate(self, queue: str) -> float:
        """Return how many messages per second a queue receives through its bindings.

        Return NaN if clients are also publishing to the default exchange. The rate is then unknown, because RabbitMQ
        doesn't report how many of a queue's messages came through that exchange.
        """
        return self._inflow.get(queue, math.nan) if self._rates.get(DEFAULT_EXCHANGE) == 0 else math.nan

    def __call__(self, node: Node, members: tuple[str, ...]) -> NodeStyle:
        if node.group is not None:
            return self._build_group_style(node, members)
        if node.kind is Kind.MISSING:
            return NodeStyle("does not exist", "", "critical")
        if node.kind is Kind.ELSEWHERE:
            detail = "on this broker" if node.name == "another vhost" else "another broker"
            return NodeStyle(detail, reverse("pages:broker_shovels", args=[self._id]))
        if node.kind is Kind.UNREPORTED:
            return NodeStyle("exchange", "")
        if node.kind in {Kind.PUBLISHER, Kind.CONSUMER}:
            return self._build_client_style(node)
        return {
            Kind.RETRY: self._build_retry_queues_style,
            Kind.QUEUE: self._build_queue_style,
            Kind.EXCHANGE: self._build_exchange_style,
        }[node.kind](node.name)

    def _build_client_style(self, node: Node) -> NodeStyle:
        client = self._clients[node.name]
        connections = formats.format_count(client.connections)
        detail = f"{connections} {pluralize('connection', client.connections)}"
        if node.kind is Kind.PUBLISHER and (rate := sum(client.publishes.values())) > 0:
            detail = f"{connections} conn., {formats.format_rate(rate)}/s"
        query = urlencode({"vhost": self._vhost, "client": client.name})
        return NodeStyle(detail, f"{reverse('pages:broker_connections', args=[self._id])}?{query}")

    def _build_queue_style(self, name: str) -> NodeStyle:
        if name not in self._queues:
            return NodeStyle("waiting for data", build_queue_url(self._id, self._vhost, name))
        has, readers = self._queues[name]
        saying = list_row_badges(self._rows, np.array([self._row_of[name]]))[0][0]
        detail = f"{formats.format_count(has)} ready"
        if saying.edge:
            detail += f", {saying.word.lower()}"
        elif self._topology.queues[name].type == "stream":
            detail = "stream"
        elif readers > 0:
            detail += f", {format_quantity(readers, 'consumer')}"
        return NodeStyle(detail, build_queue_url(self._id, self._vhost, name), saying.edge)

    def _build_retry_queues_style(self, name: str) -> NodeStyle:
        rooms = self._retries[name].rooms
        waits = sum(self._queues[room][0] if room in self._queues else math.nan for room in rooms)
        steps = f"{len(rooms)} {pluralize('step', len(rooms))}"
        return NodeStyle(
            f"{steps}, {formats.format_count(waits)} waiting", _build_url_with_group_expanded(self._address, name)
        )

    def _build_exchange_style(self, name: str) -> NodeStyle:
        kind = self._topology.exchanges[name].type if name in self._topology.exchanges else "direct"
        rate = self._rates.get(name, math.nan)
        detail = f"{kind}, {formats.format_rate(rate)}/s in" if rate > 0 else kind
        return NodeStyle(detail, build_exchange_url(self._id, self._vhost, name))

    def _build_group_style(self, node: Node, members: tuple[str, ...]) -> NodeStyle:
        of_queues = node.kind is Kind.QUEUE
        detail = f"{formats.format_count(len(members))} {_PLURALS.get(node.kind, 'exchanges')}"
        rows = np.array([self._row_of[name] for name in members if of_queues and name in self._queues], dtype=np.intp)
        tones = [badges[0].edge for badges in list_row_badges(self._rows, rows)] if len(rows) else []
        worst = max(tones, key=_TONES.__getitem__, default="")
        if worst:
            detail += f", {tones.count(worst)} {worst}"
        if node.group is not None and node.group.rest:
            return NodeStyle(
                detail, build_queue_list_url(self._id, vhost=self._vhost, name=node.name) if of_queues else "", worst
            )
        return NodeStyle(detail, _build_url_with_group_expanded(self._address, node.name), worst)


def _build_url_with_group_expanded(address: Mapping[str, str], prefix: str) -> str:
    """Return the topology page's URL with the group of nodes named by `prefix` expanded."""
    prefixes = dict.fromkeys([*filter(None, address.get("open", "").split("\n")), prefix])
    return f"?{urlencode({**address, 'open': chr(10).join(prefixes)})}"


def _get_exchange_publish_rates(facts: VisibleBrokerState, vhost: str) -> dict[str, float]:
    if facts.snapshot is None or not facts.has_fresh_data:
        return {}
    rates = get_metric_column(facts.snapshot, Series.EXCHANGE, "publish_rate")
    exchanges = facts.snapshot.table(Series.EXCHANGE).objects
    return {
        exchange.name: float(rate) for exchange, rate in zip(exchanges, rates, strict=True) if exchange.vhost == vhost
    }
