"""The list of channels. It shares the connection list's broker request, so it adds no load."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, cast

from brokers.rabbitmq.channels import ChannelInfo
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells
from dashboard.lists.columns import Column, Indices, Plain
from dashboard.lists.connections.columns import COLUMNS as CONNECTION_COLUMNS
from dashboard.lists.connections.columns import by_text
from dashboard.lists.connections.rows import ConnectionLine, ConnectionRows, read_brokers
from dashboard.lists.listing import Listing, Row
from dashboard.lists.query import LONGEST, Chip, ListQuery, flag, text
from dashboard.lists.selection import Selection, in_order
from dashboard.queries.connections.addresses import connection_url
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.while_watched import FIRST_PAINT_S, PATIENCE_S

_NOT_REPORTED = "RabbitMQ has not reported statistics for this channel yet."


@dataclass(frozen=True, slots=True)
class ChannelLine(ConnectionLine):
    """A channel. Its only member is its connection, with the rates and unacked messages of this channel alone."""

    channel: ChannelInfo

    @property
    def key(self) -> str:
        """The prefix of its cell keys."""
        return f"ch.{self.facts.id}.{self.handles[0]}.{self.channel.number}"

    @property
    def mode(self) -> str:
        """`confirm`, `transactional`, or empty."""
        return "confirm" if self.channel.confirm else "transactional" if self.channel.transactional else ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChannelsQuery(ListQuery):
    """The filters of the channel list. Channels with a problem come first by default."""

    name: str = text("Part of the client name, user or host, case-insensitive.", "Any client", longest=LONGEST)
    connection: str = text("The `id` of a connection.", "Show all connections")
    full: bool = flag(
        "Only channels that have reached their prefetch limit.",
        "Not only at prefetch limit",
        Chip(True, "At prefetch limit", "Deliveries are paused until the consumer acks.", "behind", "warning"),
    )
    consuming: bool = flag("Only channels with consumers.", "With or without consumers", Chip(True, "With consumers"))
    idle: bool = flag("Only channels with no traffic and no unacked messages.", "Not only idle", Chip(True, "Idle"))
    sort: str = "-state"


_QUICK: Mapping[str, Callable[[ConnectionLine], bool]] = {
    "full": lambda line: line.first.is_full,
    "consuming": lambda line: line.first.room > 0,
    "idle": lambda line: line.first.is_idle,
}


def _count(key: str, head: str, says: str, field: str, css: str) -> Column[ConnectionRows, ChannelLine]:
    def number(line: Any) -> float:
        value = getattr(line.channel, field)
        return math.nan if value is None else float(value)

    return Column(
        key=key,
        head=head,
        says=says,
        css=f"num {css}",
        falls=True,
        order=lambda rows: rows.order(number),
        cell=lambda line: cell_of.count(number(line), _NOT_REPORTED),
        value=lambda line: getattr(line.channel, field),
        kind=int | None,
    )


_SHARED: Mapping[str, Any] = {column.key: column for column in CONNECTION_COLUMNS}
COLUMNS: tuple[Column[ConnectionRows, ChannelLine], ...] = (
    _SHARED["client"],
    replace(_SHARED["id"], key="connection", says="The `id` of the channel's connection."),
    Column(key="number", says="The channel number.", value=lambda line: line.channel.number, kind=int | None),
    _SHARED["state"],
    replace(_SHARED["user"], value=lambda line: line.first.user),
    _SHARED["vhost"],
    _SHARED["broker"],
    Column(
        key="mode",
        head="Mode",
        says="Publisher confirms or transactions",
        plain=lambda line: Plain(line.mode),
        value=lambda line: line.mode,
        css="p3",
    ),
    _count("consumers", "Consumers", "Consumers on the channel", "consumer_count", "p2"),
    _SHARED["published"],
    _count("unconfirmed", "Unconfirmed", "Published messages awaiting a confirm", "messages_unconfirmed", "p3"),
    _SHARED["delivered"],
    _SHARED["unacked"],
)


class Channels(Listing[ChannelsQuery, ConnectionRows, ChannelLine]):
    """An AMQP 0-9-1 channel, named by its client."""

    name = "channels"
    path = "channels"
    thing, things = "channel", "channels"
    says = "The AMQP 0-9-1 channels in the vhosts that you have access to. Read from the broker on request."
    api_sort = "client"
    api_names = ("ClientChannelItem", "ClientChannelsSort")
    api_tag = "connections"
    api_operation = "list_client_channels"
    query = ChannelsQuery
    columns = COLUMNS
    searches = "Client, user or host"
    two_lines = True

    def rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> ConnectionRows:
        return _rows(rights, all_facts, PATIENCE_S)

    def first_rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> ConnectionRows:
        return _rows(rights, all_facts, FIRST_PAINT_S)

    def total(self, rows: ConnectionRows, vhost: str) -> int:
        return rows.count(vhost)

    def select(self, rows: ConnectionRows, query: ChannelsQuery) -> Selection:
        search = query.name.casefold()
        lines = [
            line
            for line in rows.singles
            if line.matches(search, query.vhost) and query.connection in {"", line.handles[0]}
        ]
        counts = {"all": len(lines), **{name: sum(map(test, lines)) for name, test in _QUICK.items()}}
        for name, test in _QUICK.items():
            if getattr(query, name):
                lines = list(filter(test, lines))
        rows.lines = lines
        # The sort is stable, and the reading is ordered by client, connection and channel number.
        order = self.order_by(query.sort_key) or by_text("client")
        return Selection(in_order(order(rows), (), descending=query.descending), counts)

    def lines(self, rows: ConnectionRows, chosen: Indices) -> Sequence[ChannelLine]:
        return [cast("ChannelLine", rows.lines[index]) for index in chosen.tolist()]

    def row(self, line: ChannelLine, *, several: bool) -> Row:
        return Row(
            key=line.key,
            name=line.first.client,
            url=connection_url(line.broker_id, line.handles[0]),
            vhost=line.first.vhost,
            broker=line.broker if several else "",
            edge=line.edge,
            note=f"Channel {line.channel.number}",
        )

    def why_unknown(self, rows: ConnectionRows) -> str:
        return rows.why_unknown

    def is_loading(self, rows: ConnectionRows) -> bool:
        return rows.is_loading

    def sentences(
        self, rows: ConnectionRows, selection: Selection, query: ChannelsQuery, broker: BrokerFacts | None
    ) -> Cells:
        """Add which brokers are missing, and how often large brokers are read."""
        note = Cell(text=f"{rows.why_unknown} {rows.how_often}".strip())
        return {**super().sentences(rows, selection, query, broker), "page.waiting": note}


def _rows(rights: Rights, all_facts: Sequence[BrokerFacts], patience_s: float) -> ConnectionRows:
    readings = read_brokers(all_facts, patience_s)
    lines: list[ConnectionLine] = []
    for facts, reading in readings:
        sees = rights.vhost_test(facts.id)
        if reading is not None:
            lines += [
                ChannelLine(facts, reading.at_ms, (traffic,), (handle,), channel)
                for handle, traffic, channel in reading.channels
                if sees(traffic.vhost)
            ]
    return ConnectionRows(lines, readings)


CHANNELS = Channels()
