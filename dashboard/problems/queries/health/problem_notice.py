"""The user-facing description of a broker's or node's health problem."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.health.problem import Code, Problem, Severity
from brokers.problems.faults import ProblemIdentity, get_problem_code_for_health_check
from brokers.series.metrics import Kind
from dashboard.common.metrics.facts import VisibleBrokerState


@dataclass(frozen=True, slots=True)
class ProblemNotice:
    """A health problem, described for display.

    `url` links to the affected object, and `command` is a shell command that fixes the problem. `weight` orders
    problems of the same severity.
    """

    fault: ProblemIdentity
    check: Code
    severity: Severity
    title: str
    detail: str
    url: str
    command: str = ""
    since_ms: int | None = None
    weight: float = 0.0
    advice: str = ""
    # The vhost and name of each affected queue. Their owners are notified.
    queues: tuple[tuple[str, str], ...] = ()


def build_problem_notice(
    facts: VisibleBrokerState,
    problem: Problem,
    title: str,
    detail: str,
    *,
    url: str,
    command: str = "",
    since_ms: int | None = None,
) -> ProblemNotice:
    kind, name = (Kind.NODE, problem.node.name) if problem.node else (Kind.BROKER, "")
    fault = ProblemIdentity(facts.id, kind.value, "", name, get_problem_code_for_health_check(problem.code))
    return ProblemNotice(fault, problem.code, problem.severity, title, detail, url, command, since_ms, problem.weight)
