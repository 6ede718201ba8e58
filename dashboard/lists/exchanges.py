"""The list of exchanges, over all brokers that a user sees or one."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass
from functools import partial

import msgspec
import numpy as np

from brokers.measures.current_values import column
from brokers.registry.details import ExchangeDetail
from brokers.registry.slots import KnownObject
from brokers.series.metrics import Kind
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell
from dashboard.lists.columns import Column, Floats, Indices, Plain, Tag
from dashboard.lists.listing import BrokerLine, Listing, Row, broker_column
from dashboard.lists.query import LONGEST, Chip, ListQuery, flag, text
from dashboard.lists.selection import Selection, in_order, ranks_of
from dashboard.queries.exchange.delayed import DELAYED_TYPE, ONE_NODE_ONLY, format_delayed, is_single_node
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.cell_keys import exchange_key
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.figures.measure_cells import why_measure
from dashboard.queries.queues.addresses import exchange_url

_RATES = ("publish_rate", "confirm_rate", "return_rate", "drop_rate")
_BUILT_IN = "amq."


@dataclass(frozen=True, slots=True)
class ExchangeLine(BrokerLine):
    """One exchange with its metrics."""

    exchange: KnownObject
    detail: ExchangeDetail
    figures: Mapping[str, float]

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""
        return exchange_key(self.facts.id, self.exchange.slot)

    @property
    def at_ms(self) -> int | None:
        """The moment of its metrics."""
        return self.facts.at_ms

    @property
    def delayed(self) -> int | None:
        """Messages held by a delayed-message exchange. None if unknown, and for other types."""
        return self.detail.messages_delayed if self.facts.fresh else None

    @property
    def delayed_complete(self) -> bool | None:
        """Whether `delayed` covers the whole broker. None if there is no count."""
        return None if self.delayed is None else is_single_node(self.facts.snapshot)

    def api_figure(self, measure: str) -> float:
        """Return a metric of it, NaN for *unknown*."""
        return self.figures[measure] if self.facts.fresh else math.nan

    def why(self, measure: str) -> str:
        """Say why a metric is unknown."""
        return why_measure(Kind.EXCHANGE, measure, self.facts.unknown) or cell_of.why_unknown(self.facts)


Lines = list[ExchangeLine]


@dataclass(frozen=True, slots=True, kw_only=True)
class ExchangesQuery(ListQuery):
    """Which exchanges, in what order."""

    name: str = text("Part of the exchange name, case-insensitive.", "Any name", longest=LONGEST)
    type: str = text("direct, fanout, topic, headers, or a plugin's exchange type.", "All types")
    own: bool = flag(
        "Exclude the built-in `amq.*` exchanges.",
        "Include built-in exchanges",
        Chip(True, "Declared", "Hide the built-in amq.* exchanges"),
    )
    lost: bool = flag(
        "Only exchanges with unroutable messages.",
        "Not only unroutable",
        Chip(True, "Unroutable", "Some messages are not routed to any queue.", "warning", "warning"),
    )
    sort: str = "name"


def _texts(get: Callable[[ExchangeLine], str]) -> Callable[[Lines], Floats]:
    return lambda lines: ranks_of([get(line).casefold() for line in lines])


# Each vhost has six exchanges of RabbitMQ's own, which would fill the first page.
_by_name = _texts(lambda line: f"{line.exchange.name.startswith(_BUILT_IN):d}{line.exchange.name}")
_by_vhost = _texts(lambda line: line.exchange.vhost)


def _rate(measure: str, head: str, says: str, css: str = "") -> Column[Lines, ExchangeLine]:
    draw = cell_of.lost if measure in {"return_rate", "drop_rate"} else partial(cell_of.rate, unit=False)
    return Column(
        key=measure,
        head=head,
        says=says,
        unit="/s",
        css=f"num {css}".strip(),
        falls=True,
        order=lambda lines: np.array([line.api_figure(measure) for line in lines], dtype=np.float64),
        cell=lambda line: draw(line.api_figure(measure), line.why(measure)),
        measure=measure,
    )


def _delayed(line: ExchangeLine) -> Cell:
    if line.delayed is None:
        return cell_of.count(math.nan, cell_of.why_unknown(line.facts)) if line.detail.type == DELAYED_TYPE else Cell()
    complete = bool(line.delayed_complete)
    text = format_delayed(line.delayed, complete=complete)
    return Cell(text=text, exact="" if complete else ONE_NODE_ONLY, zero=complete and not line.delayed)


def _features(line: ExchangeLine) -> Plain:
    tags = []
    if line.detail.durable is False:
        tags.append(Tag("transient", "Deleted when the broker restarts."))
    if line.detail.auto_delete:
        tags.append(Tag("auto-delete", "Deleted when its last binding is removed."))
    if line.detail.internal:
        tags.append(Tag("internal", "Clients can’t publish to this exchange."))
    if "alternate-exchange" in line.detail.arguments:
        tags.append(Tag("alternate", f"Unroutable messages go to {line.detail.arguments['alternate-exchange']}."))
    return Plain(tags=tuple(tags))


COLUMNS: tuple[Column[Lines, ExchangeLine], ...] = (
    Column(
        key="name",
        head="Exchange",
        says="Exchange name. Built-in exchanges are sorted last",
        order=_by_name,
        value=lambda line: line.exchange.name,
    ),
    Column(
        key="vhost",
        head="Vhost",
        order=_by_vhost,
        plain=lambda line: Plain(line.exchange.vhost),
        value=lambda line: line.exchange.vhost,
        css="m0",
    ),
    broker_column(),
    Column(
        key="type",
        head="Type",
        order=_texts(lambda line: line.detail.type or ""),
        plain=lambda line: Plain(line.detail.type or "unknown"),
        value=lambda line: line.detail.type,
        kind=str | None,
    ),
    Column(key="features", head="Features", plain=_features, css="p2"),
    Column(
        key="policy",
        head="Policy",
        plain=lambda line: Plain(line.detail.policy or ""),
        value=lambda line: line.detail.policy,
        kind=str | None,
        css="p3",
    ),
    _rate("publish_rate", "Published", "Messages published to the exchange"),
    _rate("confirm_rate", "Confirmed", "Messages that RabbitMQ confirmed to publishers", "m0"),
    _rate("return_rate", "Returned", "Unroutable messages returned to the publisher", "p2"),
    _rate("drop_rate", "Dropped", "Unroutable messages that were dropped", "m0"),
    Column(
        key="messages_delayed",
        head="Delayed",
        says="Messages held by a delayed-message exchange, read about once a minute",
        css="num",
        falls=True,
        order=lambda lines: np.array([line.delayed for line in lines], dtype=np.float64),
        cell=_delayed,
        value=lambda line: line.delayed,
        kind=int | None,
    ),
    Column(
        key="messages_delayed_complete",
        says="False on a cluster: RabbitMQ counts delayed messages on one node only, so the count is a lower bound.",
        value=lambda line: line.delayed_complete,
        kind=bool | None,
    ),
)


class Exchanges(Listing[ExchangesQuery, Lines, ExchangeLine]):
    """An exchange in a list."""

    name = "exchanges"
    path = "exchanges"
    thing, things = "exchange", "exchanges"
    says = "The exchanges in the vhosts that you have access to."
    api_names = ("ExchangeItem", "ExchangesSort")
    query = ExchangesQuery
    columns = COLUMNS
    operations = ("exchange.delete",)
    declares = "exchange.declare"

    def rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> Lines:
        """Return every exchange of some brokers that the user sees, without the default one."""
        lines = []
        for facts in all_facts:
            if facts.snapshot is None:
                continue
            sees = rights.vhost_test(facts.id)
            figures = {name: column(facts.snapshot, Kind.EXCHANGE, name) for name in _RATES}
            for row, exchange in enumerate(facts.snapshot.table(Kind.EXCHANGE).objects):
                if exchange.name and sees(exchange.vhost):
                    detail = msgspec.json.decode(exchange.detail, type=ExchangeDetail)
                    rates = {name: float(values[row]) for name, values in figures.items()}
                    lines.append(ExchangeLine(facts, exchange, detail, rates))
        return lines

    def select(self, rows: Lines, query: ExchangesQuery) -> Selection:
        search = query.name.casefold()
        kept = [
            index
            for index, line in enumerate(rows)
            if search in line.exchange.name.casefold()
            and query.vhost in {"", line.exchange.vhost}
            and query.type in {"", line.detail.type}
        ]
        quick: Mapping[str, Callable[[ExchangeLine], bool]] = {
            "own": lambda line: not line.exchange.name.startswith(_BUILT_IN),
            "lost": lambda line: line.api_figure("return_rate") > 0 or line.api_figure("drop_rate") > 0,
        }
        counts = {"all": len(kept), **{name: sum(test(rows[index]) for index in kept) for name, test in quick.items()}}
        for name, test in quick.items():
            if getattr(query, name):
                kept = [index for index in kept if test(rows[index])]
        places = np.array(kept, dtype=np.intp)
        order = self.order_by(query.sort_key) or _texts(lambda _: "")
        ties = [_by_vhost(rows)[places], _by_name(rows)[places]]
        return Selection(places[in_order(order(rows)[places], ties, descending=query.descending)], counts)

    def lines(self, rows: Lines, chosen: Indices) -> Sequence[ExchangeLine]:
        return [rows[index] for index in chosen.tolist()]

    def values_of(self, line: ExchangeLine) -> Mapping[str, dict[str, str]]:
        """Return an exchange as operations take it; RabbitMQ's own can't be deleted."""
        own = line.exchange.name.startswith(_BUILT_IN)
        return {} if own else {line.key: {"vhost": line.exchange.vhost, "name": line.exchange.name}}

    def row(self, line: ExchangeLine, *, several: bool) -> Row:
        return Row(
            key=line.key,
            name=line.exchange.name,
            url=exchange_url(line.broker_id, line.exchange.vhost, line.exchange.name),
            vhost=line.exchange.vhost,
            broker=line.broker if several else "",
            stale=not line.facts.fresh,
        )

    def empty_columns(self, rows: Lines) -> Collection[str]:
        """Return what no exchange has, and the rates that a version of RabbitMQ doesn't count."""
        has_value = {
            "features": any(_features(line).tags for line in rows),
            "messages_delayed": any(line.detail.type == DELAYED_TYPE for line in rows),
            "policy": any(line.detail.policy for line in rows),
            **{name: any(not math.isnan(line.figures[name]) for line in rows) for name in _RATES[1:]},
        }
        return [key for key, has in has_value.items() if not has]

    def options(self, rows: Lines) -> Mapping[str, Mapping[str, str]]:
        """Return the exchange types in use."""
        return {"type": {name: name for name in sorted({line.detail.type or "" for line in rows} - {""})}}


EXCHANGES = Exchanges()
