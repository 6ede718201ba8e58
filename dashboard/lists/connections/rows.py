"""Connections as a list reads them: each by itself, or those of one client as one row."""

from __future__ import annotations

import math
from collections import defaultdict
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field

import numpy as np

from brokers.collect.state import Condition
from brokers.rabbitmq.clients import ClientConnection, ClientState
from brokers.registry.models import Broker
from dashboard.accounts.rights import Rights
from dashboard.lists.columns import Floats
from dashboard.lists.listing import BrokerLine
from dashboard.queries.connections.reading import CONNECTED, ConnectionReading
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.while_watched import PATIENCE_S

_RANKS = {ClientState.RUNNING: 0, ClientState.FLOW: 2, ClientState.BLOCKED: 3}
_FULL = 1
_EDGES = {3: "critical", 2: "warning", _FULL: "warning"}
# The page says how often the list is read only if that is less often than other metrics.
_WORTH_A_WORD_S = 10


@dataclass(frozen=True, slots=True)
class ConnectionLine(BrokerLine):
    """A connection, or all of one client. `handles` identify them; those in trouble come first."""

    at_ms: int | None
    members: tuple[ClientConnection, ...]
    handles: tuple[str, ...]

    @property
    def first(self) -> ClientConnection:
        """The connection, or the first of several."""
        return self.members[0]

    @property
    def several(self) -> bool:
        """It stands for more than one connection."""
        return len(self.members) > 1

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""
        return f"c{'s' if self.several else ''}.{self.facts.id}.{self.handles[0]}"

    @property
    def worst(self) -> int:
        """Return how bad its state is: blocked, in flow control, holding all that it may, or none of these."""
        return max(_rank(member) for member in self.members)

    @property
    def edge(self) -> str:
        """The tone of the row's left edge."""
        return _EDGES.get(self.worst, "")

    def figure(self, name: str) -> float:
        """Return a metric of it, summed; NaN if none of them tells it."""
        values = [value for member in self.members if not math.isnan(value := getattr(member, name))]
        return sum(values) if values else math.nan

    def api_figure(self, measure: str) -> float:
        """Return a metric of it for programs."""
        return self.figure(measure)

    def why(self, measure: str) -> str:
        """Say why a metric is unknown."""
        return f"RabbitMQ doesn’t count messages per connection for {self.first.protocol or 'this protocol'}."

    def matches(self, search: str, vhost: str) -> bool:
        """Return whether the row is in `vhost` and has the casefolded `search` in its client name, user or host."""
        first = self.first
        host = first.host if self.facts.sees_all_vhosts else ""
        return vhost in {"", first.vhost} and (
            not search or search in f"{first.client}\n{first.user}\n{host}".casefold()
        )

    def each(self, name: str) -> list[str]:
        """Return the different texts that its connections have."""
        return sorted({str(getattr(member, name)) for member in self.members})


@dataclass
class ConnectionRows:
    """All connections of some brokers that a user sees. `select` sets `lines`, which it chooses from."""

    singles: list[ConnectionLine]
    readings: list[tuple[BrokerFacts, ConnectionReading | None]]
    lines: Sequence[ConnectionLine] = field(default_factory=list)

    def __len__(self) -> int:
        return len(self.singles)

    def count(self, vhost: str) -> int:
        """Count the rows in a vhost, or all rows if `vhost` is empty."""
        return sum(vhost in {"", line.first.vhost} for line in self.singles)

    @property
    def why_unknown(self) -> str:
        """Say which brokers did not report their connections. The reason requires access to the whole broker."""
        sentences = []
        for facts, reading in self.readings:
            if reading is None:
                paused = facts.condition is Condition.PAUSED
                sentences.append(f"Polling is paused for {facts.name}." if paused else f"Loading from {facts.name}…")
            elif reading.problem:
                why = (
                    f"{reading.problem} {reading.remedy}".strip()
                    if facts.sees_all_vhosts
                    else "Connections are currently unavailable."
                )
                sentences.append(f"{facts.name}: {why}")
        return " ".join(sentences)

    @property
    def is_loading(self) -> bool:
        """Whether the only thing missing is a broker's first response."""
        failed = any(
            reading.problem if reading else facts.condition is Condition.PAUSED for facts, reading in self.readings
        )
        return not failed and any(reading is None for _, reading in self.readings)

    @property
    def how_often(self) -> str:
        """Say how often large brokers are asked."""
        seconds = max((reading.kept_s for _, reading in self.readings if reading is not None), default=0)
        return f"Refreshed every {seconds:.0f} s to limit broker load." if seconds > _WORTH_A_WORD_S else ""

    def order(self, value: Callable[[ConnectionLine], float]) -> Floats:
        """Return a value of each line."""
        return np.array([value(line) for line in self.lines], dtype=np.float64)


def read_brokers(
    all_facts: Sequence[BrokerFacts], patience_s: float
) -> list[tuple[BrokerFacts, ConnectionReading | None]]:
    """Return each broker's connections and channels. None if the broker is paused or has not responded yet."""
    brokers = list(Broker.objects.filter(pk__in=[facts.id for facts in all_facts], paused=False))
    readings = CONNECTED.newest(brokers, patience_s)
    return [(facts, readings.get(facts.id)) for facts in all_facts]


def rows_of(rights: Rights, all_facts: Sequence[BrokerFacts], patience_s: float = PATIENCE_S) -> ConnectionRows:
    """Ask brokers who is connected. Who sees some vhosts gets the connections to these."""
    readings, singles = read_brokers(all_facts, patience_s), []
    for facts, reading in readings:
        sees = rights.vhost_test(facts.id)
        if reading is not None:
            singles += [
                ConnectionLine(facts, reading.at_ms, (connection,), (handle,))
                for handle, connection in reading.by_handle.items()
                if sees(connection.vhost)
            ]
    return ConnectionRows(singles, readings)


def by_client(lines: Iterable[ConnectionLine]) -> list[ConnectionLine]:
    """Return one line for each client of a broker, those of its connections first that are in trouble."""
    groups: dict[tuple[int, str], list[ConnectionLine]] = defaultdict(list)
    for line in lines:
        groups[line.broker_id, line.first.client].append(line)
    clients = []
    for group in groups.values():
        group.sort(key=lambda line: (-_rank(line.first), line.handles))
        members, handles = tuple(line.first for line in group), tuple(line.handles[0] for line in group)
        clients.append(ConnectionLine(group[0].facts, group[0].at_ms, members, handles))
    return clients


def _rank(connection: ClientConnection) -> int:
    return _RANKS[connection.state] or (_FULL if connection.is_full else 0)
