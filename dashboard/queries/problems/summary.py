"""The sentences at the top of Overview and Problems."""

from __future__ import annotations

from collections.abc import Sequence

from brokers.collect.state import Condition
from dashboard import formats
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.problems.open_problems import ScopeProblems
from dashboard.queries.problems.rows import count_by_severity
from dashboard.queries.wording import number_of


def headline(problems: ScopeProblems) -> str:
    """Count the active problems. Never report "No problems" for a broker without data."""
    if counts := count_by_severity(problems.rows):
        return f"{counts}."
    if not problems.facts:
        return "No brokers."
    if problems.waiting:
        return "Waiting for data."
    return "No problems." if any(facts.fresh for facts in problems.facts) else "No current data."


def inactive_alerts(problems: ScopeProblems) -> str:
    """Count the alerts that the headline leaves out."""
    pending = sum(problem.pending for problem in problems.rows)
    silenced = sum(problem.silenced for problem in problems.rows)
    parts = [
        number_of(count, noun) for count, noun in ((pending, "pending alert"), (silenced, "silenced alert")) if count
    ]
    return f"{', '.join(parts)}." if parts else ""


def reachability(all_facts: Sequence[BrokerFacts]) -> str:
    """Say which brokers are reporting data."""
    by_state: dict[str, list[str]] = {}
    for facts in all_facts:
        by_state.setdefault(_state(facts), []).append(facts.name)
    live = by_state.pop("", [])
    if live and not by_state:
        several = "Both brokers" if len(live) == 2 else f"All {formats.count(len(live))} brokers"
        return f"{live[0]} is reporting data." if len(live) == 1 else f"{several} are reporting data."
    return " ".join(
        f"{names[0]} is {state}." if len(names) == 1 else f"{formats.count(len(names))} brokers are {state}."
        for state, names in by_state.items()
    )


def _state(facts: BrokerFacts) -> str:
    if facts.condition is Condition.PAUSED:
        return "paused"
    if facts.condition is Condition.NEW and not facts.failures:
        return "being polled for the first time"
    if facts.condition in {Condition.NEW, Condition.UNREACHABLE}:
        return "unreachable"
    return "overdue for a poll" if facts.condition is Condition.LATE else ""


def all_clear(all_facts: Sequence[BrokerFacts]) -> str:
    """Explain an empty problem list, claiming no more than Warren knows and the user may see."""
    if not all(facts.fresh for facts in all_facts) or not all_facts:
        return reachability(all_facts)
    if not all(facts.sees_all_vhosts for facts in all_facts):
        return "This covers the vhosts that you can see."
    if all(
        facts.nodes and all(node.running == 1 and node.memory_alarm == node.disk_alarm == 0 for node in facts.nodes)
        for facts in all_facts
    ):
        return "All nodes are running, with no alarms."
    return "Some nodes are not reporting their state or alarms."
