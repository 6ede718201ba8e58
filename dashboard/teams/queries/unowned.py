"""The queues that nobody owns, with their consumers and a suggested owner."""

from collections import defaultdict
from collections.abc import Mapping
from dataclasses import dataclass, field
from urllib.parse import urlencode

import numpy as np

from brokers.core import clock
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.own_queues import TAP_CONNECTION_NAME, is_own_queue
from brokers.registry.models import Broker
from brokers.registry.slots import ObjectName
from brokers.teams.suggestions import OwnerSuggester, QueueConsumer, Suggestion
from dashboard.common.on_demand import FetchResult, OnDemandReader, compute_cache_ttl_seconds
from dashboard.common.queues.arrays import Indices, QueueRows
from dashboard.common.queues.owners import get_owner_column
from dashboard.teams.queries.directory import VisibleTeams

# Ownership doesn't depend on the last few seconds, and assigning queues reloads the page each time.
_MIN_CACHE_S = 30.0


@dataclass(frozen=True, kw_only=True)
class FetchedConsumers(FetchResult):
    """The services that consume each queue of a broker."""

    by_queue: Mapping[ObjectName, set[QueueConsumer]] = field(default_factory=dict)


def _fetch_consumers(api: Management, broker: Broker) -> FetchedConsumers:
    consumers = api.list_consumers_with_connections()
    clients = {connection.name: connection.client_provided_name for connection in api.list_connections()}
    by_queue: dict[ObjectName, set[QueueConsumer]] = defaultdict(set)
    for consumer in consumers:
        channel = consumer.channel
        client = clients.get(channel.connection_name or "", "")
        if client == TAP_CONNECTION_NAME:
            continue
        service = QueueConsumer.from_connection(client, channel.user or "")
        by_queue[ObjectName(consumer.queue.vhost, consumer.queue.name)].add(service)
    cache_s = max(_MIN_CACHE_S, compute_cache_ttl_seconds(len(consumers) + len(clients), broker.budget_percent))
    return FetchedConsumers(at_ms=clock.now_ms(), by_queue=dict(by_queue), kept_s=cache_s)


CONSUMERS = OnDemandReader(FetchedConsumers, _fetch_consumers)


@dataclass(frozen=True, slots=True)
class UnownedQueue:
    """A queue without an owner. `consumers` is None if the broker didn't report them."""

    broker: Broker
    vhost: str
    name: str
    consumers: list[str] | None
    suggestion: Suggestion | None

    @property
    def form_value(self) -> str:
        """The value of this queue's checkbox, which encodes the queue and its suggested team."""
        suggested = self.suggestion.team.pk if self.suggestion else ""
        return urlencode({"broker": self.broker.pk, "vhost": self.vhost, "name": self.name, "suggested": suggested})


def find_indexes_of_unowned_queues(rows: QueueRows) -> Indices:
    """Return the row indexes of queues without an owner, except exclusive queues and Warren's own."""
    features = rows.get_text_column("features")
    is_exclusive = features.build_mask_of_matching_rows(lambda text: "Excl" in text.split())
    is_own = rows.get_text_column("name").build_mask_of_matching_rows(is_own_queue)
    return np.flatnonzero((get_owner_column(rows).codes < 0) & ~is_exclusive & ~is_own)


def list_unowned_queues(directory: VisibleTeams, search: str = "") -> list[UnownedQueue]:
    """Return the visible queues that have no owner. Queues with a suggested owner come first."""
    rows, wanted = directory.rows, search.casefold()
    names, vhosts, owners = rows.get_text_column("name"), rows.get_text_column("vhost"), get_owner_column(rows)
    unowned = find_indexes_of_unowned_queues(rows)
    name_matches = names.build_mask_of_matching_rows(lambda name: wanted in name.casefold())
    vhost_matches = vhosts.build_mask_of_matching_rows(lambda name: wanted in name.casefold())
    unowned = unowned[(name_matches | vhost_matches)[unowned]]
    numbers = np.unique(rows.part[unowned]).tolist()
    brokers = Broker.objects.in_bulk([rows.parts[number].broker_id for number in numbers])
    readings = CONSUMERS.fetch_latest_results(
        [brokers[part.broker_id] for part in rows.parts if part.fresh and part.broker_id in brokers]
    )
    teams = {team.name: team for team in directory.teams}
    listed = []
    for number in numbers:
        broker, on_broker = brokers[rows.parts[number].broker_id], rows.part == number
        reading = readings.get(broker.pk)
        consumers = reading.by_queue if reading and not reading.problem else None
        # Only visible queues count as evidence, so a suggestion never names a hidden queue or team.
        owned = {
            ObjectName(vhosts.get_text(row), names.get_text(row)): teams[owners.get_text(row)]
            for row in np.flatnonzero(on_broker & (owners.codes >= 0)).tolist()
            if owners.get_text(row) in teams
        }
        suggester = OwnerSuggester(consumers or {}, owned, teams.values())
        for row in unowned[on_broker[unowned]].tolist():
            queue = ObjectName(vhosts.get_text(row), names.get_text(row))
            found = sorted({one.client or one.user for one in (consumers or {}).get(queue, ())} - {""})
            services = found if found or rows.get_metric("consumers")[row] == 0 else None
            listed.append(UnownedQueue(broker, queue.vhost, queue.name, services, suggester.suggest_owner(queue)))
    return sorted(listed, key=lambda queue: (queue.suggestion is None, queue.broker.name, queue.vhost, queue.name))
