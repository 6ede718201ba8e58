"""Previews and saves the operator policy that removes a dead-letter queue's delivery limit."""

from contextlib import suppress
from dataclasses import replace
from typing import Final

from brokers.core import clock
from brokers.core.database_id import read_database_id
from brokers.messages.followed.models import AutoScanQueue, CollectedQueue
from brokers.messages.models import UnlimitedQueue
from brokers.messages.reading.delivery_limit.permanent_policy import CANNOT_APPLY, LimitPolicyPlan, plan_limit_policy
from brokers.messages.reading.delivery_limit.policy_verification import (
    PolicyIgnoredError,
    delete_policy,
    save_policy,
    verify_policy,
)
from brokers.messages.reading.queue_lock import QueueBusyError, get_read_progress
from brokers.messages.reading.queues import facts
from brokers.messages.reading.queues.counts import fetch_live_counts
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.operations.operation import Operation
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.policies.copies import build_limit_policy_name, get_copied_settings
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, audit_limit_policy
from dashboard.accounts.guards import require_vhost_access
from dashboard.common.confirmations.contract import Consent
from dashboard.common.failures import convert_broker_errors
from dashboard.messages.actions.policy_copies import remove_replaced_copy
from dashboard.operations.actions import operations

SET_POLICY = OPERATIONS["operator_policy.set"]
_HAS_CONSUMERS: Final = "The queue has consumers, which could retry a failing message forever without a delivery limit."
_IS_BEING_READ: Final = "Warren is reading the queue, so it can’t check for other consumers. Try again afterward."


def preview_limit_policy(actor: Actor, broker: Broker, vhost: str, queue: str) -> LimitPolicyPlan:
    """Plan the policy from the broker's current state. Raises RefusedError and ActionRefusedError."""
    require_vhost_access(actor.rights, broker, vhost)
    with convert_broker_errors(actor.rights, broker):
        info = facts.fetch_reported_queue_info(broker, vhost, queue, 1)
        if info.facts.delivery_limit is not None:
            info = fetch_live_counts(broker, vhost, queue, info)
        obstacle = ""
        if info.facts.consumers:
            obstacle = _HAS_CONSUMERS if get_read_progress(broker, vhost, queue) is None else _IS_BEING_READ
        plan = plan_limit_policy(info, obstacle)
        if plan.policy is None:
            return plan
        if plan.is_operator_policy:
            return replace(plan, can_apply=facts.can_set_operator_policies(broker))
        return replace(plan, can_apply=facts.can_set_policies(broker))


def get_operation(plan: LimitPolicyPlan) -> Operation:
    return SET_POLICY if plan.is_operator_policy else OPERATIONS["policy.set"]


def describe_missing_access(plan: LimitPolicyPlan) -> str:
    return CANNOT_APPLY if plan.is_operator_policy else "Warren’s management user lacks the policymaker tag."


def require_policy_permission(actor: Actor, broker: Broker, vhost: str, queue: str) -> None:
    """Raises RefusedError, and records the refusal in the audit log."""
    values = {"vhost": vhost, "name": build_limit_policy_name(queue)}
    operations.require_permission(actor, broker, SET_POLICY.name, SET_POLICY, values)


def apply_limit_policy(
    actor: Actor, broker: Broker, vhost: str, queue: str, consent: Consent
) -> operations.OperationResult:
    """Save the policy, with the permission, audit entry and undo of any other policy.

    Raises RefusedError and ActionRefusedError. Updating a copy to a lower length limit can drop messages, and then
    raises ConfirmationRequiredError.
    """
    require_policy_permission(actor, broker, vhost, queue)
    plan = preview_limit_policy(actor, broker, vhost, queue)
    if plan.policy is None:
        raise ActionRefusedError(f"{plan.remedy} Nothing was changed.")
    if not plan.can_apply:
        raise ActionRefusedError(f"{describe_missing_access(plan)} Run this instead: {plan.command}")
    result = operations.run(actor, broker, get_operation(plan), plan.values, consent)
    place = {"broker": broker, "vhost": vhost, "queue": queue}
    is_followed = any(rule.matches(vhost, queue) for rule in broker.auto_scan_rules.all())
    state = {
        "source": plan.source.name if plan.source else "",
        "settings": get_copied_settings(plan.source),
        # This leaves the user time to add a rule for an empty queue.
        "removable_ms": 0 if is_followed else clock.now_ms() + clock.HOUR_MS,
        "current_ms": clock.now_ms(),
        "database_id": read_database_id(),
        "problem": "",
    }
    with convert_broker_errors(actor.rights, broker):
        _verify_or_revert(broker, queue, plan.policy, None if plan.is_operator_policy else plan.copy)
        UnlimitedQueue.objects.update_or_create(state, broker=broker, vhost=vhost, queue=queue)
        if plan.copy:
            # After a running read, the periodic check removes the copy.
            with suppress(QueueBusyError):
                remove_replaced_copy(broker, vhost, queue)
    # A queue that the limit blocked is due again.
    AutoScanQueue.objects.filter(**place).update(fingerprint="", has_qualified=False, reason="", remedy="")
    CollectedQueue.objects.filter(**place).update(attempted_ms=0)
    return result


def _verify_or_revert(broker: Broker, queue: str, saved: Policy, former_copy: Policy | None) -> None:
    operator = former_copy is None
    try:
        verify_policy(broker, queue, saved, operator=operator)
    except PolicyIgnoredError as error:
        with audit_limit_policy("remove" if operator else "update", broker, saved, operator=operator) as done:
            if former_copy:
                save_policy(broker, former_copy)
            else:
                delete_policy(broker, saved, operator=True)
            done.detail = f"{error.detail} Warren reverted the change."
        raise ActionRefusedError(f"{done.detail} {error.remedy}") from error
