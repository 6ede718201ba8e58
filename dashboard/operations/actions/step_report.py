"""Runs a list of broker operations and summarizes their outcomes."""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from brokers.core.units.plurals import format_message_count
from brokers.jobs.running_job import RunningJob
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.operation import Step
from dashboard.accounts.models import AuditStep
from dashboard.operations.actions.steps import StepRunner

State = AuditStep.State
# More steps than this run in a job.
AT_ONCE: Final = 50
_PROBLEMS_NAMED: Final = 3
_PROBLEMS_KEPT: Final = 500


@dataclass(slots=True)
class OperationTotals:
    """Counts the outcomes of operations. `deleted` is the number of deleted messages, or None if any is unknown."""

    total: int
    states: Counter[str] = field(default_factory=Counter)
    problems: list[str] = field(default_factory=list)
    deleted: int | None = 0
    last_subject: str = ""

    def add_step_outcome(self, row: AuditStep) -> None:
        self.states[row.state] += 1
        self.last_subject = row.subject
        if row.problem:
            named = row.problem.startswith(f"“{row.subject}” ")
            self.problems.append(row.problem if named else f"{row.subject}: {row.problem}")
        if row.state == State.DONE:
            unknown = self.deleted is None or row.deleted_messages is None
            self.deleted = None if unknown else (self.deleted or 0) + (row.deleted_messages or 0)

    @property
    def has_fully_succeeded(self) -> bool:
        """Whether every operation succeeded. Deleting an object that was already gone counts as a success."""
        return self.states[State.DONE] + self.states[State.GONE] == self.total

    @property
    def has_only_failed_steps(self) -> bool:
        return self.states[State.FAILED] == self.states.total()

    def describe_step_outcomes(self) -> list[str]:
        """Return sentences that report deleted messages and failed or skipped steps."""
        details = [] if self.deleted == 0 else [f"This deleted {format_message_count(self.deleted)}."]
        if gone := self.states[State.GONE]:
            details.append(f"{gone:,} {'was' if gone == 1 else 'were'} already gone.")
        if failed := self.states[State.FAILED]:
            details.append(f"{failed:,} failed.")
        if unknown := self.states[State.UNKNOWN]:
            details.append(f"{unknown:,} {'has' if unknown == 1 else 'have'} an unknown outcome.")
        details += self.problems[:_PROBLEMS_NAMED]
        if skipped := self.total - self.states.total():
            details.append(f"{skipped:,} skipped.")
        return details


def run_steps(
    runner: StepRunner,
    steps: Sequence[Step],
    report: OperationTotals,
    explain: Callable[[BrokerError], str],
    running: RunningJob | None = None,
    *,
    with_undo: bool = True,
) -> None:
    """Run operations and add their outcomes to `report`. A failure stops the rest only if the broker is unreachable."""
    for position, step in enumerate(steps):
        if running is not None:
            running.raise_if_stop_requested()
        row, reachable = runner.run_step_catching_errors(position, step, explain, with_undo=with_undo)
        report.add_step_outcome(row)
        if running is not None:
            done, gone = report.states[State.DONE], report.states[State.GONE]
            counts = {"done": done, "gone": gone, "failed": report.states.total() - done - gone}
            running.save_progress(counts=counts, progress={"failed": report.problems[:_PROBLEMS_KEPT]})
        if not reachable:
            return


def get_job_error_formatter(running: RunningJob) -> Callable[[BrokerError], str]:
    """The formatter hides the broker's URL if the user who started the job has access to only some vhosts."""
    if running.params["whole"]:
        return lambda error: error.detail
    return lambda _error: "The broker rejected the request or is unreachable."
