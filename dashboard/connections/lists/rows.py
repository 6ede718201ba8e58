"""Rows of the connection list, either one per connection or one per client."""

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

import numpy as np

from brokers.core.arrays import Floats
from brokers.polling.state import Condition
from brokers.rabbitmq.connections.clients import ClientConnection, ClientState
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights
from dashboard.common.lists.listing import BrokerRowData
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.on_demand import PATIENCE_S
from dashboard.connections.queries.reading import CONNECTED, FetchedConnections

_RANKS = {ClientState.RUNNING: 0, ClientState.FLOW: 2, ClientState.BLOCKED: 3}
_FULL = 1
_EDGES = {3: "critical", 2: "warning", _FULL: "warning"}
# The page mentions the refresh interval only if it is longer than this.
_WORTH_A_WORD_S = 10


@dataclass(frozen=True, slots=True)
class ConnectionRowData(BrokerRowData):
    """The data for one row of the connection list: one connection, or all connections of a client.

    - `members`: the row's connections, unhealthy ones first.
    - `handles`: the IDs of those connections.
    """

    at_ms: int | None
    members: tuple[ClientConnection, ...]
    handles: tuple[str, ...]

    @property
    def first_connection(self) -> ClientConnection:
        return self.members[0]

    @property
    def has_multiple_connections(self) -> bool:
        return len(self.members) > 1

    @property
    def key(self) -> str:
        return f"c{'s' if self.has_multiple_connections else ''}.{self.facts.id}.{self.handles[0]}"

    @property
    def worst_state_severity(self) -> int:
        """3 means blocked, 2 means in flow control, 1 means at the prefetch limit, and 0 means healthy."""
        return max(_get_connection_severity(member) for member in self.members)

    @property
    def border_color(self) -> str:
        return _EDGES.get(self.worst_state_severity, "")

    def get_metric(self, name: str) -> float:
        """Return a metric summed over the connections, or NaN if none of them reports it."""
        values = [value for member in self.members if not math.isnan(value := getattr(member, name))]
        return sum(values) if values else math.nan

    def get_api_metric(self, measure: str) -> float:
        return self.get_metric(measure)

    def explain_why_metric_is_unknown(self, measure: str) -> str:
        return (
            f"RabbitMQ doesn’t count messages per connection for {self.first_connection.protocol or 'this protocol'}."
        )

    def matches_search_and_vhost(self, search: str, vhost: str) -> bool:
        """The search covers the client name, user and host. The caller must casefold `search`."""
        first = self.first_connection
        host = first.host if self.facts.sees_all_vhosts else ""
        return vhost in {"", first.vhost} and (
            not search or search in f"{first.client}\n{first.user}\n{host}".casefold()
        )

    def list_distinct_values(self, name: str) -> list[str]:
        """Return the distinct values of a field across the row's connections, sorted."""
        return sorted({str(getattr(member, name)) for member in self.members})


@dataclass
class ConnectionRows:
    """The connections that a user can see in the connection list.

    - `singles`: one row per connection, before filtering.
    - `lines`: the rows to display, after filtering and any grouping by client.
    """

    singles: list[ConnectionRowData]
    readings: list[tuple[VisibleBrokerState, FetchedConnections | None]]
    lines: Sequence[ConnectionRowData] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.singles)

    def count(self, vhost: str) -> int:
        """Count the rows in a vhost, or all rows if `vhost` is empty."""
        return sum(vhost in {"", line.first_connection.vhost} for line in self.singles)

    @property
    def unavailable_brokers_notice(self) -> str:
        """The brokers that didn't report their connections. Showing the reason requires access to the whole broker."""
        details = []
        for facts, reading in self.readings:
            if reading is None:
                paused = facts.condition is Condition.PAUSED
                details.append(f"Polling is paused for {facts.name}." if paused else f"Loading from {facts.name}…")
            elif reading.problem:
                why = "Connections are currently unavailable."
                if facts.sees_all_vhosts:
                    why = f"{reading.problem} {reading.remedy}".strip()
                details.append(f"{facts.name}: {why}")
        return " ".join(details)

    @property
    def is_loading(self) -> bool:
        """Whether the list is incomplete only because a broker hasn't sent its first response yet."""
        failed = any(
            reading.problem if reading else facts.condition is Condition.PAUSED for facts, reading in self.readings
        )
        return not failed and any(reading is None for _, reading in self.readings)

    @property
    def refresh_interval_notice(self) -> str:
        """A notice of how often the list is refreshed, or "" unless refreshes are slowed to limit broker load."""
        seconds = max((reading.kept_s for _, reading in self.readings if reading is not None), default=0)
        return f"Refreshed every {seconds:.0f} s to limit broker load." if seconds > _WORTH_A_WORD_S else ""

    def compute_sort_values(self, value: Callable[[ConnectionRowData], float]) -> Floats:
        return np.array([value(line) for line in self.lines], dtype=np.float64)


def fetch_connections_by_broker(
    all_facts: Sequence[VisibleBrokerState], patience_s: float
) -> list[tuple[VisibleBrokerState, FetchedConnections | None]]:
    """Return (broker, connections) pairs. The connections are None if the broker is paused or hasn't responded."""
    brokers = list(Broker.objects.filter(pk__in=[facts.id for facts in all_facts], paused=False))
    readings = CONNECTED.fetch_latest_results(brokers, patience_s)
    return [(facts, readings.get(facts.id)) for facts in all_facts]


def fetch_connection_rows(
    rights: Rights, all_facts: Sequence[VisibleBrokerState], patience_s: float = PATIENCE_S
) -> ConnectionRows:
    """Fetch the brokers' connections, keeping those in vhosts that the user can access."""
    readings, singles = fetch_connections_by_broker(all_facts, patience_s), []
    for facts, reading in readings:
        sees = rights.build_vhost_predicate_for_role(facts.id)
        if reading is not None:
            singles += [
                ConnectionRowData(facts, reading.at_ms, (connection,), (handle,))
                for handle, connection in reading.connections_by_name_hash.items()
                if sees(connection.vhost)
            ]
    return ConnectionRows(singles, readings)


def group_by_client(lines: Iterable[ConnectionRowData]) -> list[ConnectionRowData]:
    """Merge each client's connections on a broker into one row, with the unhealthy connections first."""
    groups: dict[tuple[int, str], list[ConnectionRowData]] = defaultdict(list)
    for line in lines:
        groups[line.broker_id, line.first_connection.client].append(line)
    clients = []
    for group in groups.values():
        group.sort(key=lambda line: (-_get_connection_severity(line.first_connection), line.handles))
        members, handles = tuple(line.first_connection for line in group), tuple(line.handles[0] for line in group)
        clients.append(ConnectionRowData(group[0].facts, group[0].at_ms, members, handles))
    return clients


def _get_connection_severity(connection: ClientConnection) -> int:
    return _RANKS[connection.state] or (_FULL if connection.is_full else 0)
