"""Imports definitions into a broker in batches, then checks that the broker applied them."""

from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any, Final

from brokers.access.member_changes import list_imported_access_steps
from brokers.core.units.plurals import format_count_with_noun
from brokers.rabbitmq.definitions.comparison import Difference, Status, compare_definitions
from brokers.rabbitmq.definitions.import_calls import import_records_and_yield_failures
from brokers.rabbitmq.definitions.import_plan import Batch, plan_import, plan_user_restore
from brokers.rabbitmq.definitions.sections import QUEUES, USERS, VHOSTS
from brokers.rabbitmq.errors import BrokerError, NotFoundError, RejectedError, truncate_as_single_line
from brokers.rabbitmq.operations.operation import InvalidValuesError
from brokers.rabbitmq.secrets import hide_secrets
from dashboard.accounts.audit import ActionRefusedError, Actor, AuditedAction
from dashboard.cluster.actions.definitions import fetch_definitions_for_comparison
from dashboard.operations.actions.monitoring_access import grant_monitoring_access
from dashboard.operations.actions.steps import StepRunner

_MAX_FAILURES: Final = 100


@dataclass(slots=True)
class ImportResult:
    """The outcome of an import. `applied` counts the changes found on the broker, or is None if the check failed."""

    entry_id: int | None
    total: int
    applied: int | None = None
    failures: list[str] = field(default_factory=list)
    message: str = ""


class DefinitionsImporter:
    """Sends definitions to a broker in batches.

    `position` is the index of the next batch. Sending a batch twice is harmless, so an import can resume from a saved
    position after a crash.
    """

    def __init__(self, runner: StepRunner, vhost: str, differences: Sequence[Difference], *, sees_whole: bool) -> None:
        self.runner, self.broker, self.vhost, self.sees_whole = runner, runner.broker, vhost, sees_whole
        self.total = len(differences)
        self.batches = plan_import(differences)
        self.position = 0
        # Error messages, keyed by `Difference.key`.
        self.errors: dict[str, str] = {}
        # The reason why the import stopped early, if it did.
        self.stopped = ""

    @property
    def sent_object_count(self) -> int:
        """The number of objects in the batches that were sent."""
        return sum(len(batch.differences) for batch in self.batches[: self.position])

    def send_next_batch(self) -> bool:
        """Send the next batch. Return False if all batches were already sent or an error stopped the import."""
        if self.stopped or self.position == len(self.batches):
            return False
        batch = self.batches[self.position]
        try:
            self._send_batch(batch)
        except (BrokerError, ActionRefusedError) as error:
            self.stopped = f"Stopped at {batch.label}: {self._describe_error(error)}"
        self.position += 1
        return True

    def _send_batch(self, batch: Batch) -> None:
        # Each batch has two positions in the undo log: one for undo steps recorded here, and one for the runner's.
        runner, position, first = self.runner, 2 * self.position, batch.differences[0]
        if batch.step is None:
            runner.record_undo(position, batch.label, batch.build_undo_steps())
            steps = list_imported_access_steps({first.section.name: [row.record for row in batch.differences]})
            with runner.change_access(steps):
                for difference, error in import_records_and_yield_failures(runner.calls.client, batch.differences):
                    self._record_rejected_definition(difference, error)
            runner.mark_step_done(position)
            return
        # The operation that deletes a user has no undo of its own.
        deletes_user = first.section is USERS
        if deletes_user:
            runner.record_undo(
                position, batch.label, plan_user_restore(runner.calls.fetch_json, first.object_definition)
            )
        try:
            runner.run(position + 1, batch.step)
        except (RejectedError, NotFoundError, InvalidValuesError) as error:
            self._record_rejected_definition(first, error)
        if deletes_user:
            runner.mark_step_done(position)

    def _record_rejected_definition(self, difference: Difference, error: Exception) -> None:
        self.errors[difference.key] = self._describe_error(error)
        if len(self.errors) >= _MAX_FAILURES:
            raise ActionRefusedError(
                f"RabbitMQ has rejected {_MAX_FAILURES} objects. Correct the file and import again."
            )

    def _describe_error(self, error: Exception) -> str:
        if isinstance(error, RejectedError):
            text = f"RabbitMQ rejected it: {error.reason.rstrip('.')}."
        elif isinstance(error, BrokerError):
            text = error.detail if self.sees_whole else f"{self.broker.name} refused the request or is unreachable."
        else:
            text = str(error)
        return str(hide_secrets(text))

    def verify_import_and_build_result(self, actor: Actor) -> ImportResult:
        """Check which changes the broker applied, because RabbitMQ can skip a definition and still report success."""
        sent = [difference for batch in self.batches[: self.position] for difference in batch.differences]
        result = ImportResult(self.runner.entry_id, self.total)
        notes = [self.stopped, *self.runner.notes]
        try:
            missing = self._find_unapplied_changes(sent)
        except BrokerError as error:
            result.failures = [self._describe_failure(row) for row in sent if row.key in self.errors]
            summary = f"Outcome unknown: {len(sent):,} of {format_change_count(self.total)} sent, but the check failed."
            notes.append(f"{self._describe_error(error)} Compare again to see what is missing.")
        else:
            result.applied = len(sent) - len(missing)
            self._audit_changes({row.key for row in missing})
            failed = [row for row in missing if not self.stopped or row.key in self.errors]
            result.failures = [self._describe_failure(row) for row in failed[: 10 * _MAX_FAILURES]]
            summary = f"{result.applied:,} of {format_change_count(self.total)} applied."
            summary += f" {len(failed):,} failed." if failed else ""
            absent = {row.name for row in missing if row.section is VHOSTS}
            created = [row.name for row in sent if row.section is VHOSTS and row.status is Status.NEW]
            notes.append(grant_monitoring_access(actor, self.broker, [name for name in created if name not in absent]))
        result.message = " ".join(filter(None, [summary, *notes]))
        return result

    def _audit_changes(self, not_applied: set[str]) -> None:
        """Record the applied changes in the audit log, except those that `StepRunner` has already recorded."""
        rows = (row for batch in self.batches[: self.position] if batch.step is None for row in batch.differences)
        AuditedAction(self.runner.entry_id).record_changes(
            (row.current, row.record, format_object_name(row, self.vhost)) for row in rows if row.key not in not_applied
        )

    def _find_unapplied_changes(self, sent: Sequence[Difference]) -> list[Difference]:
        document: dict[str, list[Any]] = {}
        for difference in sent:
            if difference.record is not None:
                document.setdefault(difference.section.name, []).append(difference.record)
        after = compare_definitions(document, fetch_definitions_for_comparison(self.broker, self.vhost))
        extra = {
            (row.section, row.section.get_record_identity(row.object_definition))
            for row in after.filter_by_status(Status.EXTRA)
        }
        return [
            row
            for row in sent
            if (identity := (row.section, row.section.get_record_identity(row.object_definition))) in extra
            or (row.record is not None and identity not in after.matching)
        ]

    def _describe_failure(self, difference: Difference) -> str:
        reason = self.errors.get(difference.key) or _explain_skipped_object(difference)
        return f"{format_object_name(difference, self.vhost)}: {reason}"


def _explain_skipped_object(difference: Difference) -> str:
    queue = difference.record if difference.section is QUEUES else None
    is_replicated = queue and queue["arguments"].get("x-queue-type") in {"quorum", "stream"}
    if queue and is_replicated and (queue["auto_delete"] or not queue["durable"]):
        return "RabbitMQ skipped it: a quorum queue or a stream must be durable, and can't be auto-delete."
    return "RabbitMQ reported no error, but the broker still differs."


def format_object_name(difference: Difference, vhost: str) -> str:
    """Return an object's kind and name, and its vhost if the import covers the whole broker."""
    where = f" in {difference.vhost}" if difference.vhost and not vhost else ""
    return truncate_as_single_line(f"{difference.section.label} {difference.name}{where}", 800)


def format_change_count(count: int) -> str:
    """Format a number of changes, such as "1 change" or "1,200 changes"."""
    return format_count_with_noun(count, "change")
