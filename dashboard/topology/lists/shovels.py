"""The list of shovels and federation links, for one broker or all brokers."""

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import urlencode

import numpy as np
from django.urls import reverse

from brokers.core import clock
from brokers.core.arrays import Floats
from brokers.core.text.queue_links import build_exchange_url, build_queue_list_url, build_queue_url
from brokers.rabbitmq.errors import ResponseError
from brokers.rabbitmq.hosting import describe_how_to_enable_plugins
from brokers.rabbitmq.management.client import NO_SUCH_ADDRESS, Management
from brokers.rabbitmq.management.links import Link, LinkKind, LinkState, build_federation_links, build_shovel_links
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Rights
from dashboard.common.lists.columns import Column, Indices, StaticCell
from dashboard.common.lists.listing import BrokerRowData, Listing, Row, build_broker_column
from dashboard.common.lists.query import LONGEST, ListQuery, QuickFilter, declare_boolean_filter, declare_text_filter
from dashboard.common.lists.selection import Selection, compute_ranks, compute_sort_order
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.on_demand import FIRST_PAINT_S, PATIENCE_S, FetchResult, OnDemandReader
from dashboard.connections.queries.handles import hash_connection_name
from dashboard.core.cells import Cell

_KINDS = {LinkKind.SHOVEL: "shovel", LinkKind.FEDERATION: "federation link"}
_STATES = {
    LinkState.RUNNING: (0, "Running", "ok"),
    LinkState.FLOW: (1, "Flow control", "ok"),
    LinkState.UNKNOWN: (2, "Unknown", "unknown"),
    LinkState.STARTING: (3, "Starting", "notice"),
    LinkState.BLOCKED: (4, "Blocked", "warning"),
    LinkState.FAILED: (5, "Failed", "critical"),
}
_NOT_RUNNING = frozenset({LinkState.STARTING, LinkState.FAILED})
_EXPLANATIONS = {
    LinkState.FLOW: "throttled by the destination",
    LinkState.BLOCKED: "paused until the destination’s memory or disk alarm clears",
}
_HIDDEN_REASON = "Viewing the reason requires access to the whole broker."


@dataclass(frozen=True, kw_only=True)
class FetchedLinks(FetchResult):
    """A broker's shovels and federation links. `missing` names the disabled plugins that are needed to list them."""

    links: tuple[Link, ...] = ()
    missing: tuple[str, ...] = ()


def _fetch_shovels_and_federation_links(api: Management, _: Broker) -> FetchedLinks:
    links: list[Link] = []
    missing = []
    try:
        running = api.list_shovels()
        try:
            declared = api.list_declared_shovels()
        except ResponseError:
            declared = []  # Warren's user can't read the definitions, so list only running and failed shovels.
        links += build_shovel_links(running, declared)
    except ResponseError as error:
        if error.status not in NO_SUCH_ADDRESS:
            raise
        missing.append("rabbitmq_shovel_management")
    try:
        links += build_federation_links(api.list_federation_links())
    except ResponseError as error:
        if error.status not in NO_SUCH_ADDRESS:
            raise
        missing.append("rabbitmq_federation_management")
    return FetchedLinks(at_ms=clock.now_ms(), links=tuple(links), missing=tuple(missing))


LINKS = OnDemandReader(FetchedLinks, _fetch_shovels_and_federation_links)


@dataclass(frozen=True, slots=True)
class LinkRowData(BrokerRowData):
    """A shovel or federation link, as shown in one row of the shovel list."""

    at_ms: int | None
    link: Link
    # The URL of the edit form for the shovel or the link's upstream, if the user has permission.
    edit_url: str = ""

    @property
    def key(self) -> str:
        link = self.link
        return f"l.{self.facts.id}.{hash_connection_name(f'{link.kind} {link.vhost} {link.id} {link.node}')[:20]}"

    def get_api_metric(self, measure: str) -> float:
        value = getattr(self.link, measure)
        return math.nan if value is None else float(value)

    def explain_why_metric_is_unknown(self, measure: str) -> str:
        if self.link.kind is LinkKind.FEDERATION:
            return "RabbitMQ doesn’t count messages for federation links."
        return "The shovel is stopped or has no message limit." if measure == "remaining" else "Not reported."


@dataclass
class ShovelListData:
    """The visible shovels and federation links (`lines`), and each broker's response (`readings`)."""

    lines: list[LinkRowData]
    readings: list[tuple[VisibleBrokerState, FetchedLinks | None]]

    def __len__(self) -> int:
        return len(self.lines)


@dataclass(frozen=True, slots=True, kw_only=True)
class ShovelsQuery(ListQuery):
    """The filters and sort order of the shovel list. By default, failed shovels and links come first."""

    name: str = declare_text_filter(
        "Part of the name, source or destination, case-insensitive.", "Any name", longest=LONGEST
    )
    failed: bool = declare_boolean_filter(
        "Only shovels and links that are not running.",
        "Any state",
        QuickFilter(True, "Not running", "Starting or failed", "critical"),
    )
    sort: str = "-state"


def _build_sort_function(get: Callable[[LinkRowData], Any]) -> Callable[[ShovelListData], Floats]:
    return lambda rows: compute_ranks([get(line) for line in rows.lines])


def _render_state_cell(line: LinkRowData) -> Cell:
    _, word, icon = _STATES[line.link.state]
    return Cell(text=word, state=icon)


def _build_source_or_target_renderer(side: str) -> Callable[[LinkRowData], StaticCell]:
    def render_cell(line: LinkRowData) -> StaticCell:
        uri = getattr(line.link, f"{side}_uri")
        return StaticCell(getattr(line.link, side) or "unknown", sub=uri or "this broker")

    return render_cell


def _build_count_column(key: str, head: str, says: str) -> Column[ShovelListData, LinkRowData]:
    return Column(
        key=key,
        head=head,
        says=says,
        css="num m0",
        cell=lambda line: cell_builders.build_count_cell(
            line.get_api_metric(key), line.explain_why_metric_is_unknown(key)
        ),
        value=lambda line: getattr(line.link, key),
        kind=int | None,
    )


COLUMNS: tuple[Column[ShovelListData, LinkRowData], ...] = (
    Column(
        key="name",
        head="Name",
        order=_build_sort_function(lambda line: line.link.name.casefold()),
        value=lambda line: line.link.name,
    ),
    Column(
        key="state",
        head="State",
        order=_build_sort_function(lambda line: _STATES[line.link.state][0]),
        falls=True,
        cell=_render_state_cell,
        value=lambda line: line.link.state,
        kind=LinkState,
        css="m0",
        under=True,
    ),
    Column(key="kind", says="Shovel or federation link.", value=lambda line: line.link.kind, kind=LinkKind),
    Column(
        key="vhost",
        head="Vhost",
        plain=lambda line: StaticCell(line.link.vhost),
        value=lambda line: line.link.vhost,
        css="p2",
    ),
    build_broker_column(),
    Column(
        key="source",
        head="Source",
        plain=_build_source_or_target_renderer("source"),
        value=lambda line: line.link.source,
    ),
    Column(
        key="target",
        head="Destination",
        plain=_build_source_or_target_renderer("target"),
        value=lambda line: line.link.target,
    ),
    _build_count_column("moved", "Moved", "Messages moved since the shovel started"),
    _build_count_column("remaining", "Remaining", "Messages left to move before the shovel stops"),
    Column(
        key="reason",
        says="Why the shovel or link is not running. Empty while running.",
        value=lambda line: line.link.reason,
    ),
)


class Shovels(Listing[ShovelsQuery, ShovelListData, LinkRowData]):
    """A shovel or a federation link in a list."""

    name = "shovels"
    path = "shovels"
    thing, things = "shovel or federation link", "shovels and federation links"
    says = "The shovels and federation links in the vhosts that you have access to. Read from the broker on request."
    api_names = ("ShovelItem", "ShovelsSort")
    query = ShovelsQuery
    columns = COLUMNS
    operations = ("shovel.restart", "shovel.delete", "federation_link.restart")
    declares = "shovel.declare"
    mixed = True
    two_lines = True

    def load_rows(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> ShovelListData:
        return _fetch_link_rows(rights, all_facts, PATIENCE_S)

    def load_rows_for_first_render(self, rights: Rights, all_facts: Sequence[VisibleBrokerState]) -> ShovelListData:
        return _fetch_link_rows(rights, all_facts, FIRST_PAINT_S)

    def filter_and_sort_rows(self, rows: ShovelListData, query: ShovelsQuery) -> Selection:
        search = query.name.casefold()
        kept = [
            index
            for index, line in enumerate(rows.lines)
            if search in f"{line.link.name}\n{line.link.source}\n{line.link.target}".casefold()
            and query.vhost in {"", line.link.vhost}
        ]
        down = [index for index in kept if rows.lines[index].link.state in _NOT_RUNNING]
        places = np.array(down if query.failed else kept, dtype=np.intp)
        order = self.get_sort_function(query.sort_key) or _build_sort_function(lambda _: 0)
        ties = [_build_sort_function(lambda line: line.link.name.casefold())(rows)[places]]
        ordered = places[compute_sort_order(order(rows)[places], ties, descending=query.is_descending)]
        return Selection(ordered, {"all": len(kept), "failed": len(down)})

    def get_row_data(self, rows: ShovelListData, chosen: Indices) -> Sequence[LinkRowData]:
        return [rows.lines[index] for index in chosen.tolist()]

    def get_operation_targets(self, line: LinkRowData) -> Mapping[str, dict[str, str]]:
        node = {"node": line.link.node} if line.link.kind is LinkKind.FEDERATION else {}
        return {line.key: {"vhost": line.link.vhost, "name": line.link.id, **node}}

    def supports_operation(self, line: LinkRowData, operation: Operation) -> bool:
        """Return whether an operation applies to this row. Shovels and federation links have different operations."""
        return operation.kind == line.link.kind

    def invalidate_cache(self, broker_id: int) -> None:
        LINKS.invalidate(broker_id)

    def build_row(self, line: LinkRowData, *, several: bool) -> Row:
        reason = line.link.reason or _EXPLANATIONS.get(line.link.state, "")
        return Row(
            key=line.key,
            name=line.link.name,
            url=line.edit_url or _get_queue_or_exchange_url(line),
            vhost=line.link.vhost,
            broker=line.broker if several else "",
            edge="critical" if line.link.state is LinkState.FAILED else "",
            note=": ".join(filter(None, (_KINDS[line.link.kind], reason))),
        )

    def is_loading(self, rows: ShovelListData) -> bool:
        return all(reading is None and facts.has_fresh_data for facts, reading in rows.readings)

    def explain_why_list_is_incomplete(self, rows: ShovelListData) -> str:
        details = []
        for facts, reading in rows.readings:
            if reading is None:
                details.append(f"{facts.name} has not responded yet.")
            elif reading.problem:
                why = reading.problem if facts.sees_all_vhosts else "The request failed."
                details.append(f"{facts.name}: {why}")
            elif len(reading.missing) > 1:
                remedy = describe_how_to_enable_plugins(facts.hosting_provider, *reading.missing)
                details.append(
                    f"The shovel and federation management plugins are not enabled on {facts.name}. {remedy}"
                )
        return " ".join(details)


def list_shovels_and_federation_links(rights: Rights, facts: VisibleBrokerState, vhost: str) -> list[Link]:
    """Return a vhost's shovels and federation links, without waiting for a slow broker."""
    lines = _fetch_link_rows(rights, [facts], FIRST_PAINT_S).lines
    return [line.link for line in lines if line.link.vhost == vhost]


def _get_queue_or_exchange_url(line: LinkRowData) -> str:
    """Return the URL of the local queue or exchange that a link uses, or of the queue list if there is none."""
    kind, name = line.link.local_queue_or_exchange or ("", "")
    if not name:
        return build_queue_list_url(line.broker_id, vhost=line.link.vhost)
    return (build_queue_url if kind == "queue" else build_exchange_url)(line.broker_id, line.link.vhost, name)


def _get_edit_url(rights: Rights, broker_id: int, link: Link) -> str:
    is_shovel = link.kind is LinkKind.SHOVEL
    operation = OPERATIONS["shovel.declare" if is_shovel else "federation_upstream.set"]
    if not link.vhost or not can_run_operation(rights, operation, broker_id, link.vhost):
        return ""
    query = urlencode({"vhost": link.vhost, "name": link.id if is_shovel else link.name})
    return f"{reverse('pages:operation', args=[broker_id, operation.name])}?{query}"


def _redact_hosts(link: Link) -> Link:
    """Hide a link's URIs and failure reason, which require access to the whole broker."""
    source, target = ("another broker" if uri else "" for uri in (link.source_uri, link.target_uri))
    reason = _HIDDEN_REASON if link.reason else ""
    return replace(link, reason=reason, source_uri=source, target_uri=target)


def _fetch_link_rows(rights: Rights, all_facts: Sequence[VisibleBrokerState], patience_s: float) -> ShovelListData:
    brokers = Broker.objects.filter(pk__in=[facts.id for facts in all_facts], paused=False)
    readings = LINKS.fetch_latest_results(list(brokers), patience_s)
    lines = []
    for facts in all_facts:
        reading, sees = readings.get(facts.id), rights.build_vhost_predicate_for_role(facts.id)
        if reading is None:
            continue
        for link in reading.links:
            if sees(link.vhost):
                visible = link if facts.sees_all_vhosts else _redact_hosts(link)
                lines.append(LinkRowData(facts, reading.at_ms, visible, _get_edit_url(rights, facts.id, link)))
    return ShovelListData(lines, [(facts, readings.get(facts.id)) for facts in all_facts])


SHOVELS = Shovels()
