"""Sums the publish outcomes of each client's open channels."""

import math
from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass

from brokers.access.usage.publishers import resolve_unknown_exchanges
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

    @property
    def uses_confirms(self) -> bool:
        return "Confirms" in self.modes

    @property
    def sort_key(self) -> tuple[float, ...]:
        """Current failures come first, then past ones, then the busiest clients."""
        failures = self.nacked, self.returned, self.dropped
        has_failed = any(outcome.total > 0 for outcome in failures)
        return -self.is_delayed, -sum(outcome.rate for outcome in failures), -has_failed, -self.published.rate


def list_publishers(
    facts: VisibleBrokerState, reading: FetchedConnections, vhosts: Collection[str]
) -> list[PublisherRow]:
    """Return the clients that have published on a channel that is still open."""
    by_vhost: dict[str, dict[str, list[tuple[str, ChannelInfo]]]] = defaultdict(lambda: defaultdict(list))
    for handle, connection, channel in reading.channels:
        if (channel.stats.publish or channel.messages_unconfirmed) and connection.vhost in vhosts:
            by_vhost[connection.vhost][connection.client].append((handle, channel))
    return [
        _build_row(facts, client, by_name[client.name])
        for vhost, by_name in by_vhost.items()
        for client in resolve_unknown_exchanges(
            facts.id, vhost, [Client(vhost, name, publishes={None: 0}) for name in by_name]
        )
    ]


def _build_row(facts: VisibleBrokerState, client: Client, members: Sequence[tuple[str, ChannelInfo]]) -> PublisherRow:
    handles, channels = {handle for handle, _ in members}, [channel for _, channel in members]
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
    )


def _sum_counter(channels: Sequence[ChannelInfo], name: str) -> Outcome:
    counts = [getattr(channel.stats, name) for channel in channels]
    return Outcome(
        sum(math.nan if count is None else count for count in counts),
        sum(get_current_rate(getattr(channel.stats, f"{name}_details")) or 0 for channel in channels),
    )


def _sum_nacks(channels: Sequence[ChannelInfo]) -> Outcome:
    nacked = [channel for channel in channels if infer_nacked_count(channel) > 0]
    return Outcome(sum(map(infer_nacked_count, nacked or channels)), sum(map(compute_confirm_gap, nacked)))
