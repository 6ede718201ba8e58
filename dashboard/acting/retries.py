"""Building and testing a retry on a broker, each as one act with one entry in the audit trail."""

from __future__ import annotations

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from brokers.topology.reading import forget
from brokers.topology.retry import Retry
from brokers.topology.retry_trial import Trial, copy_of, run_trial
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.operation_rights import needs
from dashboard.acting.failures import explain
from dashboard.acting.operations import OperationResult
from dashboard.acting.steps import StepRunner
from dashboard.confirmations.allowance import Allowance


def build(actor: Actor, broker: Broker, retry: Retry) -> OperationResult:
    """Declare what a retry needs, then set the queue's policy. Raises RefusedError (403) and ActRefusedError.

    Undoing it takes the policy back. Messages that wait then still come back to the queue.
    """
    *declared, last = retry.steps
    policy, vhost = OPERATIONS[last.operation], last.values["vhost"]
    steps = [{"operation": step.operation, "values": step.values} for step in retry.steps]
    intent = {"steps": steps, "after_undo": _describe_undo(retry)}
    try:
        with act(
            actor, "retry.build", **needs(policy), broker=broker, vhost=vhost, subject=retry.queue, intent=intent
        ) as done:
            # Building a retry must not destroy any message.
            with StepRunner(broker, done.entry_id, Allowance()) as runner:
                for position, step in enumerate(declared):
                    runner.run(position, step, with_undo=False)
                row = runner.run(len(declared), last)
            tries = len(retry.waits_ms)
            often = "once" if tries == 1 else f"up to {tries} times"
            done.sentence = f"{retry.queue} now retries a rejected message {often}."
    except BrokerError as error:
        raise ActRefusedError(explain(actor.rights, broker, error)) from error
    finally:
        forget(broker)
    return OperationResult(done.entry_id, done.sentence, bool(row.sealed_undo))


def _describe_undo(retry: Retry) -> str:
    """Return what happens to rejected messages after an undo, and what stays on the broker."""
    if not retry.undo_drops_rejected:
        return _what_stays(retry)
    dropped = f"{retry.queue} has no dead-letter exchange, so rejected messages are dropped from now on"
    return f"{dropped}, including those that are waiting for a retry and fail again. {_what_stays(retry)}"


def _what_stays(retry: Retry) -> str:
    """Say what an undo leaves on the broker."""
    if not retry.rooms:
        return f"The queue {retry.letters} is kept."
    return (
        f"The queues and exchanges named {retry.queue}.retry… are kept, so delayed messages are still "
        f"retried. Delete them once the queues are empty. The queue {retry.letters} is also kept."
    )


def send_test_message(actor: Actor, broker: Broker, vhost: str, retry: Retry) -> Trial:
    """Send a message through a temporary copy of a retry. Raises RefusedError, ActRefusedError, RetryRefusedError."""
    copy, right = copy_of(retry, vhost), needs(OPERATIONS["policy.set"])
    try:
        with act(
            actor, "retry.test", **right, broker=broker, vhost=vhost, subject=retry.queue, intent={"copy": copy.queue}
        ) as done:
            trial = run_trial(broker, vhost, copy)
            done.sentence = f"The retry test {'passed' if trial.passed else 'failed'}."
    except BrokerError as error:
        raise ActRefusedError(explain(actor.rights, broker, error)) from error
    finally:
        forget(broker)
    return trial
