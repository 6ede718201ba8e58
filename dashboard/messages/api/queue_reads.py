"""API endpoints that predict a scan, and remove a dead-letter queue's delivery limit."""

from typing import Any, Final

from django.http import HttpRequest
from ninja import Router, Schema
from pydantic import Field

from brokers.messages.index.store import MAX_MESSAGES
from brokers.messages.reading.delivery_limit.permanent_policy import LimitPolicyPlan, LimitPolicyState
from brokers.messages.reading.lock_cleanup import find_leftover_temporary_policy
from brokers.messages.reading.peek.reach import plan_scan
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import require_permission
from dashboard.accounts.rights import Permission
from dashboard.common.confirmations.api import Confirmable, PreviewOut
from dashboard.common.failures import convert_broker_errors
from dashboard.messages.actions.limit_policy import (
    apply_limit_policy,
    get_operation,
    preview_limit_policy,
    require_policy_permission,
)
from dashboard.messages.api.message_schemas import LookPlan, serialize_peek_plan
from dashboard.messages.api.messages import convert_peek_errors_to_http, get_broker_vhost_and_name
from dashboard.operations.actions.operations import preview_operation

router = Router(tags=["dead letters"])
_QUEUE: Final = "/brokers/{id:broker_id}/queues/{vhost}/{name}"


class ScanPlan(Schema):
    """How a scan would read a queue, and how far it would get."""

    plan: LookPlan
    ready: int = Field(description="The number of ready messages.")
    predicted: int = Field(description="About how many messages a scan would read, given the broker's free memory.")
    complete: bool = Field(description="If false, collect or archive the messages to reach all of them.")
    limit_reason: str = Field(description="Why the scan would stop early. Otherwise empty.")
    caveat: str = Field(description="Why the scan may read fewer messages than predicted. Otherwise empty.")


class LimitPolicy(Schema):
    """The operator policy that removes one queue's delivery limit."""

    state: LimitPolicyState = Field(
        description="`overridden`: the queue has a limit again. `outdated`: a policy copy needs an update."
    )
    detail: str
    policy: dict[str, Any] | None = Field(
        description="The operator policy that would be saved, or an outdated copy's update. Otherwise null."
    )
    copied_from: str | None = Field(description="If the queue has a policy copy, the policy that it copied.")
    can_apply: bool = Field(description="Whether there is a policy to save, and Warren may save it.")
    command: str = Field(description="A `rabbitmqctl` command that saves the same policy.")
    alternative: str = Field(description="A `rabbitmqctl` command for a regular policy that you can manage instead.")
    preview: PreviewOut | None = Field(None, description="After a dry run, the messages that saving would drop.")
    entry: int | None = Field(None, description="After saving, the audit log entry, which can be undone.")


@router.get(f"{_QUEUE}/scan/plan", operation_id="plan_scan", response=ScanPlan, summary="Predict a scan")
def predict_scan(request: HttpRequest, broker_id: int, vhost: str, name: str) -> dict[str, Any]:
    """Predict how far a scan would get, without reading any messages. Requires the permission to peek."""
    broker, place, queue = get_broker_vhost_and_name(request, broker_id, vhost, name)
    rights = get_api_rights(request)
    require_permission(rights, Permission.PEEK, broker, place, queue)
    with convert_peek_errors_to_http(), convert_broker_errors(rights, broker):
        (info, plan), reach = plan_scan(broker, place, queue, MAX_MESSAGES)
    return {
        "plan": serialize_peek_plan(plan, info.facts, queue, find_leftover_temporary_policy(broker, place, queue)),
        "ready": reach.ready,
        "predicted": reach.count,
        "complete": reach.is_complete,
        "limit_reason": reach.describe(),
        "caveat": reach.caveat,
    }


@router.get(
    f"{_QUEUE}/limit-policy", operation_id="get_limit_policy", response=LimitPolicy, summary="Check a delivery limit"
)
def get_limit_policy(request: HttpRequest, broker_id: int, vhost: str, name: str) -> dict[str, Any]:
    """Return whether a policy for this queue alone can remove its delivery limit, or needs an update."""
    place = get_broker_vhost_and_name(request, broker_id, vhost, name)
    with convert_peek_errors_to_http():
        return _serialize_plan(preview_limit_policy(get_api_actor(request), *place))


@router.post(
    f"{_QUEUE}/limit-policy", operation_id="save_limit_policy", response=LimitPolicy, summary="Remove a delivery limit"
)
def save_limit_policy(request: HttpRequest, broker_id: int, vhost: str, name: str, body: Confirmable) -> dict[str, Any]:
    """Save the operator policy, unless the queue needs no change. Requires the administrator role on the broker.

    It replaces a policy copy. Warren removes it once the queue is gone, or is empty and not followed. If you
    delete it earlier, the next requeue can destroy the queue's messages. The response is 409 if an operator policy
    can't remove the limit, or if the unconfirmed update of an outdated copy would drop messages.
    """
    actor = get_api_actor(request)
    broker, place, queue = get_broker_vhost_and_name(request, broker_id, vhost, name)
    require_policy_permission(actor, broker, place, queue)
    with convert_peek_errors_to_http():
        plan = preview_limit_policy(actor, broker, place, queue)
    answer = _serialize_plan(plan)
    if body.dry_run and plan.policy is not None:
        answer["preview"] = PreviewOut.from_preview(
            actor, preview_operation(actor, broker, get_operation(plan), plan.values)
        )
    if body.dry_run or plan.state in {LimitPolicyState.APPLIED, LimitPolicyState.NOT_NEEDED}:
        return answer
    result = apply_limit_policy(actor, broker, place, queue, body.to_consent())
    saved = LimitPolicyPlan(LimitPolicyState.APPLIED, result.detail)
    return _serialize_plan(saved) | {"entry": result.entry_id}


def _serialize_plan(plan: LimitPolicyPlan) -> dict[str, Any]:
    return {
        "state": plan.state,
        "detail": plan.detail,
        "policy": plan.values or None,
        "copied_from": plan.source.name if plan.source else None,
        "can_apply": plan.can_apply,
        "command": plan.command,
        "alternative": plan.alternative,
    }
