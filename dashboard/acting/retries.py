"""Building and testing a retry on a broker, each as one act with one entry in the audit trail."""

from __future__ import annotations

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.calls import OperationCalls
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.connections import acting_client
from brokers.registry.models import Broker
from brokers.topology.reading import forget
from brokers.topology.retry import Retry
from brokers.topology.retry_trial import Trial, copy_of, run_trial
from dashboard.accounts.audit import Actor, ActRefusedError, act
from dashboard.accounts.operation_rights import needs
from dashboard.acting.failures import explain
from dashboard.acting.operations import OperationResult, note_result


def build(actor: Actor, broker: Broker, retry: Retry) -> OperationResult:
    """Declare what a retry needs, then set the queue's policy. Raises RefusedError (403) and ActRefusedError.

    Undoing it takes the policy back. Messages that wait then still come back to the queue.
    """
    *declared, last = retry.steps
    policy = OPERATIONS[last.operation]
    values = policy.read(last.values)
    intent = {"steps": [{"operation": step.operation, "values": step.values} for step in retry.steps]}
    vhost = values["vhost"]
    try:
        with act(
            actor, "retry.build", **needs(policy), broker=broker, vhost=vhost, subject=retry.queue, intent=intent
        ) as done:
            calls = OperationCalls(acting_client(broker))
            for step in declared:
                operation = OPERATIONS[step.operation]
                calls.do(operation, operation.read(step.values), None)
            before = calls.before(policy, values)
            done.note(
                undo=[{"operation": step.operation, "values": step.values} for step in before.undo],
                after_undo=_what_stays(retry),
            )
            calls.do(policy, values, before.record)
            note_result(done, calls, before.undo)
            tries = len(retry.waits_ms)
            often = "once" if tries == 1 else f"up to {tries} times"
            done.sentence = f"{retry.queue} now retries a rejected message {often}."
    except BrokerError as error:
        raise ActRefusedError(explain(actor.rights, broker, error)) from error
    finally:
        forget(broker)
    return OperationResult(done.entry_id, done.sentence, bool(before.undo))


def _what_stays(retry: Retry) -> str:
    """Say what an undo leaves on the broker."""
    if not retry.rooms:
        return f"The queue {retry.letters} stays."
    return (
        f"The queues and exchanges whose names begin with {retry.queue}.retry stay, so that waiting messages still "
        f"come back. Delete them when those queues are empty. The queue {retry.letters} stays too."
    )


def send_test_message(actor: Actor, broker: Broker, vhost: str, retry: Retry) -> Trial:
    """Send a message through a temporary copy of a retry. Raises RefusedError, ActRefusedError, RetryRefusedError."""
    copy, right = copy_of(retry, vhost), needs(OPERATIONS["policy.set"])
    try:
        with act(
            actor, "retry.test", **right, broker=broker, vhost=vhost, subject=retry.queue, intent={"copy": copy.queue}
        ) as done:
            trial = run_trial(broker, vhost, copy)
            done.sentence = f"The test message {'went' if trial.passed else 'did not go'} as planned."
    except BrokerError as error:
        raise ActRefusedError(explain(actor.rights, broker, error)) from error
    finally:
        forget(broker)
    return trial
