"""The list of policies, the page of one policy, and the dialog that saves one."""

from http import HTTPStatus
from typing import Any

from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_safe

from brokers.core import clock
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.operations.operation import InvalidValuesError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.operation_permissions import can_run_operation
from dashboard.accounts.rights import Rights, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import parse_posted_confirmation, render_confirmation_page
from dashboard.common.lists.page import find_inaccessible_vhosts
from dashboard.common.metrics.facts import list_broker_states
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.tags.urls import link
from dashboard.operations.actions import operations as acting
from dashboard.operations.forms.policy import KEYS, PolicyForm, compute_policy_digest, policy_to_form_values
from dashboard.operations.queries.navigation import list_allowed_vhosts
from dashboard.operations.queries.policies.preview import preview_policy_effects
from dashboard.operations.queries.policies.reading import Policies, fetch_policies
from dashboard.operations.queries.policies.rows import build_policy_rows
from dashboard.operations.views.operations import flash_operation_result
from dashboard.timeline.queries import TimelineTarget
from dashboard.timeline.views.timeline import build_activity_context

_TARGETS_SHOWN = 200


def _load_policies(rights: Rights, broker: Broker, vhost: str, *, live_targets: bool = False) -> Policies:
    if vhost:
        require_vhost_access(rights, broker, vhost)
    [facts] = list_broker_states(rights, clock.now_ms(), [broker.pk])
    return fetch_policies(rights, broker, facts, vhost, live_targets=live_targets)


def _get_policy_kind(params: QueryDict) -> str:
    return "operator_policy" if params.get("kind") == "operator" else "policy"


@require_safe
def policy_list(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the policies of one vhost or all. If the URL names a queue, also show which policies match it."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    vhost, queue = request.GET.get("vhost", ""), request.GET.get("queue", "")
    policies = _load_policies(rights, broker, vhost)

    def can_create(kind: str) -> bool:
        operation = OPERATIONS[f"{kind}.set"]
        if vhost:
            return can_run_operation(rights, operation, broker.pk, vhost)
        return bool(list_allowed_vhosts(rights, broker.pk, operation))

    context = {
        "broker": broker,
        "vhost": vhost,
        "policies": policies,
        "closed": find_inaccessible_vhosts(policies.facts, vhost),
        "rows": build_policy_rows(rights, policies, operator=False),
        "operator_rows": build_policy_rows(rights, policies, operator=True),
        "can_create": can_create("policy"),
        "can_create_operator": can_create("operator_policy"),
        "queue": queue,
        "matches": policies.list_matching_policies(queue) if queue and vhost else (),
    }
    return render(request, "operations/policies/list.html", context)


@require_safe
def policy_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a policy, its recent changes, and the objects that it applies to."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    vhost, name, kind = request.GET.get("vhost", ""), request.GET.get("name", ""), _get_policy_kind(request.GET)
    require_vhost_access(rights, broker, vhost)
    policies = _load_policies(rights, broker, vhost)
    rows = build_policy_rows(rights, policies, operator=kind != "policy")
    row = next((row for row in rows if (row.coverage.policy.vhost, row.coverage.policy.name) == (vhost, name)), None)
    context = {
        "broker": broker,
        "vhost": vhost,
        "name": name,
        "kind": "" if kind == "policy" else "operator",
        "delete_operation": f"{kind}.delete",
        "policies": policies,
        "row": row,
        "shown": _TARGETS_SHOWN,
        **build_activity_context(request, TimelineTarget(broker.pk, vhost, kind, name)),
    }
    status = HTTPStatus.OK if row or policies.problem else HTTPStatus.NOT_FOUND
    return render(request, "operations/policies/page.html", context, status=status)


@require_http_methods(["GET", "POST"])
def edit_policy(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the policy form with a preview of its effect, and save the policy on POST.

    These query parameters prefill the form:

    - `name`: an existing policy to edit.
    - `copy`: an existing policy to duplicate.
    - `queue` or `exchange`: the one object that the policy should match.

    To update the preview without saving, the page submits the form with GET.
    """
    actor = get_request_actor(request)
    broker = get_broker_or_404(actor.rights, broker_id)
    params = request.POST or request.GET
    vhost, operator = params.get("vhost", ""), params.get("kind") == "operator"
    operation = OPERATIONS[f"{_get_policy_kind(params)}.set"]
    policies = _load_policies(actor.rights, broker, vhost, live_targets=True)
    vhosts = [] if request.GET.get("vhost") else list_allowed_vhosts(actor.rights, broker.pk, operation)
    policy: Policy | None
    if request.method == "POST" or "pattern" in params:
        form = PolicyForm(params, vhosts=vhosts, is_new=not params.get("policy"))
        policy = form.get_entered_policy()
    else:
        policy, stored = _get_initial_and_existing_policy(policies, params, operator=operator)
        hidden = {
            "kind": params.get("kind", ""),
            "policy": stored.name if stored else "",
            "stored": compute_policy_digest(stored),
        }
        form = PolicyForm(initial={**policy_to_form_values(policy), **hidden}, vhosts=vhosts, is_new=stored is None)
        policy = policy if policy.name and policy.keys else None
    back = get_dialog_parent_url(request) or link("pages:policies", broker.pk, vhost=request.GET.get("vhost", ""))
    allowed = can_run_operation(actor.rights, operation, broker.pk, vhost) if vhost else bool(vhosts)
    context: dict[str, Any] = {"broker": broker, "form": form, "keys": KEYS, "back": back, "allowed": allowed}
    context |= {"operator": operator, "problem": policies.problem, "is_complete": policy is not None}
    try:
        if policy is not None and not policies.problem:
            context["changes"] = preview_policy_effects(policies, policy, operator=operator)
            values = policy_to_form_values(policy)
            # The name may belong to a policy that the form was not opened for.
            existing = policies.find_policy(policy.name, operator=operator)
            if request.method == "POST" and form.validate_no_concurrent_edit(existing):
                done = acting.run(actor, broker, operation, values, parse_posted_confirmation(request))
                flash_operation_result(request, broker, done)
                return redirect(back)
            if allowed:
                context["preview"] = acting.preview_operation(actor, broker, operation, values, patient=False)
    except ConfirmationRequiredError as error:
        return render_confirmation_page(request, error, back, offers_back=True)
    except (InvalidValuesError, ActionRefusedError) as error:
        if request.method == "POST":
            form.add_errors(error.errors if isinstance(error, InvalidValuesError) else {"": str(error)})
        else:
            context["preview_problem"] = str(error)
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "operations/policies/edit.html", context, status=status)


def _get_initial_and_existing_policy(
    policies: Policies, params: QueryDict, *, operator: bool
) -> tuple[Policy, Policy | None]:
    """Return a pair: the policy to prefill the form with, and the existing policy being edited (None for a new one)."""
    if stored := policies.find_policy(params.get("name", ""), operator=operator):
        return stored, stored
    if original := policies.find_policy(params.get("copy", ""), operator=operator):
        return Policy(**{**policy_to_form_values(original), "name": ""}), None
    for kind in ("queue", "exchange"):
        if params.get(kind) and not operator:
            draft = policies.build_draft_policy(params.get(kind, ""), kind)
            return draft, draft if draft in policies.regular else None
    return Policy(vhost=policies.vhost, name=params.get("name", ""), apply_to="queues"), None


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/policies", policy_list, name="policies"),
    path("brokers/<id:broker_id>/policy", policy_page, name="policy"),
    path("brokers/<id:broker_id>/policy/edit", edit_policy, name="policy_edit"),
]
