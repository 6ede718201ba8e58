"""The list of connections, over all brokers that a person sees or one."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum
from typing import Any

import numpy as np

from brokers.rabbitmq.clients import ClientConnection, ClientState
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells
from dashboard.lists.columns import Column, Floats, Indices, Plain
from dashboard.lists.connections.rows import ConnectionLine, ConnectionRows, by_client, rows_of
from dashboard.lists.listing import Listing, Row, broker_column
from dashboard.lists.query import LONGEST, Chip, ListQuery, choice, flag, text
from dashboard.lists.selection import Selection, in_order, ranks_of
from dashboard.queries.connections.addresses import client_url, connection_url
from dashboard.queries.connections.reading import CONNECTED
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.while_watched import FIRST_PAINT_S

_STATES = {3: ("critical", "blocked"), 2: ("warning", "in flow control"), 1: ("behind", "at prefetch limit")}
_EDGES = {3: "critical", 2: "warning", 1: "warning"}


class Group(StrEnum):
    """What a row stands for."""

    CLIENT = "client"
    NONE = "none"


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectionsQuery(ListQuery):
    """Which connections, in what order; by itself those in trouble first."""

    name: str = text("Part of the client name, user or host, case-insensitive.", "Any client", longest=LONGEST)
    client: str = text("Exact client name.", "All clients")
    blocked: bool = flag(
        "Only blocked connections.",
        "Not only blocked",
        Chip(True, "Blocked", "Publishing is blocked by a memory or disk alarm.", "critical", "critical"),
    )
    flow: bool = flag(
        "Only connections in flow control.",
        "Not only in flow control",
        Chip(True, "Flow control", "Publishing faster than the broker can accept.", "warning", "warning"),
    )
    full: bool = flag(
        "Only connections that have reached their prefetch limit.",
        "Not only at prefetch limit",
        Chip(True, "At prefetch limit", "Deliveries are paused until the consumer acks.", "behind", "warning"),
    )
    idle: bool = flag(
        "Only connections with no traffic and no unacked messages.", "Not only idle", Chip(True, "Idle")
    )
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


def _state(line: ConnectionLine) -> Cell:
    """The worst of its states, with how many have it."""
    if not line.worst:
        return Cell(text="Idle" if all(member.is_idle for member in line.members) else "Running", state="ok")
    icon, word = _STATES[line.worst]
    number = sum(ConnectionLine(line.facts, None, (member,), ("",)).worst == line.worst for member in line.members)
    return Cell(text=f"{number:,} {word}" if line.several else word.capitalize(), state=icon)


def unacked_cell(unacked: float, limit: float, *, full: bool) -> Cell:
    """Return unacked messages and the prefetch limit, which is 0 without consumers and infinite if there is none."""
    if not limit:
        return Cell(text=formats.count(unacked) if unacked else "no consumers", zero=not unacked)
    if math.isinf(limit):
        return Cell(text=f"{formats.count(unacked)} / no limit", zero=not unacked)
    return Cell(
        text=f"{formats.count(unacked)} / {formats.count(limit)}",
        share=min(1.0, unacked / limit),
        state="warning" if full else "",
    )


def _unacked(line: ConnectionLine) -> Cell:
    if math.isnan(unacked := line.figure("unacked")):
        return Cell(text=formats.UNKNOWN, unknown=line.why("unacked"))
    return unacked_cell(unacked, line.figure("room"), full=any(member.is_full for member in line.members))


def _plain(name: str, under: str, *, words: tuple[str, str], empty: str = "") -> Any:
    """A text over another one. Where connections differ their number is told."""

    def draw(line: ConnectionLine) -> Plain:
        first, second = line.each(name), line.each(under)
        return Plain(
            first[0] if len(first) == 1 else f"{len(first):,} {words[0]}",
            sub=(second[0] or empty) if len(second) == 1 else f"{len(second):,} {words[1]}",
        )

    return draw


def _host(line: ConnectionLine) -> Plain:
    # Hosts require access to the whole broker.
    hosts = line.each("host") if line.facts.sees_all_vhosts else [""]
    return Plain(hosts[0] if len(hosts) == 1 else f"{len(hosts):,} hosts")


def _value(name: str, kind: Any, says: str = "", **more: Any) -> Column[ConnectionRows, ConnectionLine]:
    def value(line: ConnectionLine) -> object:
        field = getattr(line.first, name)
        return None if isinstance(field, float) and not math.isfinite(field) else field

    return Column(key=name, value=value, kind=kind, says=says, **more)


def _number(key: str, head: str, says: str, css: str, *, rate: bool = True) -> Column[ConnectionRows, ConnectionLine]:
    draw = (lambda value, why: cell_of.rate(value, why, unit=False)) if rate else cell_of.count
    return _value(
        key,
        float | None,
        says,
        head=head,
        unit="/s" if rate else "",
        css=f"num {css}",
        falls=True,
        order=lambda rows: rows.order(lambda line: line.figure(key)),
        cell=lambda line: draw(line.figure(key), line.why(key)),
    )


def _by_text(name: str) -> Callable[[ConnectionRows], Floats]:
    return lambda rows: ranks_of([getattr(line.first, name).casefold() for line in rows.lines])


COLUMNS: tuple[Column[ConnectionRows, ConnectionLine], ...] = (
    Column(key="client", head="Client", order=_by_text("client"), value=lambda line: line.first.client),
    Column(
        key="connections",
        says="Number of connections in the item.",
        value=lambda line: len(line.members),
        kind=int,
    ),
    Column(key="id", says="Identifies the connection in URLs.", value=lambda line: line.handles[0]),
    Column(
        key="state",
        head="State",
        order=lambda rows: rows.order(lambda line: line.worst),
        falls=True,
        cell=_state,
        value=lambda line: line.first.state,
        kind=ClientState,
        css="m0",
        under=True,
    ),
    Column(key="user", head="User / vhost", plain=_plain("user", "vhost", words=("users", "vhosts")), css="p2"),
    _value("vhost", str),
    broker_column(),
    Column(key="from", head="Host", plain=_host, css="p2"),
    Column(
        key="protocol",
        head="Protocol",
        plain=_plain("protocol", "tls", words=("protocols", "TLS versions"), empty="no TLS"),
        value=lambda line: line.first.protocol,
        css="p2",
    ),
    _value("tls", str, "TLS version. Empty without TLS."),
    _number("channels", "Channels", "Open channels", "p3", rate=False),
    _number("published", "Publish", "Messages published per second", "m0"),
    _number("delivered", "Deliver", "Messages delivered per second", "m0"),
    Column(
        key="unacked",
        head="Unacked / prefetch",
        says="Unacked messages and the total prefetch limit",
        order=lambda rows: rows.order(lambda line: line.figure("unacked")),
        falls=True,
        cell=_unacked,
        value=lambda line: None if math.isnan(line.figure("unacked")) else line.figure("unacked"),
        kind=float | None,
    ),
)


class Connections(Listing[ConnectionsQuery, ConnectionRows, ConnectionLine]):
    """Who is connected: a connection, or with `group=client` all connections of a client."""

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
            if (not search or search in _searched(line))
            and query.vhost in {"", line.first.vhost}
            and query.client in {"", line.first.client}
        ]
        counts = {name: sum(map(test, (line.first for line in matches))) for name, test in _QUICK.items()}
        counts["all"] = len(matches)
        for name, test in _QUICK.items():
            if getattr(query, name):
                matches = [line for line in matches if test(line.first)]
        groups = by_client(matches)
        rows.lines = groups if query.group is Group.CLIENT else matches
        order = self.order_by(query.sort_key) or _by_text("client")
        ties = (_by_text("name")(rows), _by_text("client")(rows))
        ordered = in_order(order(rows), ties, descending=query.descending)
        return Selection(ordered, {**counts, Group.CLIENT.value: len(groups), Group.NONE.value: len(matches)})

    def total(self, rows: ConnectionRows, vhost: str) -> int:
        return sum(vhost in {"", line.first.vhost} for line in rows.singles)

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
        """Read the connections anew when somebody looks next."""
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
            edge=_EDGES.get(line.worst, ""),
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


def _searched(line: ConnectionLine) -> str:
    connection: ClientConnection = line.first
    return f"{connection.client}\n{connection.user}\n{connection.host if line.facts.sees_all_vhosts else ''}".casefold()


CONNECTIONS = Connections()
