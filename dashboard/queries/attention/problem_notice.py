"""A health problem in words."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.health.problem import Problem, Severity
from dashboard.queries.figures.facts import BrokerFacts


@dataclass(frozen=True, slots=True)
class QueuesInState:
    """The ConsumerState of a number of queues. `slots` are those of the largest ones, or of all."""

    state: float
    queues: int
    slots: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class ProblemNotice:
    """One health problem. `key` is stable while it lasts, and `weight` orders problems of the same severity.

    `subject` is the affected object, `url` its page, and `command` a shell command that fixes the problem. `vhost` is
    None if the whole broker is affected. The start of a queue problem is looked up later, from `lasts`.
    """

    key: str
    severity: Severity
    broker_id: int
    broker: str
    title: str
    subject: str
    detail: str
    url: str
    command: str = ""
    since_ms: int | None = None
    lasts: QueuesInState | None = None
    vhost: str | None = None
    weight: float = 0.0


def notice_of(
    facts: BrokerFacts,
    key: str,
    problem: Problem,
    title: str,
    detail: str,
    *,
    url: str,
    subject: str | None = None,
    command: str = "",
    since_ms: int | None = None,
    lasts: QueuesInState | None = None,
    vhost: str | None = None,
) -> ProblemNotice:
    """Describe a problem. `key` is unique on the broker, and the default `subject` is the broker."""
    return ProblemNotice(
        key=f"{facts.id}.{key}",
        severity=problem.severity,
        broker_id=facts.id,
        broker=facts.name,
        title=title,
        subject=facts.name if subject is None else subject,
        detail=detail,
        url=url,
        command=command,
        since_ms=since_ms,
        lasts=lasts,
        vhost=vhost,
        weight=problem.weight,
    )
