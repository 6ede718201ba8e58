"""The list of AMQP channels.

It reuses the data fetched for the connection list, so it adds no load on the broker.
"""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, cast

from brokers.rabbitmq.management.channels import ChannelInfo
from dashboard.accounts.rights import Rights
from dashboard.common.links.connections import build_connection_url
from dashboard.common.lists.columns import Column, Indices, StaticCell
from dashboard.common.lists.listing import Listing, Row
from dashboard.common.lists.query import LONGEST, ListQuery, QuickFilter, declare_boolean_filter, declare_text_filter
from dashboard.common.lists.selection import Selection, compute_sort_order
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.on_demand import FIRST_PAINT_S, PATIENCE_S
from dashboard.connections.lists.columns import COLUMNS as CONNECTION_COLUMNS
from dashboard.connections.lists.columns import build_text_sort_function
from dashboard.connections.lists.rows import ConnectionRowData, ConnectionRows, fetch_connections_by_broker
from dashboard.core.cells import Cell, Cells

_NOT_REPORTED = "RabbitMQ has not reported statistics for this channel yet."


@dataclass(frozen=True, slots=True)
class ChannelRowData(ConnectionRowData):
    """A row of the channel list. `members` holds a copy of the connection whose metrics cover only this channel."""

    channel: ChannelInfo

    @property
    def key(self) -> str:
        return f"ch.{self.facts.id}.{self.handles[0]}.{self.channel.number}"

    @property
    def publishing_mode(self) -> str:
        """The channel's publishing mode: `confirm`, `transactional`, or "" for neither."""
        return "confirm" if self.channel.uses_confirms else "transactional" if self.channel.transactional else ""


@dataclass(frozen=True, slots=True, kw_only=True)
class ChannelsQuery(ListQuery):
    """The filters and sort order of the channel list. By default, unhealthy channels are listed first."""

    name: str = declare_text_filter(
        "Part of the client name, user or host, case-insensitive.", "Any client", longest=LONGEST
    )
    connection: str = declare_text_filter("The `id` of a connection.", "Show all connections")
    full: bool = declare_boolean_filter(
        "Only channels that have reached their prefetch limit.",
        "Not only at prefetch limit",
        QuickFilter(True, "At prefetch limit", "Deliveries are paused until the consumer acks.", "behind", "warning"),
    )
    consuming: bool = declare_boolean_filter(
        "Only channels with consumers.", "With or without consumers", QuickFilter(True, "With consumers")
    )
    idle: bool = declare_boolean_filter(
        "Only channels with no traffic and no unacked messages.", "Not only idle", QuickFilter(True, "Idle")
    )
    sort: str = "-state"


_QUICK: Mapping[str, Callable[[ConnectionRowData], bool]] = {
    "full": lambda line: line.first_connection.is_full,
    "consuming": lambda line: line.first_connection.room > 0,
    "idle": lambda line: line.first_connection.is_idle,
}


def _build_count_column(key: str, head: str, says: str, field: str, css: str) -> Column[ConnectionRows, ChannelRowData]:
    def get_count(line: Any) -> float:
        value = getattr(line.channel, field)
        return math.nan if value is None else float(value)

    return Column(
        key=key,
        head=head,
        says=says,
        css=f"num {css}",
        falls=True,
        order=lambda rows: rows.compute_sort_values(get_count),
        cell=lambda line: cell_builders.build_count_cell(get_count(line), _NOT_REPORTED),
        value=lambda line: getattr(line.channel, field),
        kind=int | None,
    )


_SHARED: Mapping[str, Any] = {column.key: column for column in CONNECTION_COLUMNS}
COLUMNS: tuple[Column[ConnectionRows, ChannelRowData], ...] = (
    _SHARED["client"],
    replace(_SHARED["id"], key="connection", says="The `id` of the channel's connection."),
    Column(key="number", says="The channel number.", value=lambda line: line.channel.number, kind=int | None),
    _SHARED["state"],
    replace(_SHARED["user"], value=lambda line: line.first_connection.user),
    _SHARED["vhost"],
    _SHARED["broker"],
    Column(
        key="mode",
        head="Mode",
        says="Publisher confirms or transactions",
        plain=lambda line: StaticCell(line.publishing_mode),
        value=lambda line: line.publishing_mode,
        css="p3",
    ),
    _build_count_column("consumers", "Consumers", "Consumers on the channel", "consumer_count", "p2"),
    _SHARED["published"],
    _build_count_column(
        "unconfirmed", "Unconfirmed", "Published messages awaiting a confirm", "messages_unconfirmed", "p3"
    ),
    _SHARED["delivered"],
    _SHARED["unacked"],
)


class Channels(Listing[ChannelsQuery, ConnectionRows, ChannelRowData]):
    """An AMQP 0-9-1 channel, labeled with its client name."""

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

    def load_rows(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> ConnectionRows:
        return _fetch_channel_rows(rights, all_facts, PATIENCE_S)

    def load_rows_for_first_render(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> ConnectionRows:
        return _fetch_channel_rows(rights, all_facts, FIRST_PAINT_S)

    def count_rows(self, rows: ConnectionRows, vhost: str) -> int:
        return rows.count(vhost)

    def filter_and_sort_rows(self, rows: ConnectionRows, query: ChannelsQuery) -> Selection:
        search = query.name.casefold()
        lines = [
            line
            for line in rows.singles
            if line.matches_search_and_vhost(search, query.vhost) and query.connection in {"", line.handles[0]}
        ]
        counts = {"all": len(lines), **{name: sum(map(test, lines)) for name, test in _QUICK.items()}}
        for name, test in _QUICK.items():
            if getattr(query, name):
                lines = list(filter(test, lines))
        rows.lines = lines
        # The sort is stable, and the rows are already ordered by client, connection and channel number.
        order = self.get_sort_function(query.sort_key) or build_text_sort_function("client")
        return Selection(compute_sort_order(order(rows), (), descending=query.is_descending), counts)

    def get_row_data(self, rows: ConnectionRows, chosen: Indices) -> Sequence[ChannelRowData]:
        return [cast("ChannelRowData", rows.lines[index]) for index in chosen.tolist()]

    def build_row(self, line: ChannelRowData, *, several: bool) -> Row:
        return Row(
            key=line.key,
            name=line.first_connection.client,
            url=build_connection_url(line.broker_id, line.handles[0]),
            vhost=line.first_connection.vhost,
            broker=line.broker if several else "",
            edge=line.border_color,
            note=f"Channel {line.channel.number}",
        )

    def explain_why_list_is_incomplete(self, rows: ConnectionRows) -> str:
        return rows.unavailable_brokers_notice

    def is_loading(self, rows: ConnectionRows) -> bool:
        return rows.is_loading

    def build_summary_cells(
        self, rows: ConnectionRows, selection: Selection, query: ChannelsQuery, broker: VisibleBrokerState | None
    ) -> Cells:
        """Add a notice if a broker did not respond, or if the list is refreshed less often than normal."""
        note = Cell(text=f"{rows.unavailable_brokers_notice} {rows.refresh_interval_notice}".strip())
        return {**super().build_summary_cells(rows, selection, query, broker), "page.waiting": note}


def _fetch_channel_rows(rights: Rights, all_facts: Sequence[VisibleBrokerState], patience_s: float) -> ConnectionRows:
    readings = fetch_connections_by_broker(all_facts, patience_s)
    lines: list[ConnectionRowData] = []
    for facts, reading in readings:
        sees = rights.build_vhost_predicate_for_role(facts.id)
        if reading is not None:
            lines += [
                ChannelRowData(facts, reading.at_ms, (traffic,), (handle,), channel)
                for handle, traffic, channel in reading.channels
                if sees(traffic.vhost)
            ]
    return ConnectionRows(lines, readings)


CHANNELS = Channels()
