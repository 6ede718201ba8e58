"""The live part of Cluster › Nodes: nodes, vhosts, traffic and polling. It is also the live topic `broker`."""

from __future__ import annotations

import datetime as dt
import math
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from brokers.health.analysis import VhostFigures
from brokers.health.judge import rank
from brokers.health.problem import Severity
from brokers.series.metrics import Kind
from dashboard import formats
from dashboard.accounts.rights import Rights
from dashboard.cells import Cell, Cells, View, shape_of
from dashboard.queries.broker.exchanges import Exchanges, exchanges
from dashboard.queries.broker.nodes import HealthLine, health, node_cells
from dashboard.queries.broker.own_unacked import unacked_while_reading
from dashboard.queries.broker.publishing import Publishing, publishing
from dashboard.queries.charts.alert_marks import ChartedObject, fired_marks
from dashboard.queries.charts.marks import Mark, marks
from dashboard.queries.collector.broker_polling import PollingSummary, poll_state, polled
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.cell_keys import vhost_key
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.figures.measure_cells import why_measure
from dashboard.queries.figures.read_time import read_ms, with_read_time
from dashboard.queries.overview.broker_rows import state_cell
from dashboard.queries.overview.timeline import Day, recent_events
from dashboard.queries.overview.totals import churn, grows
from dashboard.queries.problems.open_problems import ScopeProblems, scope_problems
from dashboard.queries.problems.rows import OpenProblem, count_by_severity, problem_cells
from dashboard.queries.queues.addresses import queues_url
from dashboard.queries.wording import number_of, redelivered

# The topic has the details of this many problems.
_PROBLEMS = 12
VHOSTS_SHOWN = 60


@dataclass(frozen=True, slots=True)
class VhostRow:
    """One vhost in the broker's table."""

    key: str
    name: str
    severity: str
    url: str


@dataclass(frozen=True, slots=True)
class NodeRow:
    """One node in the broker's table."""

    key: str
    name: str
    version: str


@dataclass(frozen=True, slots=True)
class BrokerPage:
    """All that the page shows; times in the viewer's zone."""

    facts: BrokerFacts
    stale: bool
    nodes: tuple[NodeRow, ...]
    vhosts: tuple[VhostRow, ...]
    more_vhosts: int
    health: tuple[HealthLine, ...]
    days: tuple[Day, ...]
    polled: PollingSummary | None
    publishing: Publishing
    exchanges: Exchanges
    cells: Cells
    # The notes in time on its charts.
    marks: tuple[Mark, ...] = ()

    @property
    def key(self) -> str:
        """What the keys of the broker's cells begin with."""
        return f"b.{self.facts.id}"

    @property
    def params(self) -> dict[str, int]:
        """The parameters of the page's live subscription."""
        return {"broker": self.facts.id}

    @property
    def poll_key(self) -> str:
        """What the keys of the cells about polling begin with."""
        return f"b.{self.facts.id}.poll"

    def view(self) -> View:
        """Return what a live subscription gets."""
        how = self.polled
        shape = shape_of(
            self.facts.name,
            self.facts.sees_all_vhosts,
            self.facts.condition,
            bool(self.facts.at_ms),
            self.stale,
            self.nodes,
            # Their order is the view's.
            sorted(self.vhosts, key=lambda row: row.key),
            self.more_vhosts,
            self.health,
            self.days,
            self.publishing,
            sorted(self.exchanges.rows, key=lambda row: row.key),
            (self.exchanges.more, self.exchanges.why),
            (how.plan, how.missing, how.definitions_error) if how else None,
            self.marks,
        )
        order = [*(row.key for row in self.vhosts), *(row.key for row in self.exchanges.rows)]
        return View(cells=self.cells, order=order, at_ms=self.facts.at_ms or 0, shape=shape)


def broker_page(
    rights: Rights, broker_id: int, zone: dt.tzinfo, now_ms: int, exchanges_by: str = ""
) -> BrokerPage | None:
    """Return the broker as the person sees it, None where they do not see it or it is not there.

    `exchanges_by` orders its exchanges (dashboard.queries.broker.exchanges).
    """
    problems = scope_problems(rights, broker_id, None, now_ms, live=True)
    if not problems.facts:
        return None
    [facts] = problems.facts
    poll = poll_state(facts)
    how = polled(poll, now_ms, facts.snapshot) if poll is not None else None
    by_vhost: dict[str, list[OpenProblem]] = {}
    for problem in problems.active:
        for name in problem.alert.vhosts if problem.alert else [problem.vhost or ""]:
            by_vhost.setdefault(name, []).append(problem)
    vhosts = by_trouble(facts.vhosts, by_vhost)
    shown = vhosts[:VHOSTS_SHOWN]
    published, publishing_cells = publishing(facts, poll, zone)
    routed, exchange_cells = exchanges(facts, exchanges_by)
    cells = _head(facts, problems) | _figures(facts) | node_cells(facts) | publishing_cells | exchange_cells
    cells |= problem_cells(problems.active[:_PROBLEMS]) | (how.cells if how else {})
    own = unacked_while_reading(facts, now_ms)
    for vhost in shown:
        held = f"{formats.count(own[vhost.name])} held by Warren" if own[vhost.name] else ""
        cells[f"{vhost_key(facts.id, vhost.slot)}.unacked.own"] = Cell(text=held)
        cells |= _vhost_cells(facts, vhost, by_vhost.get(vhost.name, []))
    fired = fired_marks(rights, [ChartedObject(broker_id, Kind.BROKER)], zone, now_ms)
    return BrokerPage(
        facts=facts,
        stale=facts.lags,
        nodes=tuple(NodeRow(f"n.{facts.id}.{node.slot}", node.name, node.rabbitmq_version) for node in facts.nodes),
        vhosts=tuple(_vhost_row(facts, vhost, by_vhost.get(vhost.name, [])) for vhost in shown),
        more_vhosts=len(vhosts) - len(shown),
        health=tuple(health(facts)) if facts.fresh else (),
        days=recent_events(rights, [broker_id], zone, now_ms),
        polled=how,
        publishing=published,
        exchanges=routed,
        cells=cells,
        marks=(*marks(rights, [(broker_id, None)], zone, now_ms), *fired),
    )


def _vhost_row(facts: BrokerFacts, vhost: VhostFigures, problems: Sequence[OpenProblem]) -> VhostRow:
    worst = problems[0].severity if problems else ""
    severity = worst if worst in {Severity.CRITICAL, Severity.WARNING} else ""
    return VhostRow(vhost_key(facts.id, vhost.slot), vhost.name, severity, queues_url(facts.id, vhost=vhost.name))


def by_trouble(vhosts: Sequence[VhostFigures], problems: Mapping[str, Sequence[OpenProblem]]) -> list[VhostFigures]:
    """Order vhosts by their worst problem, then by backlog, then by name."""
    return sorted(
        vhosts,
        key=lambda vhost: (
            rank(problems[vhost.name][0].severity) if vhost.name in problems else len(Severity),
            vhost.readable is not False,
            -(0.0 if math.isnan(vhost.ready) else vhost.ready),
            vhost.name.casefold(),
        ),
    )


def _head(facts: BrokerFacts, problems: ScopeProblems) -> Cells:
    return {
        f"b.{facts.id}.state": state_cell(facts, problems),
        f"b.{facts.id}.age": cell_of.age(facts),
        "page.summary": Cell(text=summary(facts)),
        "page.balance": Cell(text=_flow_sentence(facts)),
        "page.checked": Cell(text=formats.clock(facts.at_ms)),
    }


def summary(facts: BrokerFacts) -> str:
    """Say what the broker is: versions, nodes, uptime; for a person limited to vhosts, which part of it they see."""
    parts = [f"RabbitMQ {facts.version}" if facts.version else "Version unknown"]
    if facts.erlang:
        parts[0] += f" on Erlang {facts.erlang}"
    if not facts.sees_all_vhosts:
        vhosts = number_of(len(facts.vhosts), "vhost")
        return f"{parts[0]}. Totals cover the {vhosts} that you can see."
    if facts.nodes:
        parts.append(number_of(len(facts.nodes), "node"))
        uptimes = [node.uptime for node in facts.nodes if not math.isnan(node.uptime)]
        if uptimes and facts.fresh:
            parts.append(f"up {formats.duration(min(uptimes))}")
    return f"{', '.join(parts)}."


def _flow_sentence(facts: BrokerFacts) -> str:
    """Say how fast messages move and whether the backlog grows. The two rates are no balance: see `grows`."""
    entered, left, grown = facts.total("publish_rate"), facts.total("ack_rate"), grows(facts)
    if not facts.fresh or math.isnan(entered) or math.isnan(left) or max(entered, left) < 0.05:
        return ""
    moves = f"{formats.rate(entered)}/s published, {formats.rate(left)}/s acknowledged"
    if math.isnan(grown):
        return f"{moves}."
    if abs(grown) < 0.5:
        return f"{moves}; the backlog is steady."
    change = f"{'is growing' if grown > 0 else 'is shrinking'} by {formats.count(abs(round(grown)))} per minute"
    return f"{moves}; the backlog {change}."


def _figures(facts: BrokerFacts) -> Cells:
    key = f"b.{facts.id}"
    why = cell_of.why_unknown(facts)
    at = f"at {formats.clock(facts.at_ms)}" if facts.at_ms and not facts.fresh else ""

    def line(name: str, **more: object) -> Cell:
        times, values = facts.spark(name)
        return cell_of.spark(values, times, **more)  # type: ignore[arg-type]

    unacked = facts.total("unacked")
    again = redelivered(facts.total("deliver_rate"), facts.total("redeliver_rate"))
    cells: Cells = {
        # A stock keeps its last figure in grey, with its time; a rate of a broker that is silent is unknown.
        f"{key}.ready": cell_of.count(facts.total("ready"), cell_of.why_total(facts, "ready")),
        f"{key}.ready.spark": line("ready", floor=50),
        f"{key}.ready.detail": Cell(text=at or ("" if math.isnan(unacked) else f"{formats.count(unacked)} unacked")),
        f"{key}.publish": cell_of.total_rate(facts, "publish_rate"),
        f"{key}.publish.spark": line("publish_rate", area=False),
        f"{key}.publish.detail": Cell(text=_unroutable(facts)),
        f"{key}.ack": cell_of.total_rate(facts, "ack_rate"),
        f"{key}.ack.spark": line("ack_rate", area=False),
        f"{key}.redeliver": cell_of.total_rate(facts, "redeliver_rate"),
        f"{key}.redeliver.detail": Cell(text=again if facts.fresh else ""),
    }
    letters = sum(group.letters for group in facts.dead_letters)
    queues = sum(group.queues for group in facts.dead_letters)
    cells[f"{key}.dead"] = cell_of.count(letters if facts.at_ms else math.nan, why)
    where = f"in {formats.queues(queues)}" if queues else "" if math.isnan(letters) else "none"
    cells[f"{key}.dead.detail"] = Cell(text=at or where)
    if not facts.sees_all_vhosts:
        return cells
    cells[f"{key}.gap"] = with_read_time(
        cell_of.rate(confirm_gap(facts) if facts.fresh else math.nan, cell_of.why_total(facts, "confirm_gap")),
        read_ms(facts.snapshot, facts.kind, "confirm_gap"),
    )
    cells[f"{key}.gap.detail"] = Cell(text=_confirmed(facts))
    connections, channels = facts.total("connections"), facts.total("channels")
    cells[f"{key}.connections"] = cell_of.count(connections, cell_of.why_total(facts, "connections"))
    cells[f"{key}.connections.spark"] = line("connections", area=False)
    cells[f"{key}.connections.detail"] = Cell(
        text=at or ("" if math.isnan(channels) else f"{formats.count(channels)} channels")
    )
    open_rate = facts.total("connection_open_rate")
    cells[f"{key}.churn"] = cell_of.rate(open_rate if facts.fresh else math.nan, why)
    cells[f"{key}.churn.detail"] = Cell(text=churn(open_rate, facts.total("connection_close_rate")) if not at else "")
    return cells


def confirm_gap(facts: BrokerFacts) -> float:
    """Return how many messages a second were published with confirms and not confirmed, 0 where none lag."""
    gap = facts.total("received_confirm_rate") - facts.total("confirm_rate")
    return gap if math.isnan(gap) else max(0.0, gap)


def _confirmed(facts: BrokerFacts) -> str:
    expected, confirmed = facts.total("received_confirm_rate"), facts.total("confirm_rate")
    if not facts.fresh or math.isnan(expected) or math.isnan(confirmed):
        return ""
    if expected < 0.05:
        return "no publisher uses confirms"
    return f"{formats.rate(confirmed)} of {formats.rate(expected)}/s confirmed"


def _unroutable(facts: BrokerFacts) -> str:
    returned, dropped = facts.total("return_rate"), facts.total("drop_rate")
    if not facts.fresh or math.isnan(returned) or math.isnan(dropped):
        return ""
    return f"unroutable {formats.rate(returned + dropped)}/s"


def _vhost_state(facts: BrokerFacts, vhost: VhostFigures, problems: Sequence[OpenProblem]) -> Cell:
    if not facts.fresh:
        return Cell(text="Unknown", state="stale")
    if vhost.readable is False:
        return Cell(text="No access", state="unknown")
    if problems:
        text = problems[0].title if len(problems) == 1 else count_by_severity(problems)
        return Cell(text=text, state=problems[0].severity.value)
    if math.isnan(vhost.ready):
        return Cell(text="Unknown", state="unknown")
    return Cell(text="No problems", state="ok")


def _vhost_cells(facts: BrokerFacts, vhost: VhostFigures, problems: Sequence[OpenProblem]) -> Cells:
    key = vhost_key(facts.id, vhost.slot)
    why = "Warren has no access to this vhost." if vhost.readable is False else cell_of.why_unknown(facts)

    def why_stock(name: str) -> str:
        return why if vhost.readable is False else cell_of.why_total(facts, name)

    def rate(name: str, value: float, *, lost: bool = False) -> Cell:
        value = value if facts.fresh else math.nan
        reason = why_measure(Kind.VHOST, name, facts.unknown) or why
        cell = cell_of.lost(value, reason) if lost else cell_of.rate(value, reason, unit=False)
        return with_read_time(cell, read_ms(facts.snapshot, Kind.VHOST, name))

    times, ready = facts.vhost_spark(vhost.slot, "ready")
    return {
        f"{key}.queues": cell_of.count(vhost.queues, why),
        f"{key}.ready": cell_of.count(vhost.ready, why_stock("ready")),
        f"{key}.unacked": cell_of.count(vhost.unacked, why_stock("unacked")),
        f"{key}.ready.spark": cell_of.spark(ready, times, floor=50),
        f"{key}.in": rate("publish_rate", vhost.publish_rate),
        f"{key}.confirm": rate("confirm_rate", vhost.confirm_rate),
        # The two rates are read a moment apart, so their difference can be slightly negative.
        f"{key}.gap": rate("confirm_gap", max(vhost.confirm_gap, 0.0)),
        f"{key}.returned": rate("return_rate", vhost.return_rate, lost=True),
        f"{key}.dropped": rate("drop_rate", vhost.drop_rate, lost=True),
        f"{key}.out": rate("ack_rate", vhost.ack_rate),
        f"{key}.state": _vhost_state(facts, vhost, problems),
    }
