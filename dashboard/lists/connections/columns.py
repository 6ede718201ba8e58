"""The columns of the connection list. The channel list uses most of them too."""

from __future__ import annotations

import math
from collections.abc import Callable
from typing import Any

from brokers.rabbitmq.clients import ClientState
from dashboard import formats
from dashboard.cells import Cell
from dashboard.lists.columns import Column, Floats, Plain
from dashboard.lists.connections.rows import ConnectionLine, ConnectionRows
from dashboard.lists.listing import broker_column
from dashboard.lists.selection import ranks_of
from dashboard.queries.figures import cell_of

_STATES = {3: ("critical", "blocked"), 2: ("warning", "in flow control"), 1: ("behind", "at prefetch limit")}


def state_cell(line: ConnectionLine) -> Cell:
    """Return the worst state of a row's connections, and how many are in that state."""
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


def by_text(name: str) -> Callable[[ConnectionRows], Floats]:
    """Return the sort order by a text field of the connections."""
    return lambda rows: ranks_of([getattr(line.first, name).casefold() for line in rows.lines])


COLUMNS: tuple[Column[ConnectionRows, ConnectionLine], ...] = (
    Column(key="client", head="Client", order=by_text("client"), value=lambda line: line.first.client),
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
        cell=state_cell,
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
