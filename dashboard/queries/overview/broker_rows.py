"""The rows of Overview's broker table."""

from __future__ import annotations

import math
from dataclasses import dataclass

from brokers.collect.state import Condition
from brokers.health.problem import Severity
from dashboard import formats
from dashboard.cells import Cell, Cells
from dashboard.queries.figures import cell_of
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.probe.fleet_cell import probe_cell
from dashboard.queries.problems.open_problems import ScopeProblems
from dashboard.queries.problems.rows import OpenProblem, count_by_severity


@dataclass(frozen=True, slots=True)
class BrokerRow:
    """One broker. `severity` is set if its worst problem is critical or a warning."""

    id: int
    name: str
    production: bool
    version: str
    sees_nodes: bool
    severity: str
    stale: bool

    @property
    def key(self) -> str:
        """The prefix of its cell keys."""
        return f"b.{self.id}"


def broker_row(facts: BrokerFacts, problems: ScopeProblems) -> BrokerRow:
    """Return the parts of a row that are not live."""
    worst = next((problem.severity for problem in _problems_of(facts, problems)), "")
    return BrokerRow(
        id=facts.id,
        name=facts.name,
        production=problems.brokers[facts.id].production,
        version=facts.version,
        sees_nodes=facts.sees_all_vhosts,
        severity=worst if worst in {Severity.CRITICAL, Severity.WARNING} else "",
        stale=not facts.fresh,
    )


def state_cell(facts: BrokerFacts, problems: ScopeProblems) -> Cell:
    """Summarize a broker's problems in a few words."""
    own = _problems_of(facts, problems)
    if facts.condition is Condition.PAUSED:
        return Cell(text="Paused", state="paused")
    if facts.condition is Condition.NEW and not facts.failures:
        return Cell(text="Waiting for data", state="unknown")
    if facts.condition in {Condition.UNREACHABLE, Condition.NEW} and not facts.no_room:
        return Cell(text="Unreachable", state="stale")
    if not own:
        return Cell(text="No problems", state="ok")
    return Cell(text=own[0].title if len(own) == 1 else count_by_severity(own), state=own[0].severity.value)


def broker_cells(facts: BrokerFacts, scoped: BrokerFacts, problems: ScopeProblems) -> Cells:
    """Return a row's cells. Nodes come from `facts`, and message totals from `scoped`, which may be one vhost."""
    key, why = f"b.{facts.id}", cell_of.why_unknown(facts)
    times, ready = scoped.spark("ready")
    cells: Cells = {
        f"{key}.state": state_cell(facts, problems),
        f"{key}.probe": probe_cell(facts),
        f"{key}.age": cell_of.age(facts),
        f"{key}.ready.spark": cell_of.spark(ready, times, floor=50),
        f"{key}.dead": cell_of.count(dead_letters(scoped) if facts.fresh else math.nan, why),
    }
    for name in ("queues", "ready", "unacked"):
        value = scoped.total(name) if facts.fresh or name == "queues" else math.nan
        cells[f"{key}.{name}"] = cell_of.count(value, cell_of.why_total(scoped, name))
    for name in ("publish", "ack"):
        cells[f"{key}.{name}"] = cell_of.total_rate(scoped, f"{name}_rate", unit=False)
    if facts.sees_all_vhosts:
        nodes = f"{formats.count(facts.nodes_running)} of {formats.count(len(facts.nodes))}"
        cells[f"{key}.nodes"] = Cell(text=nodes) if facts.nodes and facts.fresh else cell_of.count(math.nan, why)
        for name, share in (("memory", "memory_share"), ("disk", "disk_share")):
            shares = [value for node in facts.nodes if (value := getattr(node, share)) is not None]
            cells[f"{key}.{name}"] = cell_of.share(max(shares) if shares and facts.fresh else None, why)
    return cells


def dead_letters(facts: BrokerFacts) -> float:
    """Return the number of messages in a broker's dead-letter queues, NaN if unknown."""
    return sum(group.letters for group in facts.dead_letters)


def _problems_of(facts: BrokerFacts, problems: ScopeProblems) -> list[OpenProblem]:
    return [problem for problem in problems.active if problem.broker.pk == facts.id]
