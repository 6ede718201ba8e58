"""What a broker does now in one vhost, as far as a person may see it: its clients, and the evidence for advice."""

from __future__ import annotations

import math
from collections.abc import Sequence
from dataclasses import dataclass, replace

import numpy as np

from brokers import leases
from brokers.measures.read import read
from brokers.rabbitmq.management import Management
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from brokers.topology.clients import Client, read_clients
from brokers.topology.live_advice import Evidence
from dashboard.accounts.rights import Rights
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queues.visible_queues import rows_of
from dashboard.queries.while_watched import FIRST_PAINT_S, Reading, WhileWatched, kept_s

# The median of five minutes ignores a deploy, after which all clients connect at once.
_MINUTE_MS, _MINUTES = 60_000, 5


@dataclass(frozen=True, kw_only=True)
class ClientReading(Reading):
    """The clients of all vhosts."""

    clients: tuple[Client, ...] = ()


def _read(api: Management, broker: Broker) -> ClientReading:
    clients = read_clients(api)
    objects = sum(client.connections + client.channels + len(client.queues) for client in clients)
    return ClientReading(at_ms=leases.now_ms(), clients=clients, kept_s=kept_s(objects, broker.budget_percent))


_CLIENTS = WhileWatched(ClientReading, _read)


def clients_of(broker: Broker, vhost: str, patience_s: float = FIRST_PAINT_S) -> list[Client] | None:
    """Return the clients of a vhost that the view has checked; None where the broker has not listed them."""
    reading = None if broker.paused else _CLIENTS.newest([broker], patience_s)[broker.pk]
    if reading is None or reading.problem:
        return None
    return [client for client in reading.clients if client.vhost == vhost]


def evidence_of(rights: Rights, facts: BrokerFacts, vhost: str, clients: Sequence[Client]) -> Evidence:
    """Return the evidence for advice. Figures of the past are none."""
    if not facts.fresh:
        return Evidence(clients)
    rows = rows_of(rights, [facts])
    names, here = rows.text("name"), rows.text("vhost").where(vhost.__eq__).nonzero()[0].tolist()
    ready, consumers = (
        {names.at(row): float(figure[row]) for row in here} for figure in map(rows.figure, ("ready", "consumers"))
    )
    evidence = Evidence(clients, ready, consumers)
    if not facts.sees_all_vhosts:
        return evidence
    open_rate, published = _medians(facts.id, ("connection_open_rate", "publish_rate"))
    return replace(evidence, nodes=len(facts.nodes), connection_open_rate=open_rate, publish_rate=published)


def _medians(broker_id: int, measures: Sequence[str]) -> list[float]:
    now = leases.now_ms()
    series = read(broker_id, Kind.BROKER, [0], measures, now - _MINUTES * _MINUTE_MS, now, step_ms=_MINUTE_MS)
    minutes = [series.values[name][~np.isnan(series.values[name])] for name in measures]
    return [float(np.median(values)) if len(values) >= _MINUTES else math.nan for values in minutes]
