"""API endpoints for permission trials."""

from http import HTTPStatus
from typing import Any

from django.http import HttpRequest, HttpResponse
from ninja import Query, Router, Status

from brokers.access.models import Trial
from brokers.access.trials.lifecycle import select_running_trials
from brokers.core.large_tables import match_unindexed
from dashboard.access.actions import trials as acting
from dashboard.access.api.trial_schemas import AccessTrial, AllowedOperation, serialize_trial
from dashboard.access.queries.edits.trial import get_running_trial_or_404
from dashboard.accounts.api.auth import get_api_actor, get_api_rights
from dashboard.accounts.guards import get_broker_and_require_role, get_plan_or_404
from dashboard.accounts.rights import Role
from dashboard.core.api.schemas import Page, PageQuery, build_page
from dashboard.core.config.base_path import API_ROOT

router = Router(tags=["access"])
_TRIALS = "/brokers/{id:broker_id}/access/trials"
_TRIAL = f"{_TRIALS}/{{id:trial_id}}"


@router.post(
    "/brokers/{id:broker_id}/access/plans/{id:plan_id}/trial",
    response={201: AccessTrial},
    summary="Start a trial",
    operation_id="start_access_trial",
)
def start_trial(request: HttpRequest, response: HttpResponse, broker_id: int, plan_id: int) -> Status[AccessTrial]:
    """Start checking observed operations against a plan, without changing the broker.

    Requires the administrator role on the broker.
    """
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.ADMINISTRATOR)
    trial = acting.start_trial(get_api_actor(request), get_plan_or_404(broker, plan_id))
    response.headers["Location"] = f"{API_ROOT}/brokers/{broker.pk}/access/trials/{trial.pk}"
    return Status(HTTPStatus.CREATED, serialize_trial(trial))


@router.get(_TRIALS, response=Page[AccessTrial], summary="List trials", operation_id="list_access_trials")
def list_trials(request: HttpRequest, broker_id: int, query: Query[PageQuery]) -> dict[str, Any]:
    """List the running trials, newest first. Requires the operator role on the broker."""
    broker = get_broker_and_require_role(get_api_rights(request), broker_id, Role.OPERATOR)
    trials = select_running_trials().filter(match_unindexed("plan__broker", broker.pk))
    return build_page(request, query, [serialize_trial(trial) for trial in trials[query.page_slice]], trials.count())


@router.get(_TRIAL, response=AccessTrial, summary="Get a trial", operation_id="get_access_trial")
def get_trial(request: HttpRequest, broker_id: int, trial_id: int) -> AccessTrial:
    """Return what a running trial's plan would have refused. Requires the operator role on the broker."""
    return serialize_trial(_get_trial(request, broker_id, trial_id, Role.OPERATOR))


@router.post(
    f"{_TRIAL}/allow",
    response={200: AccessTrial, 204: None},
    summary="Allow an operation in a trial",
    operation_id="allow_access_trial_operation",
)
def allow_operation(
    request: HttpRequest, broker_id: int, trial_id: int, body: AllowedOperation
) -> Status[AccessTrial | None]:
    """Revise a trial's plan so that it allows a listed operation. Requires the administrator role on the broker.

    Returns 204 if no changes are left, which ends the trial.
    """
    trial = _get_trial(request, broker_id, trial_id)
    if acting.allow_operation(get_api_actor(request), trial, body.key, with_configure=body.configure) is None:
        return Status(HTTPStatus.NO_CONTENT, None)
    return Status(HTTPStatus.OK, serialize_trial(_get_trial(request, broker_id, trial_id)))


@router.post(f"{_TRIAL}/refresh", response=AccessTrial, summary="Refresh a trial", operation_id="refresh_access_trial")
def refresh_trial(request: HttpRequest, broker_id: int, trial_id: int) -> AccessTrial:
    """Plan a trial's changes again and keep its observations. Requires the administrator role on the broker."""
    acting.refresh_trial(get_api_actor(request), _get_trial(request, broker_id, trial_id))
    return serialize_trial(_get_trial(request, broker_id, trial_id))


@router.delete(_TRIAL, response={204: None}, summary="Stop a trial", operation_id="stop_access_trial")
def stop_trial(request: HttpRequest, broker_id: int, trial_id: int) -> Status[None]:
    """Stop a trial without applying its plan. Requires the administrator role on the broker."""
    acting.stop_trial(get_api_actor(request), _get_trial(request, broker_id, trial_id))
    return Status(HTTPStatus.NO_CONTENT, None)


def _get_trial(request: HttpRequest, broker_id: int, trial_id: int, role: Role = Role.ADMINISTRATOR) -> Trial:
    return get_running_trial_or_404(get_broker_and_require_role(get_api_rights(request), broker_id, role), trial_id)
