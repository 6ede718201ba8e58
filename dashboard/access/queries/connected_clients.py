"""Lists the clients that are connected as one RabbitMQ user."""

from collections import Counter
from dataclasses import dataclass, field

from dashboard.access.queries.visible_permissions import VisibleAccess
from dashboard.connections.queries.reading import CONNECTED


@dataclass(frozen=True, slots=True)
class ConnectedClients:
    """`counts` pairs each (client, vhost, host) with its number of connections. With a `problem`, they are unknown."""

    counts: list[tuple[tuple[str, str, str], int]] = field(default_factory=list)
    problem: str = ""


def fetch_connected_clients(visible: VisibleAccess, user: str) -> ConnectedClients:
    reading = CONNECTED.fetch_latest_results([visible.broker])[visible.broker.pk]
    vhosts = visible.visible_vhosts
    if reading is None or reading.problem:
        # An error can name hosts.
        return ConnectedClients(problem=reading.problem if reading and vhosts is None else "No response yet.")
    counts = Counter(
        (one.client, one.vhost, one.host if vhosts is None else "")
        for one in reading.connections
        if one.user == user and (vhosts is None or one.vhost in vhosts)
    )
    return ConnectedClients(sorted(counts.items()))
