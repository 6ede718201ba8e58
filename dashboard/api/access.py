"""`/brokers/{id}/access/plans`: editing who may do what on a broker."""

from __future__ import annotations

from http import HTTPStatus

from django.http import HttpRequest, HttpResponse
from ninja import Router, Status

from brokers.access.models import Plan
from brokers.access.plans.edits import EditError, edits_of
from dashboard.accounts.guards import broker_for, plan_or_404
from dashboard.accounts.rights import Role
from dashboard.acting import access as acting
from dashboard.acting.access_confirmation import name_to_confirm
from dashboard.api.access_shapes import Confirmation, PlanGiven, PlanItem, plan_item
from dashboard.api.auth import actor, rights
from dashboard.api.confirmation import PreviewOut
from dashboard.api.message_shapes import Previewed
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import plain, refuse_unknown

router = Router(tags=["access"])


@router.post("/brokers/{id:broker_id}/access/plans", response={201: PlanItem}, summary="Create an access plan")
def plan_access(request: HttpRequest, response: HttpResponse, broker_id: int, body: PlanGiven) -> Status[PlanItem]:
    """Preview edits to users, vhosts, permissions and limits. The broker is not changed until the plan is applied.

    Requires the administrator role on the broker.
    """
    refuse_unknown(request)
    broker = broker_for(rights(request), broker_id, Role.ADMINISTRATOR)
    try:
        edits = edits_of([edit.model_dump(exclude_unset=True) for edit in body.edits])
        plan = acting.plan_edits(actor(request), broker, edits)
    except EditError as error:
        place = f"edits.{error.number - 1}" if error.number else "edits"
        name = f"{place}.{error.field}" if error.field else place
        raise ProblemError(422, errors={name: error.sentence}) from error
    response.headers["Location"] = f"/api/v1/brokers/{broker.pk}/access/plans/{plan.pk}"
    return Status(HTTPStatus.CREATED, plan_item(plan))


@router.get("/brokers/{id:broker_id}/access/plans/{id:plan_id}", response=PlanItem, summary="Get an access plan")
def get_access_plan(request: HttpRequest, broker_id: int, plan_id: int) -> PlanItem:
    """Return a plan with its effects and its outcome. Requires the operator role on the broker."""
    refuse_unknown(request)
    return plan_item(_plan(request, broker_id, plan_id, Role.OPERATOR))


@router.post(
    "/brokers/{id:broker_id}/access/plans/{id:plan_id}/apply",
    response=PlanItem | Previewed,
    summary="Apply an access plan",
)
def apply_access_plan(
    request: HttpRequest, broker_id: int, plan_id: int, body: Confirmation | None = None
) -> HttpResponse:
    """Apply the plan's remaining changes. Requires the administrator role on the broker.

    A long plan continues in the background: poll the plan until its state is no longer `applying`. New passwords appear
    only in this response. Returns 409 if the broker changed after the plan was created, or if `confirm` is missing. A
    dry run counts the messages in the vhosts that the plan deletes.
    """
    refuse_unknown(request)
    plan = _plan(request, broker_id, plan_id, Role.ADMINISTRATOR)
    user, body = actor(request), body or Confirmation(confirm="")
    if body.dry_run:
        return plain(Previewed(preview=PreviewOut.of(user, acting.preview(user, plan))).model_dump(mode="json"))
    name = name_to_confirm(plan)
    if name and body.confirm.strip() != name.strip():
        raise ProblemError(409, f"This change requires confirmation. Send {name} as `confirm`. Nothing changed.")
    applied = acting.apply(user, plan, body.consent())
    # Not left to Ninja: trying the other response schema would put the passwords into a debug log.
    return plain(plan_item(applied.plan, applied.passwords).model_dump(mode="json"))


@router.post(
    "/brokers/{id:broker_id}/access/plans/{id:plan_id}/undo", response={201: PlanItem}, summary="Create an undo plan"
)
def undo_access_plan(request: HttpRequest, response: HttpResponse, broker_id: int, plan_id: int) -> Status[PlanItem]:
    """Create a plan that reverts this one. Apply the new plan like any other.

    Requires the administrator role on the broker.
    """
    refuse_unknown(request)
    plan = acting.undo(actor(request), _plan(request, broker_id, plan_id, Role.ADMINISTRATOR))
    response.headers["Location"] = f"/api/v1/brokers/{plan.broker_id}/access/plans/{plan.pk}"
    return Status(HTTPStatus.CREATED, plan_item(plan))


def _plan(request: HttpRequest, broker_id: int, plan_id: int, role: Role) -> Plan:
    return plan_or_404(broker_for(rights(request), broker_id, role), plan_id)
