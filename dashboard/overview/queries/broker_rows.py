"""Builds the broker table on the Overview page."""

import math
from dataclasses import dataclass

from django.urls import reverse

from brokers.cluster.probe.last_round import get_latest_probe_results
from brokers.core.severity import Severity
from brokers.core.text import formats
from brokers.core.text.wording import format_milliseconds
from brokers.polling.state import Condition
from brokers.problems.problem import Problem
from dashboard.common.metrics import cell_builders
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.cells import Cell, Cells
from dashboard.problems.queries.open_problems import OpenProblems
from dashboard.problems.queries.summary import build_quiet_cell, summarize_in_few_words


@dataclass(frozen=True, slots=True)
class BrokerRow:
    """A row in the broker table. `severity` is set if the broker has a critical or warning problem."""

    id: int
    name: str
    production: bool
    version: str
    sees_nodes: bool
    severity: str
    stale: bool

    @property
    def key(self) -> str:
        """The prefix that identifies this row's cells in live updates."""
        return f"b.{self.id}"


def build_broker_row(facts: VisibleBrokerState, problems: OpenProblems) -> BrokerRow:
    """Return the values in a broker's table row that are not updated live, such as its name and version."""
    worst = next((problem.severity for problem in _list_active_problems(facts, problems)), "")
    return BrokerRow(
        id=facts.id,
        name=facts.name,
        production=problems.brokers[facts.id].production,
        version=facts.version,
        sees_nodes=facts.sees_all_vhosts,
        severity=worst if worst in {Severity.CRITICAL, Severity.WARNING} else "",
        stale=not facts.has_fresh_data,
    )


def build_broker_state_cell(facts: VisibleBrokerState, problems: OpenProblems) -> Cell:
    """Summarize a broker's problems in a few words."""
    own = _list_active_problems(facts, problems)
    if facts.condition is Condition.PAUSED:
        return Cell(text="Paused", state="paused")
    if facts.condition is Condition.NEW and not facts.failures:
        return Cell(text="Waiting for data", state="unknown")
    if facts.condition in {Condition.UNREACHABLE, Condition.NEW} and not facts.no_room:
        return Cell(text="Unreachable", state="stale")
    if not own:
        return build_quiet_cell(problems, facts.id)
    return Cell(text=summarize_in_few_words(own), state=own[0].severity.value)


def build_broker_row_cells(facts: VisibleBrokerState, scoped: VisibleBrokerState) -> Cells:
    """Return the live-updating values for a broker's row in the Overview table, except for its problems.

    `facts` is the state of the whole broker. `scoped` is the same state limited to the selected vhost, if there is one,
    and is used for message counts and rates.
    """
    key, why = f"b.{facts.id}", cell_builders.explain_missing_data(facts)
    times, ready = scoped.get_sparkline("ready")
    cells: Cells = {
        f"{key}.probe": build_probe_cell(facts),
        f"{key}.ready.spark": cell_builders.build_sparkline_cell(ready, times, floor=50),
        f"{key}.dead": cell_builders.build_count_cell(
            count_dead_letters(scoped) if facts.has_fresh_data else math.nan, why
        ),
    }
    for name in ("queues", "ready", "unacked"):
        value = scoped.get_metric_total(name) if facts.has_fresh_data or name == "queues" else math.nan
        cells[f"{key}.{name}"] = cell_builders.build_count_cell(
            value, cell_builders.explain_why_total_is_unknown(scoped, name)
        )
    for name in ("publish", "ack"):
        cells[f"{key}.{name}"] = cell_builders.build_total_rate_cell(scoped, f"{name}_rate", unit=False)
    if facts.sees_all_vhosts:
        nodes = f"{formats.format_count(facts.running_node_count)} of {formats.format_count(len(facts.nodes))}"
        cells[f"{key}.nodes"] = (
            Cell(text=nodes) if facts.nodes and facts.has_fresh_data else cell_builders.build_count_cell(math.nan, why)
        )
        for name, share in (("memory", "memory_share"), ("disk", "disk_share")):
            shares = [value for node in facts.nodes if (value := getattr(node, share)) is not None]
            cells[f"{key}.{name}"] = cell_builders.build_usage_cell(
                max(shares) if shares and facts.has_fresh_data else None, why
            )
    return cells


def count_dead_letters(facts: VisibleBrokerState) -> float:
    """Return the number of messages in a broker's dead-letter queues, NaN if unknown."""
    if facts.is_awaiting_definitions:
        return math.nan
    return sum(group.messages for group in facts.dead_letters)


def _list_active_problems(facts: VisibleBrokerState, problems: OpenProblems) -> list[Problem]:
    return [problem for problem in problems.active if problem.broker.pk == facts.id]


def build_probe_cell(facts: VisibleBrokerState) -> Cell:
    """Show the latest flow probe's round-trip time if it passed, or else the name of the failed step."""
    failed = facts.get_metric_total("probe_failed")
    if math.isnan(failed) or not facts.has_fresh_data:
        return Cell(hidden=True)
    url = reverse("pages:flow_probe", args=[facts.id])
    if failed:
        steps = [row.failed for row in get_latest_probe_results(facts.id, facts.at_ms or 0) if row.failed]
        return Cell(text=f"probe failed at {steps[0]}" if steps else "probe failed", url=url)
    took_ms = facts.get_metric_total("probe_time") * 1000
    took = f"{took_ms:.0f} ms" if 1 <= took_ms < 1000 else format_milliseconds(took_ms)
    return Cell(text=f"probe passed in {took}", url=url)
