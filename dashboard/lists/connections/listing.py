"""The list of connections, over all brokers that a person sees or one."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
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
from dashboard.lists.listing import Listing, Row
from dashboard.lists.query import LONGEST, Chip, ListQuery, choice, flag, text
from dashboard.lists.selection import Selection, in_order, ranks_of
from dashboard.queries.connections.addresses import client_url, connection_url
from dashboard.queries.connections.reading import CONNECTED
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.while_watched import FIRST_PAINT_S

_STATES = {3: ("critical", "blocked"), 2: ("warning", "in flow control"), 1: ("behind", "prefetch used up")}
_EDGES = {3: "critical", 2: "warning", 1: "warning"}
_PUBLISHES_ONLY = "no consumers"


class Group(StrEnum):
    """What a row stands for."""

    CLIENT = "client"
    NONE = "none"


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectionsQuery(ListQuery):
    """Which connections, in what order; by itself those in trouble first."""

    name: str = text("Part of a client's name, its user or its host, whatever its case.", "Any client", longest=LONGEST)
    vhost: str = text("The whole name of a vhost.", "All vhosts")
    client: str = text("The whole name of a client.", "All clients")
    blocked: bool = flag(
        "Only connections that the broker blocks.",
        "Blocked or not",
        Chip(True, "Blocked", "An alarm keeps them from publishing.", "critical", "critical"),
    )
    flow: bool = flag(
        "Only connections in flow control.",
        "In flow control or not",
        Chip(True, "In flow", "They publish faster than the broker can take it.", "warning", "warning"),
    )
    full: bool = flag(
        "Only connections that hold as many messages as their prefetch lets them.",
        "With or without room",
        Chip(True, "Prefetch used up", "They get nothing until they acknowledge.", "behind", "warning"),
    )
    idle: bool = flag(
        "Only connections that neither publish, nor get or hold anything.", "Idle or not", Chip(True, "Idle")
    )
    no_tls: bool = flag("Only connections without TLS.", "With or without TLS", Chip(True, "No TLS"))
    group: Group = choice(
        Group.CLIENT,
        "`client`: one item for all connections of a client; `none`: one for each connection.",
        Chip(Group.CLIENT, "By client", "Connections with the same name, or without a name those of the same user"),
        Chip(Group.NONE, "One by one"),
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


def _unacked(line: ConnectionLine) -> Cell:
    """Unacknowledged messages, and the prefetch limit."""
    unacked, room = line.figure("unacked"), line.figure("room")
    if math.isnan(unacked):
        return Cell(text=formats.UNKNOWN, unknown=line.why("unacked"))
    if not room and not unacked:
        return Cell(text=_PUBLISHES_ONLY, zero=True)
    if not room or math.isinf(room):
        return Cell(text=f"{formats.count(unacked)}, no limit", zero=not unacked)
    full = any(member.is_full for member in line.members)
    return Cell(
        text=f"{formats.count(unacked)} of {formats.count(room)}",
        share=min(1.0, unacked / room),
        state="warning" if full else "",
    )


def _plain(name: str, under: str, *, words: tuple[str, str], empty: str = "") -> Any:
    """A text over another one. Where connections differ their number is told."""

    def draw(line: ConnectionLine) -> Plain:
        first, second = line.each(name), line.each(under)
        return Plain(
            first[0] if len(first) == 1 else f"{len(first):,} {words[0]}",
            sub=(second[0] or empty) if len(second) == 1 else f"{len(second):,} {words[1]}",
        )

    return draw


def _from(line: ConnectionLine) -> Plain:
    # Hosts are for people who see the whole broker.
    hosts = line.each("host") if line.facts.sees_all_vhosts else [""]
    return Plain(line.broker, sub=hosts[0] if len(hosts) == 1 else f"{len(hosts):,} hosts")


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
        says="How many connections the item stands for.",
        value=lambda line: len(line.members),
        kind=int,
    ),
    Column(key="id", says="Stands for the connection in addresses.", value=lambda line: line.handles[0]),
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
    Column(key="user", head="User, vhost", plain=_plain("user", "vhost", words=("users", "vhosts")), css="p2"),
    _value("vhost", str),
    Column(key="from", head="Broker, from", plain=_from, css="m0"),
    Column(
        key="protocol",
        head="Protocol",
        plain=_plain("protocol", "tls", words=("protocols", "TLS versions"), empty="no TLS"),
        value=lambda line: line.first.protocol,
        css="p2",
    ),
    _value("tls", str, "The version of TLS, empty without."),
    _number("channels", "Channels", "Open channels", "p3", rate=False),
    _number("published", "Publish", "Messages published a second", "m0"),
    _number("delivered", "Deliver", "Messages delivered a second", "m0"),
    Column(
        key="unacked",
        head="Unacked of prefetch",
        says="Messages that it holds, of those that it may hold",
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
    says = "The connections to vhosts that you may see. The broker is asked while you look, not by each poll."
    api_sort = "client"
    api_names = ("ConnectionItem", "ConnectionsSort")
    query = ConnectionsQuery
    columns = COLUMNS
    searches = "Client, user or host"
    operations = ("connection.close",)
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
        return f"{formats.count(unacked)} unacknowledged messages go back to their queues." if unacked else ""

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

    def options(self, rows: ConnectionRows) -> Mapping[str, Mapping[str, str]]:
        """Return the vhosts that have connections."""
        return {"vhost": {name: name for name in sorted({line.first.vhost for line in rows.singles})}}

    def sentences(
        self, rows: ConnectionRows, selection: Selection, query: ConnectionsQuery, broker: BrokerFacts | None
    ) -> Cells:
        """Say how many connections there are, and how many are blocked."""
        number, clients = selection.counts["none"], selection.counts["client"]
        matching = f"{formats.count(number)} of " if query.filtered else ""
        of = f" of {clients:,} client{'' if clients == 1 else 's'}" if number else ""
        blocked = sum(line.first.state is ClientState.BLOCKED for line in rows.singles)
        alarm = f"{formats.count(blocked)} {'is' if blocked == 1 else 'are'} blocked by an alarm." if blocked else ""
        return {
            "page.matching": Cell(text=f"{matching}{self.counted(len(rows))}{of}."),
            "page.waiting": Cell(text=" ".join(filter(None, (alarm, rows.why_unknown, rows.how_often)))),
        }


def _searched(line: ConnectionLine) -> str:
    connection: ClientConnection = line.first
    return f"{connection.client}\n{connection.user}\n{connection.host if line.facts.sees_all_vhosts else ''}".casefold()


CONNECTIONS = Connections()
