"""Running a list of steps to its end, and reporting what became of them from the recorded rows."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from brokers.jobs.running_job import RunningJob
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.operation import Step
from dashboard.accounts.models import AuditStep
from dashboard.acting.steps import StepRunner
from dashboard.confirmations.preview import describe_messages

State = AuditStep.State
# More steps than this run in a job.
AT_ONCE: Final = 50
_PROBLEMS_NAMED: Final = 3
_PROBLEMS_KEPT: Final = 500


@dataclass(slots=True)
class StepReport:
    """The outcome of some steps so far. `deleted` counts messages, and is None if a count was unknown."""

    total: int
    states: Counter[str] = field(default_factory=Counter)
    problems: list[str] = field(default_factory=list)
    deleted: int | None = 0
    last_subject: str = ""

    def add(self, row: AuditStep) -> None:
        """Count one more step."""
        self.states[row.state] += 1
        self.last_subject = row.subject
        if row.problem:
            named = row.problem.startswith(f"“{row.subject}” ")
            self.problems.append(row.problem if named else f"{row.subject}: {row.problem}")
        if row.state == State.DONE:
            unknown = self.deleted is None or row.deleted_messages is None
            self.deleted = None if unknown else (self.deleted or 0) + (row.deleted_messages or 0)

    @property
    def is_complete(self) -> bool:
        """Every step was done, or had nothing left to delete."""
        return self.states[State.DONE] + self.states[State.GONE] == self.total

    @property
    def changed_nothing(self) -> bool:
        """Every step that was tried has failed."""
        return self.states[State.FAILED] == self.states.total()

    def describe_rest(self) -> list[str]:
        """Return sentences about deleted messages and about the steps that were not done."""
        sentences = [] if self.deleted == 0 else [f"This deleted {describe_messages(self.deleted)}."]
        if gone := self.states[State.GONE]:
            sentences.append(f"{gone:,} {'was' if gone == 1 else 'were'} already gone.")
        if failed := self.states[State.FAILED]:
            sentences.append(f"{failed:,} failed.")
        if unknown := self.states[State.UNKNOWN]:
            sentences.append(f"{unknown:,} {'has' if unknown == 1 else 'have'} an unknown outcome.")
        sentences += self.problems[:_PROBLEMS_NAMED]
        if skipped := self.total - self.states.total():
            sentences.append(f"{skipped:,} skipped.")
        return sentences


def run_all(
    runner: StepRunner,
    steps: Sequence[Step],
    report: StepReport,
    explain: Callable[[BrokerError], str],
    running: RunningJob | None = None,
    *,
    with_undo: bool = True,
) -> None:
    """Run steps into a report. A failure stops only its own step, unless the broker has become unreachable."""
    for position, step in enumerate(steps):
        if running is not None:
            running.check()
        row, reachable = runner.attempt(position, step, explain, with_undo=with_undo)
        report.add(row)
        if running is not None:
            done, gone = report.states[State.DONE], report.states[State.GONE]
            counts = {"done": done, "gone": gone, "failed": report.states.total() - done - gone}
            running.save(counts=counts, progress={"failed": report.problems[:_PROBLEMS_KEPT]})
        if not reachable:
            return


def explain_in_job(running: RunningJob) -> Callable[[BrokerError], str]:
    """Return how a job describes an error. A user who sees only some vhosts is not shown the broker's URL."""
    if running.params["whole"]:
        return lambda error: error.sentence
    return lambda _error: "The broker rejected the request or is unreachable."
