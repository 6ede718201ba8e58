"""Sums the publish outcomes of each client's open channels."""

import math
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field

from brokers.access.usage.publishers import resolve_unknown_exchanges
from brokers.rabbitmq.connections.clients import ClientState
from brokers.rabbitmq.connections.publish_outcomes import are_confirms_delayed, compute_confirm_gap, infer_nacked_count
from brokers.rabbitmq.management.channels import ChannelInfo, get_current_rate
from brokers.topology.clients import Client
from dashboard.common.links.connections import build_client_url, build_connection_url
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.connections.queries.reading import FetchedConnections


@dataclass(frozen=True, slots=True)
class Outcome:
    """A number of messages since the channels opened, and its current increase per second."""

    total: float
    rate: float

    @property
    def is_unknown(self) -> bool:
        return math.isnan(self.total)


@dataclass(frozen=True, slots=True)
class PublisherRow:
    """A client in one vhost. `exchanges` is empty unless the event listener has seen where the client publishes."""

    facts: VisibleBrokerState
    vhost: str
    name: str
    url: str
    exchanges: tuple[str, ...]
    modes: tuple[str, ...]
    published: Outcome
    nacked: Outcome
    returned: Outcome
    dropped: Outcome
    unconfirmed: float
    is_delayed: bool
    is_blocked: bool

    @property
    def uses_confirms(self) -> bool:
        return "Confirms" in self.modes

    @property
    def sort_key(self) -> tuple[float, ...]:
        """Blocked clients come first, then current failures, then past ones, then the busiest clients."""
        failures = self.nacked, self.returned, self.dropped
        has_failed = any(outcome.total > 0 for outcome in failures)
        failure_rate = sum(outcome.rate for outcome in failures)
        return -self.is_blocked, -self.is_delayed, -failure_rate, -has_failed, -self.published.rate


@dataclass(slots=True)
class _Traffic:
    """One client's publishing connections and channels."""

    handles: set[str] = field(default_factory=set)
    channels: list[ChannelInfo] = field(default_factory=list)
    is_blocked: bool = False


def list_publishers(
    facts: VisibleBrokerState, reading: FetchedConnections, vhosts: Collection[str]
) -> list[PublisherRow]:
    """Return the clients that are blocked, or have published on a channel that is still open."""
    by_vhost: dict[str, dict[str, _Traffic]] = defaultdict(lambda: defaultdict(_Traffic))
    for handle, connection, channel in reading.channels:
        if (channel.stats.publish or channel.messages_unconfirmed) and connection.vhost in vhosts:
            traffic = by_vhost[connection.vhost][connection.client]
            traffic.handles.add(handle)
            traffic.channels.append(channel)
    # RabbitMQ doesn't count the message that blocks a connection, and not every protocol has channels.
    for handle, connection in reading.connections_by_name_hash.items():
        if connection.state is ClientState.BLOCKED and connection.vhost in vhosts:
            traffic = by_vhost[connection.vhost][connection.client]
            traffic.handles.add(handle)
            traffic.is_blocked = True
    return [
        _build_row(facts, client, by_name[client.name])
        for vhost, by_name in by_vhost.items()
        for client in resolve_unknown_exchanges(
            facts.id, vhost, [Client(vhost, name, publishes={None: 0}) for name in by_name]
        )
    ]


def _build_row(facts: VisibleBrokerState, client: Client, traffic: _Traffic) -> PublisherRow:
    handles, channels = traffic.handles, traffic.channels
    unconfirmed = sum(math.nan if one.messages_unconfirmed is None else one.messages_unconfirmed for one in channels)
    modes = {
        "Confirms" if one.uses_confirms else "Transactions" if one.transactional else "No confirms" for one in channels
    }
    return PublisherRow(
        facts=facts,
        vhost=client.vhost,
        name=client.name,
        url=build_connection_url(facts.id, *handles) if len(handles) == 1 else build_client_url(facts.id, client.name),
        exchanges=tuple(sorted(name for name in client.publishes if name is not None)),
        modes=tuple(sorted(modes)),
        published=_sum_counter(channels, "publish"),
        nacked=_sum_nacks(channels),
        returned=_sum_counter(channels, "return_unroutable"),
        dropped=_sum_counter(channels, "drop_unroutable"),
        unconfirmed=unconfirmed,
        is_delayed=are_confirms_delayed(unconfirmed, _sum_counter(channels, "confirm").rate),
        is_blocked=traffic.is_blocked,
    )


def _sum_counter(channels: Sequence[ChannelInfo], name: str) -> Outcome:
    counts = [getattr(channel.stats, name) for channel in channels] or [None]
    return Outcome(
        sum(math.nan if count is None else count for count in counts),
        sum(get_current_rate(getattr(channel.stats, f"{name}_details")) or 0 for channel in channels),
    )


def _sum_nacks(channels: Sequence[ChannelInfo]) -> Outcome:
    nacked = [channel for channel in channels if infer_nacked_count(channel) > 0]
    return Outcome(sum(map(infer_nacked_count, nacked or channels)), sum(map(compute_confirm_gap, nacked)))
