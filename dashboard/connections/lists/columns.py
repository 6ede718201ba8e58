"""The columns of the connection list. The channel list uses most of them too."""

import math
from collections.abc import Callable
from dataclasses import replace
from typing import Any

from brokers.core.arrays import Floats
from brokers.core.text import formats
from brokers.rabbitmq.connections.clients import ClientState
from dashboard.common.lists.columns import Column, StaticCell
from dashboard.common.lists.listing import build_broker_column
from dashboard.common.lists.selection import compute_ranks
from dashboard.common.metrics import cell_builders
from dashboard.connections.lists.rows import ConnectionRowData, ConnectionRows
from dashboard.core.cells import Cell

_STATES = {3: ("critical", "blocked"), 2: ("warning", "in flow control"), 1: ("behind", "at prefetch limit")}


def render_state_cell(line: ConnectionRowData) -> Cell:
    """Render the worst state among the row's connections and, if there are several, how many are in that state."""
    if not line.worst_state_severity:
        if any(member.is_near_channel_limit for member in line.members):
            return Cell(text="Near channel limit", state="warning")
        return Cell(text="Idle" if all(member.is_idle for member in line.members) else "Running", state="ok")
    icon, word = _STATES[line.worst_state_severity]
    number = sum(
        ConnectionRowData(line.facts, None, (member,), ("",)).worst_state_severity == line.worst_state_severity
        for member in line.members
    )
    return Cell(text=f"{number:,} {word}" if line.has_multiple_connections else word.capitalize(), state=icon)


def _render_unacked_cell(line: ConnectionRowData) -> Cell:
    """Render the number of unacked messages next to the prefetch limit, such as `8 / 10`."""
    if math.isnan(unacked := line.get_metric("unacked")):
        return Cell(text=formats.UNKNOWN, unknown=line.explain_why_metric_is_unknown("unacked"))
    # The limit is 0 without consumers, and infinite if prefetch is unlimited.
    limit = line.get_metric("room")
    if not limit:
        return Cell(text=formats.format_count(unacked) if unacked else "no consumers", zero=not unacked)
    if math.isinf(limit):
        return Cell(text=f"{formats.format_count(unacked)} / no limit", zero=not unacked)
    return Cell(
        text=f"{formats.format_count(unacked)} / {formats.format_count(limit)}",
        share=min(1.0, unacked / limit),
        state="warning" if any(member.is_full for member in line.members) else "",
    )


def _render_channels_cell(line: ConnectionRowData) -> Cell:
    """Render the number of channels, with the limit if a single connection uses at least half of them."""
    channels, limit = line.get_metric("channels"), line.first_connection.channel_max
    if not line.has_multiple_connections and 0 < limit <= 2 * channels:
        return Cell(text=f"{formats.format_count(channels)} of {formats.format_count(limit)}")
    return cell_builders.build_count_cell(channels, line.explain_why_metric_is_unknown("channels"))


def _build_two_line_cell_renderer(name: str, under: str, *, words: tuple[str, str], empty: str = "") -> Any:
    """Return a renderer of two fields as two lines. If a row's connections differ in one, its line shows a count."""

    def render_cell(line: ConnectionRowData) -> StaticCell:
        first, second = line.list_distinct_values(name), line.list_distinct_values(under)
        return StaticCell(
            first[0] if len(first) == 1 else f"{len(first):,} {words[0]}",
            sub=(second[0] or empty) if len(second) == 1 else f"{len(second):,} {words[1]}",
        )

    return render_cell


def _render_host_cell(line: ConnectionRowData) -> StaticCell:
    # Hosts require access to the whole broker.
    hosts = line.list_distinct_values("host") if line.facts.sees_all_vhosts else [""]
    return StaticCell(hosts[0] if len(hosts) == 1 else f"{len(hosts):,} hosts")


def _build_connection_attribute_column(
    name: str, kind: Any, says: str = "", **more: Any
) -> Column[ConnectionRows, ConnectionRowData]:
    def get_value(line: ConnectionRowData) -> object:
        field = getattr(line.first_connection, name)
        return None if isinstance(field, float) and not math.isfinite(field) else field

    return Column(key=name, value=get_value, kind=kind, says=says, **more)


def _build_number_column(
    key: str, head: str, says: str, css: str, *, rate: bool = True
) -> Column[ConnectionRows, ConnectionRowData]:
    draw = (
        (lambda value, why: cell_builders.build_rate_cell(value, why, unit=False))
        if rate
        else cell_builders.build_count_cell
    )
    return _build_connection_attribute_column(
        key,
        float | None,
        says,
        head=head,
        unit="/s" if rate else "",
        css=f"num {css}",
        falls=True,
        order=lambda rows: rows.compute_sort_values(lambda line: line.get_metric(key)),
        cell=lambda line: draw(line.get_metric(key), line.explain_why_metric_is_unknown(key)),
    )


def build_text_sort_function(name: str) -> Callable[[ConnectionRows], Floats]:
    """Return a function for sorting connections by a text field, ignoring case."""
    return lambda rows: compute_ranks([getattr(line.first_connection, name).casefold() for line in rows.lines])


COLUMNS: tuple[Column[ConnectionRows, ConnectionRowData], ...] = (
    Column(
        key="client",
        head="Client",
        order=build_text_sort_function("client"),
        value=lambda line: line.first_connection.client,
    ),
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
        order=lambda rows: rows.compute_sort_values(lambda line: line.worst_state_severity),
        falls=True,
        cell=render_state_cell,
        value=lambda line: line.first_connection.state,
        kind=ClientState,
        css="m0",
        under=True,
    ),
    Column(
        key="user",
        head="User / vhost",
        plain=_build_two_line_cell_renderer("user", "vhost", words=("users", "vhosts")),
        css="p2",
    ),
    _build_connection_attribute_column("vhost", str),
    build_broker_column(),
    Column(key="from", head="Host", plain=_render_host_cell, css="p2"),
    Column(
        key="protocol",
        head="Protocol",
        plain=_build_two_line_cell_renderer("protocol", "tls", words=("protocols", "TLS versions"), empty="no TLS"),
        value=lambda line: line.first_connection.protocol,
        css="p2",
    ),
    _build_connection_attribute_column("tls", str, "TLS version. Empty without TLS."),
    replace(
        _build_number_column("channels", "Channels", "Open channels", "p3", rate=False), cell=_render_channels_cell
    ),
    _build_number_column("published", "Publish", "Messages published per second", "m0"),
    _build_number_column("delivered", "Deliver", "Messages delivered per second", "m0"),
    Column(
        key="unacked",
        head="Unacked / prefetch",
        says="Unacked messages and the total prefetch limit",
        order=lambda rows: rows.compute_sort_values(lambda line: line.get_metric("unacked")),
        falls=True,
        cell=_render_unacked_cell,
        value=lambda line: None if math.isnan(line.get_metric("unacked")) else line.get_metric("unacked"),
        kind=float | None,
    ),
)
