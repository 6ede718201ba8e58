"""Sending an import batch by batch, and checking what the broker has afterward."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from brokers.rabbitmq.definitions.comparison import Difference, Status, compare
from brokers.rabbitmq.definitions.import_calls import send_records
from brokers.rabbitmq.definitions.import_plan import Batch, plan_import, restore_user_steps
from brokers.rabbitmq.definitions.sections import USERS, VHOSTS
from brokers.rabbitmq.errors import BrokerError, NotFoundError, RejectedError, clipped
from brokers.rabbitmq.operations.operation import InvalidValuesError
from brokers.rabbitmq.secrets import hide_secrets
from dashboard.accounts.audit import Actor, ActRefusedError
from dashboard.acting.definitions import read_target
from dashboard.acting.monitoring_access import grant_monitoring_access
from dashboard.acting.steps import StepRunner

_MAX_FAILURES: Final = 100


@dataclass(slots=True)
class ImportResult:
    """The outcome of an import. `applied` counts the changes that the broker has afterward, and None is unknown."""

    entry_id: int | None
    total: int
    applied: int | None = None
    failures: list[str] = field(default_factory=list)
    message: str = ""


class ImportRun:
    """One import. After a crash it resumes at `position`, since sending a chunk twice is harmless."""

    def __init__(self, runner: StepRunner, vhost: str, differences: Sequence[Difference], *, sees_whole: bool) -> None:
        self.runner, self.broker, self.vhost, self.sees_whole = runner, runner.broker, vhost, sees_whole
        self.total = len(differences)
        self.batches = plan_import(differences)
        self.position = 0
        # By `Difference.key`.
        self.errors: dict[str, str] = {}
        # Why the rest is skipped.
        self.stopped = ""

    @property
    def sent(self) -> int:
        """The number of objects in the batches that were sent."""
        return sum(len(batch.differences) for batch in self.batches[: self.position])

    def send_next(self) -> bool:
        """Send one batch. Return False if there was none left to send."""
        if self.stopped or self.position == len(self.batches):
            return False
        batch = self.batches[self.position]
        try:
            self._send(batch)
        except (BrokerError, ActRefusedError) as error:
            self.stopped = f"Stopped at {batch.label}: {self._explain(error)}"
        self.position += 1
        return True

    def _send(self, batch: Batch) -> None:
        # Each batch has two positions in the undo log: one for undo steps recorded here, and one for the runner's.
        runner, position, first = self.runner, 2 * self.position, batch.differences[0]
        if batch.step is None:
            runner.record_undo(position, batch.label, batch.undo_steps())
            for difference, error in send_records(runner.calls.client, batch.differences):
                self._reject(difference, error)
            runner.finish(position)
            return
        # The operation that deletes a user has no undo of its own.
        deletes_user = first.section is USERS
        if deletes_user:
            runner.record_undo(position, batch.label, restore_user_steps(runner.calls.read, first.subject))
        try:
            runner.run(position + 1, batch.step)
        except (RejectedError, NotFoundError, InvalidValuesError) as error:
            self._reject(first, error)
        if deletes_user:
            runner.finish(position)

    def _reject(self, difference: Difference, error: Exception) -> None:
        self.errors[difference.key] = self._explain(error)
        if len(self.errors) >= _MAX_FAILURES:
            raise ActRefusedError(f"RabbitMQ has rejected {_MAX_FAILURES} objects. Correct the file and import again.")

    def _explain(self, error: Exception) -> str:
        if isinstance(error, RejectedError):
            text = f"RabbitMQ rejected it: {error.reason.rstrip('.')}."
        elif isinstance(error, BrokerError):
            text = error.sentence if self.sees_whole else f"{self.broker.name} refused the request or is unreachable."
        else:
            text = str(error)
        return str(hide_secrets(text))

    def finish(self, actor: Actor) -> ImportResult:
        """Read the broker again to learn the outcome: RabbitMQ reports success for some records that it skips."""
        sent = [difference for batch in self.batches[: self.position] for difference in batch.differences]
        result = ImportResult(self.runner.entry_id, self.total)
        notes = [self.stopped]
        try:
            missing = self._not_applied(sent)
        except BrokerError as error:
            result.failures = [self._failure(row) for row in sent if row.key in self.errors]
            summary = f"Outcome unknown: {len(sent):,} of {count_changes(self.total)} sent, but the check failed."
            notes.append(f"{self._explain(error)} Compare again to see what is missing.")
        else:
            result.applied = len(sent) - len(missing)
            failed = [row for row in missing if not self.stopped or row.key in self.errors]
            result.failures = [self._failure(row) for row in failed[: 10 * _MAX_FAILURES]]
            summary = f"{result.applied:,} of {count_changes(self.total)} applied."
            summary += f" {len(failed):,} failed." if failed else ""
            absent = {row.name for row in missing if row.section is VHOSTS}
            created = [row.name for row in sent if row.section is VHOSTS and row.status is Status.NEW]
            notes.append(grant_monitoring_access(actor, self.broker, [name for name in created if name not in absent]))
        result.message = " ".join(filter(None, [summary, *notes]))
        return result

    def _not_applied(self, sent: Sequence[Difference]) -> list[Difference]:
        document: dict[str, list[Any]] = {}
        for difference in sent:
            if difference.record is not None:
                document.setdefault(difference.section.name, []).append(difference.record)
        after = compare(document, read_target(self.broker, self.vhost))
        extra = {(row.section, row.section.identity(row.subject)) for row in after.with_status(Status.EXTRA)}
        return [
            row
            for row in sent
            if (identity := (row.section, row.section.identity(row.subject))) in extra
            or (row.record is not None and identity not in after.matching)
        ]

    def _failure(self, difference: Difference) -> str:
        reason = self.errors.get(difference.key, "RabbitMQ reported no error, but the broker still differs.")
        return f"{full_name(difference, self.vhost)}: {reason}"


def full_name(difference: Difference, vhost: str) -> str:
    """Return an object's kind and name, with its vhost in an import into the whole broker."""
    where = f" in {difference.vhost}" if difference.vhost and not vhost else ""
    return clipped(f"{difference.section.label} {difference.name}{where}", 800)


def count_changes(count: int) -> str:
    """Return "1 change" or "1,200 changes"."""
    return f"{count:,} change{'s' * (count != 1)}"
