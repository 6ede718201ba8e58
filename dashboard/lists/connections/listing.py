"""The list of connections, over all brokers that a user sees or one."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

import numpy as np

from brokers.rabbitmq.clients import ClientConnection, ClientState
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells
from dashboard.lists.columns import Indices
from dashboard.lists.connections.columns import COLUMNS, by_text
from dashboard.lists.connections.rows import ConnectionLine, ConnectionRows, by_client, rows_of
from dashboard.lists.listing import Listing, Row
from dashboard.lists.query import LONGEST, Chip, ListQuery, choice, flag, text
from dashboard.lists.selection import Selection, in_order
from dashboard.queries.connections.addresses import client_url, connection_url
from dashboard.queries.connections.reading import CONNECTED
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.while_watched import FIRST_PAINT_S


class Group(StrEnum):
    """How connections are grouped."""

    CLIENT = "client"
    NONE = "none"


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectionsQuery(ListQuery):
    """Which connections, in what order; by itself those in trouble first."""

    name: str = text("Part of the client name, user or host, case-insensitive.", "Any client", longest=LONGEST)
    client: str = text("Exact client name.", "Show all clients")
    blocked: bool = flag(
        "Only blocked connections.",
        "Not only blocked",
        Chip(True, "Blocked", "Publishing is blocked by a memory or disk alarm.", "critical", "critical"),
    )
    flow: bool = flag(
        "Only connections in flow control.",
        "Not only in flow control",
        Chip(
            True,
            "Flow control",
            "The client is publishing faster than the broker can accept messages.",
            "warning",
            "warning",
        ),
    )
    full: bool = flag(
        "Only connections that have reached their prefetch limit.",
        "Not only at prefetch limit",
        Chip(True, "At prefetch limit", "Deliveries are paused until the consumer acks.", "behind", "warning"),
    )
    idle: bool = flag("Only connections with no traffic and no unacked messages.", "Not only idle", Chip(True, "Idle"))
    no_tls: bool = flag("Only connections without TLS.", "With or without TLS", Chip(True, "No TLS"))
    group: Group = choice(
        Group.CLIENT,
        "`client`: one item per client. `none`: one item per connection.",
        Chip(Group.CLIENT, "By client", "Group by connection name. Unnamed connections are grouped by user."),
        Chip(Group.NONE, "Ungrouped"),
        word="grouping",
        unset=Group.NONE,
    )
    sort: str = "-state"


_QUICK: Mapping[str, Callable[[ClientConnection], bool]] = {
    "blocked": lambda connection: connection.state is ClientState.BLOCKED,
    "flow": lambda connection: connection.state is ClientState.FLOW,
    "full": lambda connection: connection.is_full,
    "idle": lambda connection: connection.is_idle,
    "no_tls": lambda connection: not connection.tls,
}


class Connections(Listing[ConnectionsQuery, ConnectionRows, ConnectionLine]):
    """A connection, or all of a client's connections if `group=client`."""

    name = "connections"
    path = "connections"
    thing, things = "connection", "connections"
    says = "The connections to the vhosts that you have access to. Read from the broker on request."
    api_sort = "client"
    api_names = ("ConnectionItem", "ConnectionsSort")
    query = ConnectionsQuery
    columns = COLUMNS
    searches = "Client, user or host"
    operations = ("connection.close",)
    row_operation = "connection.close"
    two_lines = True

    def rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> ConnectionRows:
        """Ask the brokers who is connected."""
        return rows_of(rights, all_facts)

    def first_rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> ConnectionRows:
        """Return who was connected lately. Live rows follow as soon as a slow broker has answered."""
        return rows_of(rights, all_facts, FIRST_PAINT_S)

    def select(self, rows: ConnectionRows, query: ConnectionsQuery) -> Selection:
        """Filter, group and order."""
        search = query.name.casefold()
        matches = [
            line
            for line in rows.singles
            if line.matches(search, query.vhost) and query.client in {"", line.first.client}
        ]
        counts = {name: sum(map(test, (line.first for line in matches))) for name, test in _QUICK.items()}
        counts["all"] = len(matches)
        for name, test in _QUICK.items():
            if getattr(query, name):
                matches = [line for line in matches if test(line.first)]
        groups = by_client(matches)
        rows.lines = groups if query.group is Group.CLIENT else matches
        order = self.order_by(query.sort_key) or by_text("client")
        ties = (by_text("name")(rows), by_text("client")(rows))
        ordered = in_order(order(rows), ties, descending=query.descending)
        return Selection(ordered, {**counts, Group.CLIENT.value: len(groups), Group.NONE.value: len(matches)})

    def total(self, rows: ConnectionRows, vhost: str) -> int:
        return rows.count(vhost)

    def empty_columns(self, rows: ConnectionRows) -> Collection[str]:
        """Hide the hosts from a user who may not see any."""
        return () if any(facts.sees_all_vhosts for facts, _ in rows.readings) else ("from",)

    def lines(self, rows: ConnectionRows, chosen: Indices) -> Sequence[ConnectionLine]:
        return [rows.lines[index] for index in chosen.tolist()]

    def values_of(self, line: ConnectionLine) -> Mapping[str, dict[str, str]]:
        return {
            f"c.{line.broker_id}.{handle}": {"vhost": connection.vhost, "name": connection.name}
            for handle, connection in zip(line.handles, line.members, strict=True)
        }

    def changed(self, broker_id: int) -> None:
        """Read the connections anew when someone looks next."""
        CONNECTED.forget(broker_id)

    def at_stake(self, lines: Sequence[ConnectionLine]) -> str:
        """Say how many messages some clients hold."""
        unacked = sum(np.nan_to_num(line.figure("unacked")) for line in lines)
        return f"{formats.count(unacked)} unacked messages will be requeued." if unacked else ""

    def row(self, line: ConnectionLine, *, several: bool) -> Row:
        connection = line.first
        return Row(
            key=line.key,
            name=connection.client,
            url=client_url(line.broker_id, connection.client)
            if line.several
            else connection_url(line.broker_id, line.handles[0]),
            vhost=connection.vhost,
            broker=line.broker if several else "",
            edge=line.edge,
            note=self.counted(len(line.members)) if line.several else "",
        )

    def why_unknown(self, rows: ConnectionRows) -> str:
        """Say why brokers did not report their connections."""
        return rows.why_unknown

    def is_loading(self, rows: ConnectionRows) -> bool:
        return rows.is_loading

    def sentences(
        self, rows: ConnectionRows, selection: Selection, query: ConnectionsQuery, broker: BrokerFacts | None
    ) -> Cells:
        """Say how many connections there are, and how many are blocked."""
        number, clients = selection.counts["none"], selection.counts["client"]
        matching = f"{formats.count(number)} of " if query.filtered else ""
        of = f" from {clients:,} client{'' if clients == 1 else 's'}" if number else ""
        blocked = selection.counts["blocked"]
        alarm = f"{formats.count(blocked)} {'is' if blocked == 1 else 'are'} blocked by an alarm." if blocked else ""
        return {
            "page.matching": Cell(text=f"{matching}{self.counted(self.total(rows, query.vhost))}{of}."),
            "page.waiting": Cell(text=" ".join(filter(None, (alarm, rows.why_unknown, rows.how_often)))),
        }


CONNECTIONS = Connections()
