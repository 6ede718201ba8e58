"""One thing that needs a person: its wording and its severity."""

from __future__ import annotations

from dataclasses import dataclass

from brokers.health.problem import Problem, Severity
from dashboard.queries.figures.facts import BrokerFacts

# A page lists so many, the worst: a broker may have thousands.
SHOWN = 12


@dataclass(frozen=True, slots=True)
class QueuesInState:
    """A state (a ConsumerState) that so many queues of a broker are in; `slots` are of the largest of them, or all."""

    state: float
    queues: int
    slots: tuple[int, ...]


@dataclass(frozen=True, slots=True)
class ProblemNotice:
    """One thing that needs a person.

    `key` stays the same as long as it is the same thing. `subject` is what the link is put on; `sentence` goes on from
    it. `short` says it in a table's cell. `command` is a shell line that mends it, where there is one. `weight` orders
    things of one severity.
    """

    key: str
    severity: Severity
    broker_id: int
    broker: str
    subject: str
    sentence: str
    short: str = ""
    why: str = ""
    command: str = ""
    icon: str = ""
    since_ms: int | None = None
    # It began before then: that is the first that is known.
    since_before: bool = False
    # Whose beginning that is, where the notice is about several queues.
    since_of: str = ""
    # What is about queues: the state that they are in, whose beginning is when this began.
    lasts: QueuesInState | None = None
    # The page that shows it: a vhost's queues where set, else the broker.
    vhost: str | None = None
    queue: str | None = None
    # With a vhost: the state of the queues that its page shows.
    state: str = "stopped"
    # The page that shows it is that of dead letters: of the queue where set, else of all of the broker.
    letters: bool = False
    # The page that shows it is that of the flow probe.
    probe: bool = False
    weight: float = 0.0


def notice_of(
    facts: BrokerFacts, key: str, problem: Problem, subject: str, sentence: str, **more: object
) -> ProblemNotice:
    """Say a problem of a broker; `key` is unique among the broker's."""
    return ProblemNotice(
        key=f"{facts.id}.{key}",
        severity=problem.severity,
        broker_id=facts.id,
        broker=facts.name,
        subject=subject,
        sentence=sentence,
        weight=problem.weight,
        **more,  # type: ignore[arg-type]
    )
