"""The connection list, for one broker or all brokers that the user can access."""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from enum import StrEnum

import numpy as np

from brokers.core.text import formats
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.connections.clients import ClientConnection, ClientState
from brokers.rabbitmq.libraries.client_names import normalize_client_name
from dashboard.accounts.rights import Rights
from dashboard.common.links.connections import build_client_url, build_connection_url
from dashboard.common.lists.columns import Indices
from dashboard.common.lists.listing import Listing, Row
from dashboard.common.lists.query import (
    LONGEST,
    ListQuery,
    QuickFilter,
    declare_boolean_filter,
    declare_choice_filter,
    declare_text_filter,
)
from dashboard.common.lists.selection import Selection, compute_sort_order
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.on_demand import FIRST_PAINT_S
from dashboard.connections.lists.columns import COLUMNS, build_text_sort_function
from dashboard.connections.lists.rows import ConnectionRowData, ConnectionRows, fetch_connection_rows, group_by_client
from dashboard.connections.queries.reading import CONNECTED
from dashboard.core.cells import Cell, Cells


class Group(StrEnum):
    """How connections are grouped."""

    CLIENT = "client"
    NONE = "none"


@dataclass(frozen=True, slots=True, kw_only=True)
class ConnectionsQuery(ListQuery):
    """The filters and sort order of the connection list. By default, unhealthy connections come first."""

    name: str = declare_text_filter(
        "Part of the client name, user or host, case-insensitive.", "Any client", longest=LONGEST
    )
    client: str = declare_text_filter("Exact client name, or the name that a problem shows for it.", "Show all clients")
    user: str = declare_text_filter("Exact name of the RabbitMQ user.", "Show all users")
    blocked: bool = declare_boolean_filter(
        "Only blocked connections.",
        "Not only blocked",
        QuickFilter(True, "Blocked", "Publishing is blocked by a memory or disk alarm.", "critical", "critical"),
    )
    flow: bool = declare_boolean_filter(
        "Only connections in flow control.",
        "Not only in flow control",
        QuickFilter(
            True,
            "Flow control",
            "The client is publishing faster than the broker can accept messages.",
            "warning",
            "warning",
        ),
    )
    full: bool = declare_boolean_filter(
        "Only connections that have reached their prefetch limit.",
        "Not only at prefetch limit",
        QuickFilter(True, "At prefetch limit", "Deliveries are paused until the consumer acks.", "behind", "warning"),
    )
    idle: bool = declare_boolean_filter(
        "Only connections with no traffic and no unacked messages.", "Not only idle", QuickFilter(True, "Idle")
    )
    no_tls: bool = declare_boolean_filter(
        "Only connections without TLS.", "With or without TLS", QuickFilter(True, "No TLS")
    )
    group: Group = declare_choice_filter(
        Group.CLIENT,
        "`client`: one item per client. `none`: one item per connection.",
        QuickFilter(Group.CLIENT, "By client", "Group by connection name. Unnamed connections are grouped by user."),
        QuickFilter(Group.NONE, "Ungrouped"),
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


class Connections(Listing[ConnectionsQuery, ConnectionRows, ConnectionRowData]):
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

    def load_rows(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> ConnectionRows:
        return fetch_connection_rows(rights, all_facts)

    def load_rows_for_first_render(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> ConnectionRows:
        return fetch_connection_rows(rights, all_facts, FIRST_PAINT_S)

    def filter_and_sort_rows(self, rows: ConnectionRows, query: ConnectionsQuery) -> Selection:
        search = query.name.casefold()
        matches = [
            line
            for line in rows.singles
            if line.matches_search_and_vhost(search, query.vhost)
            and query.user in {"", line.first_connection.user}
            and (
                not query.client
                or query.client in {line.first_connection.client, normalize_client_name(line.first_connection.client)}
            )
        ]
        counts = {name: sum(map(test, (line.first_connection for line in matches))) for name, test in _QUICK.items()}
        counts["all"] = len(matches)
        for name, test in _QUICK.items():
            if getattr(query, name):
                matches = [line for line in matches if test(line.first_connection)]
        groups = group_by_client(matches)
        rows.lines = groups if query.group is Group.CLIENT else matches
        order = self.get_sort_function(query.sort_key) or build_text_sort_function("client")
        ties = (build_text_sort_function("name")(rows), build_text_sort_function("client")(rows))
        ordered = compute_sort_order(order(rows), ties, descending=query.is_descending)
        return Selection(ordered, {**counts, Group.CLIENT.value: len(groups), Group.NONE.value: len(matches)})

    def count_rows(self, rows: ConnectionRows, vhost: str) -> int:
        return rows.count(vhost)

    def list_empty_columns(self, rows: ConnectionRows) -> Collection[str]:
        """Return the key of the Host column if the user may not see hosts, so that the column is hidden."""
        return () if any(facts.sees_all_vhosts for facts, _ in rows.readings) else ("from",)

    def get_row_data(self, rows: ConnectionRows, chosen: Indices) -> Sequence[ConnectionRowData]:
        return [rows.lines[index] for index in chosen.tolist()]

    def get_operation_targets(self, line: ConnectionRowData) -> Mapping[str, dict[str, str]]:
        return {
            f"c.{line.broker_id}.{handle}": {"vhost": connection.vhost, "name": connection.name}
            for handle, connection in zip(line.handles, line.members, strict=True)
        }

    def invalidate_cache(self, broker_id: int) -> None:
        CONNECTED.invalidate(broker_id)

    def describe_operation_impact(self, lines: Sequence[ConnectionRowData]) -> str:
        """Describe how many unacked messages will be requeued if the connections are closed."""
        unacked = sum(np.nan_to_num(line.get_metric("unacked")) for line in lines)
        return f"{formats.format_count(unacked)} unacked messages will be requeued." if unacked else ""

    def build_row(self, line: ConnectionRowData, *, several: bool) -> Row:
        connection = line.first_connection
        return Row(
            key=line.key,
            name=connection.client,
            url=build_client_url(line.broker_id, connection.client)
            if line.has_multiple_connections
            else build_connection_url(line.broker_id, line.handles[0]),
            vhost=connection.vhost,
            broker=line.broker if several else "",
            edge=line.border_color,
            note=self.format_count_with_noun(len(line.members)) if line.has_multiple_connections else "",
        )

    def explain_why_list_is_incomplete(self, rows: ConnectionRows) -> str:
        return rows.unavailable_brokers_notice

    def is_loading(self, rows: ConnectionRows) -> bool:
        return rows.is_loading

    def build_summary_cells(
        self, rows: ConnectionRows, selection: Selection, query: ConnectionsQuery, broker: VisibleBrokerState | None
    ) -> Cells:
        """Summarize the number of connections, clients and blocked connections."""
        number, clients = selection.counts["none"], selection.counts["client"]
        matching = f"{formats.format_count(number)} of " if query.has_filters else ""
        of = f" from {format_count_with_noun(clients, 'client')}" if number else ""
        blocked = selection.counts["blocked"]
        alarm = (
            f"{formats.format_count(blocked)} {'is' if blocked == 1 else 'are'} blocked by an alarm." if blocked else ""
        )
        return {
            "page.matching": Cell(
                text=f"{matching}{self.format_count_with_noun(self.count_rows(rows, query.vhost))}{of}."
            ),
            "page.waiting": Cell(
                text=" ".join(filter(None, (alarm, rows.unavailable_brokers_notice, rows.refresh_interval_notice)))
            ),
        }


CONNECTIONS = Connections()
