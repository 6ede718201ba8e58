"""The exchange list, for one broker or all brokers that the user can access."""

import math
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

import msgspec
import numpy as np

from brokers.core.arrays import Floats
from brokers.core.text.queue_links import build_exchange_url
from brokers.findings.current import get_current_findings
from brokers.metrics.current_values import get_metric_column
from brokers.metrics.series.metrics import Kind
from brokers.registry.details import ExchangeDetail
from brokers.registry.slots import KnownObject
from dashboard.accounts.rights import Rights
from dashboard.common.lists.columns import Column, Indices, StaticCell, Tag
from dashboard.common.lists.listing import BrokerRowData, Listing, Row, build_broker_column
from dashboard.common.lists.query import LONGEST, ListQuery, QuickFilter, declare_boolean_filter, declare_text_filter
from dashboard.common.lists.selection import Selection, compute_ranks, compute_sort_order
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.cell_keys import build_exchange_key
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.metrics.metric_cells import explain_why_metric_is_unknown
from dashboard.core.cells import Cell
from dashboard.topology.queries.exchange.delayed import (
    DELAYED_TYPE,
    ONE_NODE_ONLY,
    format_delayed_message_count,
    is_single_node,
)

_RATES = ("publish_rate", "confirm_rate", "return_rate", "drop_rate")
_BUILT_IN = "amq."


@dataclass(frozen=True, slots=True)
class ExchangeRowData(BrokerRowData):
    """One exchange with its metrics."""

    exchange: KnownObject
    detail: ExchangeDetail
    figures: Mapping[str, float]
    has_unroutable_problem: bool

    @property
    def key(self) -> str:
        return build_exchange_key(self.facts.id, self.exchange.slot)

    @property
    def at_ms(self) -> int | None:
        return self.facts.at_ms

    @property
    def delayed_message_count(self) -> int | None:
        """The number of messages held by a delayed-message exchange, or None if unknown or not applicable."""
        return self.detail.messages_delayed if self.facts.has_fresh_data else None

    @property
    def is_delayed_count_cluster_wide(self) -> bool | None:
        """Whether the count of delayed messages covers the whole broker, or None if the count is unknown."""
        return None if self.delayed_message_count is None else is_single_node(self.facts.snapshot)

    def get_api_metric(self, measure: str) -> float:
        """Return a metric, or NaN if it is unknown or stale."""
        return self.figures[measure] if self.facts.has_fresh_data else math.nan

    def explain_why_metric_is_unknown(self, measure: str) -> str:
        reason = explain_why_metric_is_unknown(Kind.EXCHANGE, measure, self.facts.unknown)
        return reason or cell_builders.explain_missing_data(self.facts)


Lines = list[ExchangeRowData]


@dataclass(frozen=True, slots=True, kw_only=True)
class ExchangesQuery(ListQuery):
    """The filters and sort order of the exchange list."""

    name: str = declare_text_filter("Part of the exchange name, case-insensitive.", "Any name", longest=LONGEST)
    type: str = declare_text_filter("direct, fanout, topic, headers, or a plugin's exchange type.", "All types")
    own: bool = declare_boolean_filter(
        "Exclude the built-in `amq.*` exchanges.",
        "Include built-in exchanges",
        QuickFilter(True, "Declared", "Hide the built-in amq.* exchanges"),
    )
    lost: bool = declare_boolean_filter(
        "Only exchanges with unroutable messages.",
        "Not only unroutable",
        QuickFilter(True, "Unroutable", "Some messages are not routed to any queue.", "warning", "warning"),
    )
    sort: str = "name"


def _build_text_sort_function(get: Callable[[ExchangeRowData], str]) -> Callable[[Lines], Floats]:
    return lambda lines: compute_ranks([get(line).casefold() for line in lines])


# Sort built-in exchanges last. Each vhost has six, which would fill the first page.
_by_name = _build_text_sort_function(lambda line: f"{line.exchange.name.startswith(_BUILT_IN):d}{line.exchange.name}")
_by_vhost = _build_text_sort_function(lambda line: line.exchange.vhost)


def _build_rate_column(measure: str, head: str, says: str, css: str = "") -> Column[Lines, ExchangeRowData]:
    def draw(line: ExchangeRowData) -> Cell:
        value = line.get_api_metric(measure)
        why = line.explain_why_metric_is_unknown(measure)
        if measure in {"return_rate", "drop_rate"}:
            return cell_builders.build_unroutable_rate_cell(value, why, is_problem=line.has_unroutable_problem)
        return cell_builders.build_rate_cell(value, why, unit=False)

    return Column(
        key=measure,
        head=head,
        says=says,
        unit="/s",
        css=f"num {css}".strip(),
        falls=True,
        order=lambda lines: np.array([line.get_api_metric(measure) for line in lines], dtype=np.float64),
        cell=draw,
        measure=measure,
    )


def _render_delayed_message_count_cell(line: ExchangeRowData) -> Cell:
    if line.delayed_message_count is None:
        if line.detail.type == DELAYED_TYPE:
            return cell_builders.build_count_cell(math.nan, cell_builders.explain_missing_data(line.facts))
        return Cell()
    complete = bool(line.is_delayed_count_cluster_wide)
    text = format_delayed_message_count(line.delayed_message_count, complete=complete)
    return Cell(text=text, exact="" if complete else ONE_NODE_ONLY, zero=complete and not line.delayed_message_count)


def _render_features_cell(line: ExchangeRowData) -> StaticCell:
    tags = []
    if line.detail.durable is False:
        tags.append(Tag("transient", "Deleted when the broker restarts."))
    if line.detail.auto_delete:
        tags.append(Tag("auto-delete", "Deleted when its last binding is removed."))
    if line.detail.internal:
        tags.append(Tag("internal", "Clients can’t publish to this exchange."))
    if "alternate-exchange" in line.detail.arguments:
        tags.append(Tag("alternate", f"Unroutable messages go to {line.detail.arguments['alternate-exchange']}."))
    return StaticCell(tags=tuple(tags))


COLUMNS: tuple[Column[Lines, ExchangeRowData], ...] = (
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
        plain=lambda line: StaticCell(line.exchange.vhost),
        value=lambda line: line.exchange.vhost,
        css="m0",
    ),
    build_broker_column(),
    Column(
        key="type",
        head="Type",
        order=_build_text_sort_function(lambda line: line.detail.type or ""),
        plain=lambda line: StaticCell(
            "super stream" if line.detail.arguments.get("x-super-stream") else line.detail.type or "unknown"
        ),
        value=lambda line: line.detail.type,
        kind=str | None,
    ),
    Column(key="features", head="Features", plain=_render_features_cell, css="p2"),
    Column(
        key="policy",
        head="Policy",
        plain=lambda line: StaticCell(line.detail.policy or ""),
        value=lambda line: line.detail.policy,
        kind=str | None,
        css="p3",
    ),
    _build_rate_column("publish_rate", "Published", "Messages published to the exchange"),
    _build_rate_column("confirm_rate", "Confirmed", "Messages that RabbitMQ confirmed to publishers", "m0"),
    _build_rate_column("return_rate", "Returned", "Unroutable messages returned to the publisher", "p2"),
    _build_rate_column("drop_rate", "Dropped", "Unroutable messages that were dropped", "m0"),
    Column(
        key="messages_delayed",
        head="Delayed",
        says="Messages held by a delayed-message exchange, read about once a minute",
        css="num",
        falls=True,
        order=lambda lines: np.array([line.delayed_message_count for line in lines], dtype=np.float64),
        cell=_render_delayed_message_count_cell,
        value=lambda line: line.delayed_message_count,
        kind=int | None,
    ),
    Column(
        key="messages_delayed_complete",
        says="False on a cluster: RabbitMQ counts delayed messages on one node only, so the count is a lower bound.",
        value=lambda line: line.is_delayed_count_cluster_wide,
        kind=bool | None,
    ),
)


class Exchanges(Listing[ExchangesQuery, Lines, ExchangeRowData]):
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

    def load_rows(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> Lines:
        """Return the exchanges that the user can see, excluding the default exchange."""
        lines = []
        for facts in all_facts:
            if facts.snapshot is None:
                continue
            unroutable = get_current_findings(facts.id).unroutable_exchanges
            sees = rights.build_vhost_predicate_for_role(facts.id)
            figures = {name: get_metric_column(facts.snapshot, Kind.EXCHANGE, name) for name in _RATES}
            for row, exchange in enumerate(facts.snapshot.table(Kind.EXCHANGE).objects):
                if exchange.name and sees(exchange.vhost):
                    detail = msgspec.json.decode(exchange.detail, type=ExchangeDetail)
                    rates = {name: float(values[row]) for name, values in figures.items()}
                    is_problem = exchange.name in unroutable.get(exchange.vhost, ())
                    lines.append(ExchangeRowData(facts, exchange, detail, rates, is_problem))
        return lines

    def filter_and_sort_rows(self, rows: Lines, query: ExchangesQuery) -> Selection:
        search = query.name.casefold()
        kept = [
            index
            for index, line in enumerate(rows)
            if search in line.exchange.name.casefold()
            and query.vhost in {"", line.exchange.vhost}
            and query.type in {"", line.detail.type}
        ]
        quick: Mapping[str, Callable[[ExchangeRowData], bool]] = {
            "own": lambda line: not line.exchange.name.startswith(_BUILT_IN),
            "lost": lambda line: line.get_api_metric("return_rate") > 0 or line.get_api_metric("drop_rate") > 0,
        }
        counts = {"all": len(kept), **{name: sum(test(rows[index]) for index in kept) for name, test in quick.items()}}
        for name, test in quick.items():
            if getattr(query, name):
                kept = [index for index in kept if test(rows[index])]
        places = np.array(kept, dtype=np.intp)
        order = self.get_sort_function(query.sort_key) or _build_text_sort_function(lambda _: "")
        ties = [_by_vhost(rows)[places], _by_name(rows)[places]]
        return Selection(places[compute_sort_order(order(rows)[places], ties, descending=query.is_descending)], counts)

    def get_row_data(self, rows: Lines, chosen: Indices) -> Sequence[ExchangeRowData]:
        return [rows[index] for index in chosen.tolist()]

    def get_operation_targets(self, line: ExchangeRowData) -> Mapping[str, dict[str, str]]:
        """Return this row's exchange as the target of an operation, or nothing for a built-in exchange."""
        own = line.exchange.name.startswith(_BUILT_IN)
        return {} if own else {line.key: {"vhost": line.exchange.vhost, "name": line.exchange.name}}

    def build_row(self, line: ExchangeRowData, *, several: bool) -> Row:
        return Row(
            key=line.key,
            name=line.exchange.name,
            url=build_exchange_url(line.broker_id, line.exchange.vhost, line.exchange.name),
            vhost=line.exchange.vhost,
            broker=line.broker if several else "",
            stale=not line.facts.has_fresh_data,
        )

    def list_empty_columns(self, rows: Lines) -> Collection[str]:
        has_value = {
            "features": any(_render_features_cell(line).tags for line in rows),
            "messages_delayed": any(line.detail.type == DELAYED_TYPE for line in rows),
            "policy": any(line.detail.policy for line in rows),
            **{name: any(not math.isnan(line.figures[name]) for line in rows) for name in _RATES[1:]},
        }
        return [key for key, has in has_value.items() if not has]

    def get_filter_options(self, rows: Lines) -> Mapping[str, Mapping[str, str]]:
        """Return the exchange types in use."""
        return {"type": {name: name for name in sorted({line.detail.type or "" for line in rows} - {""})}}


EXCHANGES = Exchanges()
