"""Operations on many things at once: a few while the person waits, more of them in a job with progress."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import asdict, dataclass, field
from typing import Any, Final

from django.db import transaction

from brokers.jobs import services as jobs
from brokers.jobs.models import Job
from brokers.jobs.running_job import RunningJob
from brokers.rabbitmq.errors import BrokerError, NotFoundError, UnreachableError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.operation import Operation, Step
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker
from dashboard.accounts.audit import Act, Actor, ActRefusedError
from dashboard.acting import failures
from dashboard.acting.messages import refuse_while_replayed
from dashboard.acting.operations import EMPTIES, IN_TRAIL, BatchResult, audited, keep_way_back, note_result, with_reason

KIND: Final = "operations.many"
# More than these go on in a job.
AT_ONCE: Final = 50
_SAID: Final = 3


@dataclass(slots=True)
class Tally:
    """What became of some things so far. `gone`: they had ended or were deleted meanwhile."""

    total: int
    done: int = 0
    gone: int = 0
    failed: list[str] = field(default_factory=list)
    # Steps as JSON.
    undo: list[dict[str, Any]] = field(default_factory=list)

    @property
    def answered(self) -> int:
        """How many there was an answer for."""
        return self.done + self.gone + len(self.failed)

    @property
    def way_back(self) -> list[Step]:
        """The steps that undo what was done."""
        return [Step(**step) for step in self.undo]

    def report(self, operation: Operation) -> str:
        """Say what was done, what failed, and what was skipped."""
        what = operation.things if self.total != 1 else operation.things.removesuffix("s")
        if self.done == self.total:
            return f"{operation.verb}: {self.total:,} {what}, all done."
        sentences = [f"{operation.verb}: {self.done:,} of {self.total:,} {what} done."]
        if self.gone:
            sentences.append(f"{self.gone:,} {'was' if self.gone == 1 else 'were'} gone already.")
        if self.failed:
            sentences.append(f"{len(self.failed):,} failed. {' '.join(self.failed[:_SAID])}")
        if self.answered < self.total:
            sentences.append(f"{self.total - self.answered:,} skipped.")
        return " ".join(sentences)

    def do(
        self,
        broker: Broker,
        calls: OperationCalls,
        operation: Operation,
        values: Mapping[str, Any],
        explain: Callable[[BrokerError], str],
    ) -> bool:
        """Do one more. One that fails doesn't keep the others; False where the broker can't be reached."""
        try:
            if operation.name in EMPTIES:
                refuse_while_replayed(broker, values["vhost"], values["name"])
            before = calls.before(operation, values)
            calls.do(operation, values, before.record)
        except NotFoundError:
            self.gone += 1
        except (BrokerError, ActRefusedError) as error:
            why = explain(error) if isinstance(error, BrokerError) else str(error)
            self.failed.append(f"{values['name']}: {why}")
            return not isinstance(error, UnreachableError)
        else:
            self.done += 1
            self.undo += map(asdict, before.undo)
        return True


def run_many(
    actor: Actor, broker: Broker, operation: Operation, targets: Sequence[Mapping[str, Any]]
) -> BatchResult | Job:
    """Do an operation to several things of one vhost: one entry in the audit trail, which undoes them together.

    Returns the job that does it where there are many. Raises InvalidValuesError, RefusedError (403) and
    ActRefusedError.
    """
    every = [with_reason(actor, operation.read(target)) for target in targets]
    names = [values["name"] for values in every]
    place = {"vhost": every[0]["vhost"], "name": names[0] if len(names) == 1 else f"{len(names):,} at once"}
    with audited(actor, broker, operation.name, operation, place, names=names[:IN_TRAIL]) as (done, calls):
        if len(every) > AT_ONCE:
            return _queue(actor, broker, operation, every, done)
        tally = Tally(len(every))
        for values in every:
            if not tally.do(
                broker, calls, operation, values, lambda error: failures.explain(actor.rights, broker, error)
            ):
                break
        undoable = keep_way_back(done, tally.way_back)
        note_result(done, calls, tally.way_back if undoable else ())
        done.sentence = tally.report(operation)
        if len(tally.failed) == len(every):
            raise ActRefusedError(done.sentence)
    return BatchResult(done.entry_id, done.sentence, undoable, tuple(tally.failed))


def _queue(actor: Actor, broker: Broker, operation: Operation, every: Sequence[Mapping[str, Any]], done: Act) -> Job:
    params = {
        "operation": operation.name,
        "vhost": every[0]["vhost"],
        "every": list(every),
        "whole": actor.rights.sees_whole(broker.pk),
    }
    with transaction.atomic():
        title = f"{operation.verb} {len(every):,} {operation.things}"
        job = jobs.create(KIND, title=title, broker=broker, params=params, by_whom=actor.who)
        done.goes_on_in(job)
    return job


def run(running: RunningJob) -> None:
    """Do the rest of a job's operations."""
    params, broker = running.params, running.job.broker
    if broker is None or running.job.audit_id is None:
        raise ActRefusedError("The broker was removed.")
    operation = OPERATIONS[params["operation"]]
    tally = Tally(len(params["every"]))
    for name, value in running.progress.items():
        setattr(tally, name, value)
    calls = OperationCalls(acting_client(broker))
    hidden = f"{broker.name} refused this, or can't be reached."
    try:
        for values in params["every"][tally.answered :]:
            running.check()
            reached = tally.do(
                broker, calls, operation, values, lambda error: error.sentence if params["whole"] else hidden
            )
            counts = {"done": tally.done, "gone": tally.gone}
            running.save(
                counts={**counts, "failed": len(tally.failed)},
                progress={**counts, "failed": tally.failed, "undo": tally.undo},
            )
            if not reached:
                break
    finally:
        entry = Act(running.job.audit_id)
        if keep_way_back(entry, tally.way_back):
            note_result(entry, calls, tally.way_back)
        running.sentence = tally.report(operation)
