"""API endpoints that plan, apply and undo changes to a broker's users and permissions."""

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from ninja import Router, Status

from brokers.access.models import Plan
from brokers.access.plans.edits import EditError, parse_edits
from dashboard.access.actions import plans as acting
from dashboard.access.actions.confirmation import get_name_required_to_confirm
from dashboard.access.api.plan_schemas import Confirmation, PlanGiven, PlanItem, serialize_plan
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_and_require_role, get_plan_or_404
from dashboard.accounts.rights import Role
from dashboard.common.confirmations.api import PreviewOut
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import build_json_response
from dashboard.core.config.base_path import API_ROOT
from dashboard.messages.api.message_schemas import Previewed

router = Router(tags=["access"])


@router.post(
    "/brokers/{id:broker_id}/access/plans",
    operation_id="plan_access",
    response={201: PlanItem},
    summary="Create an access plan",
)
def plan_access(request: HttpRequest, response: HttpResponse, broker_id: int, body: PlanGiven) -> Status[PlanItem]:
    """Preview edits to users, vhosts, permissions and limits. The broker is not changed until the plan is applied.

    Requires the administrator role on the broker.
    """
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.ADMINISTRATOR)
    try:
        edits = parse_edits([edit.model_dump(exclude_unset=True) for edit in body.edits])
        plan = acting.plan_edits(get_api_actor(request), broker, edits)
    except EditError as error:
        place = f"edits.{error.number - 1}" if error.number else "edits"
        name = f"{place}.{error.field}" if error.field else place
        raise ProblemError(422, errors={name: error.detail}) from error
    response.headers["Location"] = f"{API_ROOT}/brokers/{broker.pk}/access/plans/{plan.pk}"
    return Status(HTTPStatus.CREATED, serialize_plan(plan))


@router.get(
    "/brokers/{id:broker_id}/access/plans/{id:plan_id}",
    operation_id="get_access_plan",
    response=PlanItem,
    summary="Get an access plan",
)
def get_access_plan(request: HttpRequest, broker_id: int, plan_id: int) -> PlanItem:
    """Return a plan of permission changes, with its effects and outcome. Requires the operator role on the broker."""
    return serialize_plan(
        _get_plan_or_404(request, broker_id, plan_id, Role.OPERATOR), member=get_api_actor(request).who
    )


@router.post(
    "/brokers/{id:broker_id}/access/plans/{id:plan_id}/apply",
    operation_id="apply_access_plan",
    response=PlanItem | Previewed,
    summary="Apply an access plan",
)
def apply_access_plan(
    request: HttpRequest, broker_id: int, plan_id: int, body: Confirmation | None = None
) -> HttpResponse:
    """Apply the changes in a plan that haven't been applied yet. Requires the administrator role on the broker.

    A long plan continues in the background. Poll the plan until its state is no longer `applying`. If the plan
    generates passwords, they appear only in this response.

    Connections that lose their vhost, or consume from a queue that they may no longer read, are closed.
    `connection_check` lists the other affected connections, which stay open unless you send `close_connections`.

    With `dry_run`, nothing is applied, and the response shows how many messages the plan would delete.

    Returns 409 if the broker changed after the plan was created, or if the plan needs confirmation and `confirm` is
    missing or wrong.
    """
    plan = _get_plan_or_404(request, broker_id, plan_id, Role.ADMINISTRATOR)
    user, body = get_api_actor(request), body or Confirmation(confirm="")
    if body.dry_run:
        preview = acting.preview_message_loss(user, plan, close_connections=body.close_connections)
        return build_json_response(Previewed(preview=PreviewOut.from_preview(user, preview)).model_dump(mode="json"))
    name = get_name_required_to_confirm(plan)
    if name and body.confirm.strip() != name.strip():
        raise ProblemError(409, f"This change requires confirmation. Send {name} as `confirm`. Nothing changed.")
    applied = acting.apply_plan(user, plan, body.to_consent(), close_connections=body.close_connections)
    # Bypass Ninja's serialization, which would try the other response schema and write the passwords to a debug log.
    return build_json_response(serialize_plan(applied.plan, applied.passwords).model_dump(mode="json"))


@router.post(
    "/brokers/{id:broker_id}/access/plans/{id:plan_id}/undo",
    operation_id="undo_access_plan",
    response={201: PlanItem},
    summary="Create an undo plan",
)
def undo_access_plan(request: HttpRequest, response: HttpResponse, broker_id: int, plan_id: int) -> Status[PlanItem]:
    """Create a new plan that reverts the given plan's changes. Nothing changes until you apply the new plan.

    Requires the administrator role on the broker.
    """
    plan = acting.create_undo_plan(
        get_api_actor(request), _get_plan_or_404(request, broker_id, plan_id, Role.ADMINISTRATOR)
    )
    response.headers["Location"] = f"{API_ROOT}/brokers/{plan.broker_id}/access/plans/{plan.pk}"
    return Status(HTTPStatus.CREATED, serialize_plan(plan))


def _get_plan_or_404(request: HttpRequest, broker_id: int, plan_id: int, role: Role) -> Plan:
    return get_plan_or_404(get_broker_and_require_role(get_api_rights(request), broker_id, role), plan_id)
