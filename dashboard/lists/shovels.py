"""The list of shovels and federation links, over all brokers that a user sees or one."""

from __future__ import annotations

import math
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any
from urllib.parse import urlencode

import numpy as np
from django.urls import reverse

from brokers import leases
from brokers.rabbitmq.errors import AnswerError
from brokers.rabbitmq.links import Link, LinkKind, LinkState, federation_links, shovels
from brokers.rabbitmq.management import NO_SUCH_ADDRESS, Management
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell
from dashboard.lists.columns import Column, Floats, Indices, Plain
from dashboard.lists.listing import BrokerLine, Listing, Row, broker_column
from dashboard.lists.query import LONGEST, Chip, ListQuery, flag, text
from dashboard.lists.selection import Selection, in_order, ranks_of
from dashboard.queries.connections.handles import handle_of
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.queues.addresses import exchange_url, queue_url, queues_url
from dashboard.queries.while_watched import FIRST_PAINT_S, PATIENCE_S, Reading, WhileWatched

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
class LinkReading(Reading):
    """The shovels and links of a broker, and the plugins that it would need to tell more."""

    links: tuple[Link, ...] = ()
    missing: tuple[str, ...] = ()


def _read(api: Management, _: Broker) -> LinkReading:
    links: list[Link] = []
    missing = []
    try:
        running = api.shovels()
        try:
            declared = api.declared_shovels()
        except AnswerError:
            declared = []  # Warren's user may not see them: only those that run or failed are told
        links += shovels(running, declared)
    except AnswerError as error:
        if error.status not in NO_SUCH_ADDRESS:
            raise
        missing.append("rabbitmq_shovel_management")
    try:
        links += federation_links(api.federation_links())
    except AnswerError as error:
        if error.status not in NO_SUCH_ADDRESS:
            raise
        missing.append("rabbitmq_federation_management")
    return LinkReading(at_ms=leases.now_ms(), links=tuple(links), missing=tuple(missing))


LINKS = WhileWatched(LinkReading, _read)


@dataclass(frozen=True, slots=True)
class LinkLine(BrokerLine):
    """One shovel or link."""

    at_ms: int | None
    link: Link
    # The form that edits the shovel or the link's upstream, if the user may.
    edit_url: str = ""

    @property
    def key(self) -> str:
        """What the keys of its cells begin with."""
        link = self.link
        return f"l.{self.facts.id}.{handle_of(f'{link.kind} {link.vhost} {link.id} {link.node}')[:20]}"

    def api_figure(self, measure: str) -> float:
        """Return a metric of it, NaN for *unknown*."""
        value = getattr(self.link, measure)
        return math.nan if value is None else float(value)

    def why(self, measure: str) -> str:
        """Say why a metric is unknown."""
        if self.link.kind is LinkKind.FEDERATION:
            return "RabbitMQ doesn’t count messages for federation links."
        return "The shovel is stopped or has no message limit." if measure == "remaining" else "Not reported."


@dataclass
class LinkRows:
    """Those of some brokers that a user sees, and what their brokers answered."""

    lines: list[LinkLine]
    readings: list[tuple[BrokerFacts, LinkReading | None]]

    def __len__(self) -> int:
        return len(self.lines)


@dataclass(frozen=True, slots=True, kw_only=True)
class ShovelsQuery(ListQuery):
    """Which shovels and links, in what order; by itself those that failed first."""

    name: str = text("Part of the name, source or destination, case-insensitive.", "Any name", longest=LONGEST)
    failed: bool = flag(
        "Only shovels and links that are not running.",
        "Any state",
        Chip(True, "Not running", "Starting or failed", "critical"),
    )
    sort: str = "-state"


def _order(get: Callable[[LinkLine], Any]) -> Callable[[LinkRows], Floats]:
    return lambda rows: ranks_of([get(line) for line in rows.lines])


def _state(line: LinkLine) -> Cell:
    _, word, icon = _STATES[line.link.state]
    return Cell(text=word, state=icon)


def _end(side: str) -> Callable[[LinkLine], Plain]:
    """Draw one end."""

    def draw(line: LinkLine) -> Plain:
        uri = getattr(line.link, f"{side}_uri")
        return Plain(getattr(line.link, side) or "unknown", sub=uri or "this broker")

    return draw


def _messages(key: str, head: str, says: str) -> Column[LinkRows, LinkLine]:
    return Column(
        key=key,
        head=head,
        says=says,
        css="num m0",
        cell=lambda line: cell_of.count(line.api_figure(key), line.why(key)),
        value=lambda line: getattr(line.link, key),
        kind=int | None,
    )


COLUMNS: tuple[Column[LinkRows, LinkLine], ...] = (
    Column(
        key="name", head="Name", order=_order(lambda line: line.link.name.casefold()), value=lambda line: line.link.name
    ),
    Column(
        key="state",
        head="State",
        order=_order(lambda line: _STATES[line.link.state][0]),
        falls=True,
        cell=_state,
        value=lambda line: line.link.state,
        kind=LinkState,
        css="m0",
        under=True,
    ),
    Column(key="kind", says="Shovel or federation link.", value=lambda line: line.link.kind, kind=LinkKind),
    Column(
        key="vhost",
        head="Vhost",
        plain=lambda line: Plain(line.link.vhost),
        value=lambda line: line.link.vhost,
        css="p2",
    ),
    broker_column(),
    Column(key="source", head="Source", plain=_end("source"), value=lambda line: line.link.source),
    Column(key="target", head="Destination", plain=_end("target"), value=lambda line: line.link.target),
    _messages("moved", "Moved", "Messages moved since the shovel started"),
    _messages("remaining", "Remaining", "Messages left to move before the shovel stops"),
    Column(
        key="reason",
        says="Why the shovel or link is not running. Empty while running.",
        value=lambda line: line.link.reason,
    ),
)


class Shovels(Listing[ShovelsQuery, LinkRows, LinkLine]):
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

    def rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> LinkRows:
        """Ask the brokers."""
        return _rows(rights, all_facts, PATIENCE_S)

    def first_rows(self, rights: Rights, all_facts: Sequence[BrokerFacts]) -> LinkRows:
        """Return what is known, or told at once."""
        return _rows(rights, all_facts, FIRST_PAINT_S)

    def select(self, rows: LinkRows, query: ShovelsQuery) -> Selection:
        search = query.name.casefold()
        kept = [
            index
            for index, line in enumerate(rows.lines)
            if search in f"{line.link.name}\n{line.link.source}\n{line.link.target}".casefold()
            and query.vhost in {"", line.link.vhost}
        ]
        down = [index for index in kept if rows.lines[index].link.state in _NOT_RUNNING]
        places = np.array(down if query.failed else kept, dtype=np.intp)
        order = self.order_by(query.sort_key) or _order(lambda _: 0)
        ties = [_order(lambda line: line.link.name.casefold())(rows)[places]]
        ordered = places[in_order(order(rows)[places], ties, descending=query.descending)]
        return Selection(ordered, {"all": len(kept), "failed": len(down)})

    def lines(self, rows: LinkRows, chosen: Indices) -> Sequence[LinkLine]:
        return [rows.lines[index] for index in chosen.tolist()]

    def values_of(self, line: LinkLine) -> Mapping[str, dict[str, str]]:
        node = {"node": line.link.node} if line.link.kind is LinkKind.FEDERATION else {}
        return {line.key: {"vhost": line.link.vhost, "name": line.link.id, **node}}

    def takes(self, line: LinkLine, operation: Operation) -> bool:
        """Return whether it is an operation on shovels, or on links."""
        return operation.kind == line.link.kind

    def changed(self, broker_id: int) -> None:
        """Ask anew when someone looks next."""
        LINKS.forget(broker_id)

    def row(self, line: LinkLine, *, several: bool) -> Row:
        reason = line.link.reason or _EXPLANATIONS.get(line.link.state, "")
        return Row(
            key=line.key,
            name=line.link.name,
            url=line.edit_url or _url(line),
            vhost=line.link.vhost,
            broker=line.broker if several else "",
            edge="critical" if line.link.state is LinkState.FAILED else "",
            note=": ".join(filter(None, (_KINDS[line.link.kind], reason))),
        )

    def is_loading(self, rows: LinkRows) -> bool:
        return all(reading is None and facts.fresh for facts, reading in rows.readings)

    def why_unknown(self, rows: LinkRows) -> str:
        """Say why brokers told nothing."""
        sentences = []
        for facts, reading in rows.readings:
            if reading is None:
                sentences.append(f"{facts.name} has not responded yet.")
            elif reading.problem:
                why = reading.problem if facts.sees_all_vhosts else "The request failed."
                sentences.append(f"{facts.name}: {why}")
            elif len(reading.missing) > 1:
                plugins = " ".join(reading.missing)
                sentences.append(
                    f"The shovel and federation management plugins are not enabled on {facts.name}. Run: "
                    f"rabbitmq-plugins enable {plugins}"
                )
        return " ".join(sentences)


def links_of(rights: Rights, facts: BrokerFacts, vhost: str) -> list[Link]:
    """Return the shovels and links of a vhost that are known or told at once."""
    lines = _rows(rights, [facts], FIRST_PAINT_S).lines
    return [line.link for line in lines if line.link.vhost == vhost]


def _url(line: LinkLine) -> str:
    """Return the page of the queue or exchange where it begins or ends."""
    kind, name = line.link.here or ("", "")
    if not name:
        return queues_url(line.broker_id, vhost=line.link.vhost)
    return (queue_url if kind == "queue" else exchange_url)(line.broker_id, line.link.vhost, name)


def _edit_url(rights: Rights, broker_id: int, link: Link) -> str:
    is_shovel = link.kind is LinkKind.SHOVEL
    operation = OPERATIONS["shovel.declare" if is_shovel else "federation_upstream.set"]
    if not link.vhost or not may(rights, operation, broker_id, link.vhost):
        return ""
    query = urlencode({"vhost": link.vhost, "name": link.id if is_shovel else link.name})
    return f"{reverse('pages:operation', args=[broker_id, operation.name])}?{query}"


def _without_hosts(link: Link) -> Link:
    """Return a link as users see it who don't see the whole broker."""
    source, target = ("another broker" if uri else "" for uri in (link.source_uri, link.target_uri))
    reason = _HIDDEN_REASON if link.reason else ""
    return replace(link, reason=reason, source_uri=source, target_uri=target)


def _rows(rights: Rights, all_facts: Sequence[BrokerFacts], patience_s: float) -> LinkRows:
    brokers = Broker.objects.filter(pk__in=[facts.id for facts in all_facts], paused=False)
    readings = LINKS.newest(list(brokers), patience_s)
    lines = []
    for facts in all_facts:
        reading, sees = readings.get(facts.id), rights.vhost_test(facts.id)
        for link in reading.links if reading is not None else ():
            if sees(link.vhost):
                visible = link if facts.sees_all_vhosts else _without_hosts(link)
                lines.append(
                    LinkLine(facts, reading.at_ms if reading else None, visible, _edit_url(rights, facts.id, link))
                )
    return LinkRows(lines, [(facts, readings.get(facts.id)) for facts in all_facts])


SHOVELS = Shovels()
