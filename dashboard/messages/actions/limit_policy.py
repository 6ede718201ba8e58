"""Previews and saves the permanent policy that removes a dead-letter queue's delivery limit."""

from __future__ import annotations

from brokers.core import clock
from brokers.core.database_id import read_database_id
from brokers.messages.auto_scans.models import AutoScanQueue, CollectedQueue
from brokers.messages.delivery_limit.permanent_policy import LimitPolicyPlan, fetch_limit_policy_plan
from brokers.messages.delivery_limit.policy_verification import (
    PolicyIgnoredError,
    delete_policy,
    save_policy,
    verify_policy,
)
from brokers.messages.models import PolicyCopy
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.policies.copies import build_limit_policy_name, get_copied_settings
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, Actor, audit_policy_copy
from dashboard.accounts.guards import require_vhost_access
from dashboard.common.confirmations.contract import Consent
from dashboard.common.failures import convert_broker_errors
from dashboard.operations.actions import operations

SET_POLICY = OPERATIONS["policy.set"]


def preview_limit_policy(actor: Actor, broker: Broker, vhost: str, queue: str) -> LimitPolicyPlan:
    """Raises RefusedError and ActionRefusedError."""
    require_vhost_access(actor.rights, broker, vhost)
    with convert_broker_errors(actor.rights, broker):
        return fetch_limit_policy_plan(broker, vhost, queue)


def require_policy_permission(actor: Actor, broker: Broker, vhost: str, queue: str) -> None:
    """Raises RefusedError, and records the refusal in the audit log."""
    values = {"vhost": vhost, "name": build_limit_policy_name(queue)}
    operations.require_permission(actor, broker, SET_POLICY.name, SET_POLICY, values)


def apply_limit_policy(
    actor: Actor, broker: Broker, vhost: str, queue: str, consent: Consent
) -> operations.OperationResult:
    """Create or update the policy, with the permission, audit entry and undo of any other policy.

    Raises RefusedError and ActionRefusedError. An update that copies a lower length limit can drop messages, and then
    raises ConfirmationRequiredError.
    """
    require_policy_permission(actor, broker, vhost, queue)
    plan = preview_limit_policy(actor, broker, vhost, queue)
    if plan.policy is None:
        raise ActionRefusedError(f"{plan.detail} Nothing was changed.")
    if not plan.can_apply:
        raise ActionRefusedError(
            f"Warren’s management user lacks the policymaker tag. Run this instead: {plan.command}"
        )
    result = operations.run(actor, broker, SET_POLICY, plan.values, consent)
    with convert_broker_errors(actor.rights, broker):
        _verify_or_revert(broker, queue, plan.policy, plan.current)
    place = {"broker": broker, "vhost": vhost, "queue": queue}
    is_followed = any(rule.matches(vhost, queue) for rule in broker.auto_scan_rules.all())
    state = {
        "source": plan.copied.name if plan.copied else "",
        "settings": get_copied_settings(plan.policy),
        # This leaves the user time to add a rule for an empty queue.
        "removable_ms": 0 if is_followed else clock.now_ms() + clock.HOUR_MS,
        "current_ms": clock.now_ms(),
        "database_id": read_database_id(),
        "problem": "",
    }
    PolicyCopy.objects.update_or_create(state, broker=broker, vhost=vhost, queue=queue)
    # A queue that the limit blocked is due again.
    AutoScanQueue.objects.filter(**place).update(fingerprint="", has_qualified=False, reason="", remedy="")
    CollectedQueue.objects.filter(**place).update(attempted_ms=0)
    return result


def _verify_or_revert(broker: Broker, queue: str, saved: Policy, previous: Policy | None) -> None:
    try:
        verify_policy(broker, queue, saved)
    except PolicyIgnoredError as error:
        replaced = previous if previous and previous.name == saved.name else None
        with audit_policy_copy("update" if replaced else "remove", broker, saved) as done:
            if replaced:
                save_policy(broker, replaced)
            else:
                delete_policy(broker, saved)
            done.detail = f"{error.detail} Warren reverted the change."
        raise ActionRefusedError(f"{done.detail} {error.remedy}") from error
