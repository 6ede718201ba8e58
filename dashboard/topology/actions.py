"""Audited actions that set up and test delayed retries for a queue."""

from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from brokers.topology.reading import invalidate_topologies
from brokers.topology.retry import RetryPlan
from brokers.topology.retry_trial import RetryTestResult, plan_temporary_retry_setup, run_retry_test
from dashboard.accounts.audit import ActionRefusedError, Actor, act
from dashboard.accounts.operation_permissions import get_requirements
from dashboard.common.confirmations.allowance import Allowance
from dashboard.common.failures import explain_broker_error
from dashboard.operations.actions.operations import OperationResult
from dashboard.operations.actions.steps import StepRunner


def set_up_delayed_retries(actor: Actor, broker: Broker, retry: RetryPlan) -> OperationResult:
    """Set up delayed retries for a queue by declaring the retry queues and exchanges and setting its policy.

    Undoing this action reverts only the policy. The retry queues and exchanges are kept, so that messages waiting for a
    retry can still return to the original queue.

    Raises RefusedError (403) and ActionRefusedError.
    """
    *declared, last = retry.steps
    policy, vhost = OPERATIONS[last.operation], last.values["vhost"]
    steps = [{"operation": step.operation, "values": step.values} for step in retry.steps]
    intent = {"steps": steps, "after_undo": _describe_undo(retry)}
    try:
        with act(
            actor,
            "retry.build",
            **get_requirements(policy),
            broker=broker,
            vhost=vhost,
            subject=retry.queue,
            intent=intent,
        ) as done:
            # Building a retry must not destroy any message.
            with StepRunner(broker, done.entry_id, Allowance()) as runner:
                for position, step in enumerate(declared):
                    runner.run(position, step, with_undo=False)
                row = runner.run(len(declared), last)
            tries = len(retry.waits_ms)
            often = "once" if tries == 1 else f"up to {tries} times"
            done.detail = f"{retry.queue} now retries a rejected message {often}."
    except BrokerError as error:
        raise ActionRefusedError(explain_broker_error(actor.rights, broker, error)) from error
    finally:
        invalidate_topologies(broker)
    return OperationResult(done.entry_id, done.detail, bool(row.sealed_undo))


def _describe_undo(retry: RetryPlan) -> str:
    """Describe what undoing a retry setup does to rejected messages, and which queues and exchanges remain."""
    kept = _describe_objects_left_after_undo(retry)
    if not retry.would_drop_rejected_messages_if_undone:
        return kept
    dropped = f"{retry.queue} has no dead-letter exchange, so rejected messages are dropped from now on"
    return f"{dropped}, including those that are waiting for a retry and fail again. {kept}"


def _describe_objects_left_after_undo(retry: RetryPlan) -> str:
    if not retry.rooms:
        return f"The queue {retry.dead_letter_queue} is kept."
    return (
        f"The queues and exchanges named {retry.queue}.retry… are kept, so delayed messages are still "
        f"retried. Delete them once the queues are empty. The queue {retry.dead_letter_queue} is also kept."
    )


def send_test_message(actor: Actor, broker: Broker, vhost: str, retry: RetryPlan) -> RetryTestResult:
    """Test a retry setup by sending a message through temporary copies of its queues and exchanges.

    Raises RefusedError, ActionRefusedError and RetryRefusedError.
    """
    copy, right = plan_temporary_retry_setup(retry, vhost), get_requirements(OPERATIONS["policy.set"])
    try:
        with act(
            actor, "retry.test", **right, broker=broker, vhost=vhost, subject=retry.queue, intent={"copy": copy.queue}
        ) as done:
            trial = run_retry_test(broker, vhost, copy)
            done.detail = f"The retry test {'passed' if trial.passed else 'failed'}."
    except BrokerError as error:
        raise ActionRefusedError(explain_broker_error(actor.rights, broker, error)) from error
    finally:
        invalidate_topologies(broker)
    return trial
