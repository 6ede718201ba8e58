"""Builds the data for the Cluster › Nodes page and its live updates: nodes, vhosts, traffic and polling."""

import datetime as dt
import math
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass

import numpy as np

from brokers.core.severity import RANKS, Severity
from brokers.core.text import formats
from brokers.core.text.queue_links import build_queue_list_url
from brokers.core.text.wording import format_quantity
from brokers.messages.models import QueueHold
from brokers.metrics.series.metrics import Kind
from brokers.problems.problem import Problem
from brokers.status.summary import VhostHealth
from dashboard.accounts.rights import Rights
from dashboard.cluster.queries.collector.broker_polling import PollingSummary, build_polling_summary, load_poll_state
from dashboard.cluster.queries.nodes.exchanges import ExchangeTable, build_exchange_table
from dashboard.cluster.queries.nodes.nodes import HealthCheckRow, build_health_check_rows, build_node_table_cells
from dashboard.cluster.queries.nodes.publishing import PublishingCards, build_publishing_stats_cards
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.cell_keys import build_vhost_key
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.common.metrics.metric_cells import explain_why_metric_is_unknown
from dashboard.common.metrics.read_time import add_read_time_to_tooltip, get_metric_last_read_time_ms
from dashboard.core.cells import Cell, Cells, View, hash_static_content
from dashboard.overview.queries.broker_rows import build_broker_state_cell
from dashboard.overview.queries.totals import compute_backlog_growth
from dashboard.problems.queries.open_problems import OpenProblems, list_open_problems
from dashboard.problems.queries.page import build_top_problem_rows
from dashboard.problems.queries.rows import build_live_problem_values
from dashboard.problems.queries.summary import build_quiet_cell, summarize_in_few_words
from dashboard.timeline.queries import Category, Event, TimelineTarget, list_chart_markers, read_timeline

# Limits on the number of events, problems and vhosts shown.
_EVENTS = 12
_PROBLEMS = 12
VHOSTS_SHOWN = 60


@dataclass(frozen=True, slots=True)
class VhostRow:
    key: str
    name: str
    severity: str
    url: str


@dataclass(frozen=True, slots=True)
class NodeRow:
    key: str
    name: str
    version: str


@dataclass(frozen=True, slots=True)
class BrokerPage:
    """The data for the broker page. Times are in the user's time zone."""

    facts: VisibleBrokerState
    stale: bool
    nodes: tuple[NodeRow, ...]
    vhosts: tuple[VhostRow, ...]
    more_vhosts: int
    health: tuple[HealthCheckRow, ...]
    events: tuple[Event, ...]
    polled: PollingSummary | None
    publishing: PublishingCards
    exchanges: ExchangeTable
    cells: Cells
    # The timeline markers on the charts.
    marks: tuple[Event, ...] = ()

    @property
    def key(self) -> str:
        """The prefix of the keys that identify the broker's values in live updates."""
        return f"b.{self.facts.id}"

    @property
    def subscription_params(self) -> dict[str, int]:
        return {"broker": self.facts.id}

    @property
    def poll_key(self) -> str:
        """The prefix of the keys that identify the broker's polling statistics in live updates."""
        return f"b.{self.facts.id}.poll"

    def build_live_view(self) -> View:
        how = self.polled
        shape = hash_static_content(
            self.facts.name,
            self.facts.sees_all_vhosts,
            self.facts.condition,
            bool(self.facts.at_ms),
            self.stale,
            self.nodes,
            # The row order is sent separately, so it must not affect the shape.
            sorted(self.vhosts, key=lambda row: row.key),
            self.more_vhosts,
            self.health,
            self.events,
            self.publishing,
            sorted(self.exchanges.rows, key=lambda row: row.key),
            (self.exchanges.more, self.exchanges.why),
            (how.plan, how.missing, how.definitions_error) if how else None,
            self.marks,
        )
        order = [*(row.key for row in self.vhosts), *(row.key for row in self.exchanges.rows)]
        return View(cells=self.cells, order=order, at_ms=self.facts.at_ms or 0, shape=shape)


def build_broker_page(
    rights: Rights, broker_id: int, zone: dt.tzinfo, now_ms: int, exchanges_by: str = ""
) -> BrokerPage | None:
    """Return None if the broker doesn't exist or the user can't see it. `exchanges_by` sorts the exchange table."""
    problems = list_open_problems(rights, broker_id, None, now_ms, live=True).select(recommendations=False)
    if not problems.facts:
        return None
    [facts] = problems.facts
    poll = load_poll_state(facts)
    how = build_polling_summary(poll, now_ms, facts.snapshot) if poll is not None else None
    by_vhost: dict[str, list[Problem]] = {}
    for problem in problems.active:
        by_vhost.setdefault(problem.fault.vhost, []).append(problem)
    vhosts = sort_vhosts_by_severity(facts.vhosts, by_vhost)
    shown = vhosts[:VHOSTS_SHOWN]
    published, publishing_cells = build_publishing_stats_cards(facts, poll, zone)
    routed, exchange_cells = build_exchange_table(facts, exchanges_by)
    cells = _build_header_cells(facts, problems) | build_node_table_cells(facts) | publishing_cells | exchange_cells
    cells |= build_live_problem_values(build_top_problem_rows(rights, problems, _PROBLEMS, now_ms))
    if how:
        cells |= how.cells
    own = _count_messages_held_by_warren(facts, now_ms)
    for vhost in shown:
        held = f"{formats.format_count(own[vhost.name])} held by Warren" if own[vhost.name] else ""
        cells[f"{build_vhost_key(facts.id, vhost.slot)}.unacked.own"] = Cell(text=held)
        quiet = build_quiet_cell(problems, facts.id, vhost.name)
        cells |= _build_vhost_cells(facts, vhost, by_vhost.get(vhost.name, []), quiet)
    target = TimelineTarget(broker_id, kind=Kind.BROKER)
    nodes = sorted(facts.nodes, key=lambda node: node.name)
    return BrokerPage(
        facts=facts,
        stale=facts.is_polling_behind,
        nodes=tuple(NodeRow(f"n.{facts.id}.{node.slot}", node.name, node.rabbitmq_version) for node in nodes),
        vhosts=tuple(_build_vhost_row(facts, vhost, by_vhost.get(vhost.name, [])) for vhost in shown),
        more_vhosts=len(vhosts) - len(shown),
        health=tuple(build_health_check_rows(facts)) if facts.has_fresh_data else (),
        events=read_timeline(rights, target, limit=_EVENTS, categories=[Category.NODES]).events,
        polled=how,
        publishing=published,
        exchanges=routed,
        cells=cells,
        marks=list_chart_markers(rights, [target]),
    )


def _count_messages_held_by_warren(facts: VisibleBrokerState, now_ms: int) -> Counter[str]:
    """Count the unacked messages in the queues that Warren is reading for a peek, dry run or replay, per vhost."""
    holds = QueueHold.objects.filter(broker_id=facts.id, claimed_until_ms__gt=now_ms)
    held, counts = set(holds.values_list("vhost", "queue")), Counter[str]()
    if held and facts.snapshot is not None and facts.has_fresh_data:
        table = facts.snapshot.table(Kind.QUEUE)
        unacked = table.get_metric_values("unacked")
        for row in np.flatnonzero(unacked > 0).tolist():
            queue = table.objects[row]
            if (queue.vhost, queue.name) in held:
                counts[queue.vhost] += int(unacked[row])
    return counts


def _build_vhost_row(facts: VisibleBrokerState, vhost: VhostHealth, problems: Sequence[Problem]) -> VhostRow:
    worst = problems[0].severity if problems else ""
    severity = worst if worst in {Severity.CRITICAL, Severity.WARNING} else ""
    return VhostRow(
        build_vhost_key(facts.id, vhost.slot), vhost.name, severity, build_queue_list_url(facts.id, vhost=vhost.name)
    )


def sort_vhosts_by_severity(
    vhosts: Sequence[VhostHealth], problems: Mapping[str, Sequence[Problem]]
) -> list[VhostHealth]:
    """Order vhosts by their worst problem, then by backlog, then by name."""
    return sorted(
        vhosts,
        key=lambda vhost: (
            RANKS[problems[vhost.name][0].severity] if vhost.name in problems else len(Severity),
            vhost.readable is not False,
            -(0.0 if math.isnan(vhost.ready) else vhost.ready),
            vhost.name.casefold(),
        ),
    )


def _build_header_cells(facts: VisibleBrokerState, problems: OpenProblems) -> Cells:
    why = cell_builders.explain_why_total_is_unknown(facts, "ready")
    return {
        f"b.{facts.id}.state": build_broker_state_cell(facts, problems),
        f"b.{facts.id}.ready": cell_builders.build_count_cell(facts.get_metric_total("ready"), why),
        "page.summary": Cell(text=describe_broker(facts)),
        "page.balance": Cell(text=_describe_rates_and_backlog_trend(facts)),
        "page.checked": Cell(text=formats.format_time_with_seconds(facts.at_ms)),
    }


def describe_broker(facts: VisibleBrokerState) -> str:
    """Summarize the versions, and either the nodes and uptime or, for a limited user, the number of visible vhosts."""
    parts = [f"RabbitMQ {facts.version}" if facts.version else "Version unknown"]
    if facts.erlang:
        parts[0] += f" on Erlang {facts.erlang}"
    if not facts.sees_all_vhosts:
        vhosts = format_quantity(len(facts.vhosts), "vhost")
        return f"{parts[0]}. Totals cover the {vhosts} that you can see."
    if facts.nodes:
        parts.append(format_quantity(len(facts.nodes), "node"))
        uptimes = [node.uptime for node in facts.nodes if not math.isnan(node.uptime)]
        if uptimes and facts.has_fresh_data:
            parts.append(f"up {formats.format_duration(min(uptimes))}")
    return f"{', '.join(parts)}."


def _describe_rates_and_backlog_trend(facts: VisibleBrokerState) -> str:
    """The growth is measured directly, because it can differ from the publish rate minus the ack rate."""
    entered = facts.get_metric_total("publish_rate")
    left = facts.get_metric_total("ack_rate")
    grown = compute_backlog_growth(facts)
    if not facts.has_fresh_data or math.isnan(entered) or math.isnan(left) or max(entered, left) < 0.05:
        return ""
    moves = f"{formats.format_rate(entered)}/s published, {formats.format_rate(left)}/s acknowledged"
    if math.isnan(grown):
        return f"{moves}."
    if abs(grown) < 0.5:
        return f"{moves}; the backlog is steady."
    change = f"{'is growing' if grown > 0 else 'is shrinking'} by {formats.format_count(abs(round(grown)))} per minute"
    return f"{moves}; the backlog {change}."


def _build_vhost_state_cell(
    facts: VisibleBrokerState, vhost: VhostHealth, problems: Sequence[Problem], quiet: Cell
) -> Cell:
    if not facts.has_fresh_data:
        return Cell(text="Unknown", state="stale")
    if vhost.readable is False:
        return Cell(text="No access", state="unknown")
    if problems:
        return Cell(text=summarize_in_few_words(problems), state=problems[0].severity.value)
    if math.isnan(vhost.ready):
        return Cell(text="Unknown", state="unknown")
    return quiet


def _build_vhost_cells(
    facts: VisibleBrokerState, vhost: VhostHealth, problems: Sequence[Problem], quiet: Cell
) -> Cells:
    key = build_vhost_key(facts.id, vhost.slot)
    why = (
        "Warren has no access to this vhost." if vhost.readable is False else cell_builders.explain_missing_data(facts)
    )
    has_unroutable = any(one.detection and one.fault.code == "unroutable" for one in problems)

    def explain_missing_value(name: str) -> str:
        return why if vhost.readable is False else cell_builders.explain_why_total_is_unknown(facts, name)

    def build_rate_cell(name: str, value: float, *, lost: bool = False) -> Cell:
        value = value if facts.has_fresh_data else math.nan
        reason = explain_why_metric_is_unknown(Kind.VHOST, name, facts.unknown) or why
        cell = (
            cell_builders.build_unroutable_rate_cell(value, reason, is_problem=has_unroutable)
            if lost
            else cell_builders.build_rate_cell(value, reason, unit=False)
        )
        return add_read_time_to_tooltip(cell, get_metric_last_read_time_ms(facts.snapshot, Kind.VHOST, name))

    times, ready = facts.get_vhost_sparkline(vhost.slot, "ready")
    return {
        f"{key}.queues": cell_builders.build_count_cell(vhost.queues, why),
        f"{key}.ready": cell_builders.build_count_cell(vhost.ready, explain_missing_value("ready")),
        f"{key}.unacked": cell_builders.build_count_cell(vhost.unacked, explain_missing_value("unacked")),
        f"{key}.ready.spark": cell_builders.build_sparkline_cell(ready, times, floor=50),
        f"{key}.in": build_rate_cell("publish_rate", vhost.publish_rate),
        f"{key}.confirm": build_rate_cell("confirm_rate", vhost.confirm_rate),
        # The two rates are read a moment apart, so their difference can be slightly negative.
        f"{key}.gap": build_rate_cell("confirm_gap", max(vhost.confirm_gap, 0.0)),
        f"{key}.returned": build_rate_cell("return_rate", vhost.return_rate, lost=True),
        f"{key}.dropped": build_rate_cell("drop_rate", vhost.drop_rate, lost=True),
        f"{key}.out": build_rate_cell("ack_rate", vhost.ack_rate),
        f"{key}.state": _build_vhost_state_cell(facts, vhost, problems, quiet),
    }
