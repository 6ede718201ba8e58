"""The list of policies, the page of one policy, and the dialog that saves one."""

from __future__ import annotations

from http import HTTPStatus
from typing import Any

from django.http import HttpRequest, HttpResponse, QueryDict
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_safe

from brokers import leases
from brokers.rabbitmq.operations.operation import InvalidValuesError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.rabbitmq.structs import Policy
from brokers.registry.models import Broker
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.operation_rights import may
from dashboard.accounts.rights import Rights, rights_for
from dashboard.acting import operations as acting
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.forms.policy import KEYS, PolicyForm, digest_of, values_of
from dashboard.in_place import page_behind
from dashboard.lists.page import closed_vhosts
from dashboard.pages.confirmation import confirmation_page, consent_of
from dashboard.pages.operations import tell_done
from dashboard.queries.activity import recent_activity
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.operations.places import vhosts_of
from dashboard.queries.policies.preview import preview_changes
from dashboard.queries.policies.reading import Policies, read_policies
from dashboard.queries.policies.rows import policy_rows
from dashboard.templatetags.addresses import link

_TARGETS_SHOWN = 200


def _read(rights: Rights, broker: Broker, vhost: str) -> Policies:
    if vhost:
        check_vhost(rights, broker, vhost)
    [facts] = facts_of(rights, leases.now_ms(), [broker.pk])
    return read_policies(rights, broker, facts, vhost)


def _object_kind(params: QueryDict) -> str:
    """Return the name that operations use for the `kind` in a URL."""
    return "operator_policy" if params.get("kind") == "operator" else "policy"


@never_cache
@require_safe
def policy_list(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the policies of `vhost`, or of all vhosts. With `queue`, also show which policies match that name."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    vhost, queue = request.GET.get("vhost", ""), request.GET.get("queue", "")
    # These two URLs were released before a policy had its own page and dialog.
    if name := request.GET.get("policy"):
        return redirect(link("pages:policy", broker.pk, vhost=vhost, name=name, kind=request.GET.get("kind", "")))
    if "new" in request.GET:
        return redirect(link("pages:policy_edit", broker.pk, vhost=vhost))
    policies = _read(rights, broker, vhost)

    def can_create(kind: str) -> bool:
        operation = OPERATIONS[f"{kind}.set"]
        return may(rights, operation, broker.pk, vhost) if vhost else bool(vhosts_of(rights, broker.pk, operation))

    context = {
        "broker": broker,
        "vhost": vhost,
        "policies": policies,
        "closed": closed_vhosts(policies.facts, vhost),
        "rows": policy_rows(rights, policies, operator=False),
        "operator_rows": policy_rows(rights, policies, operator=True),
        "can_create": can_create("policy"),
        "can_create_operator": can_create("operator_policy"),
        "queue": queue,
        "matches": policies.matches(queue) if queue and vhost else (),
    }
    return render(request, "policies/list.html", context)


@never_cache
@require_safe
def policy_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the policy `name` in `vhost`, with the objects that it applies to and its recent changes."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    vhost, name, kind = request.GET.get("vhost", ""), request.GET.get("name", ""), _object_kind(request.GET)
    check_vhost(rights, broker, vhost)
    policies = _read(rights, broker, vhost)
    rows = policy_rows(rights, policies, operator=kind != "policy")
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
        "activity": recent_activity(rights, broker.pk, vhost, "policy", name),
    }
    status = HTTPStatus.OK if row or policies.problem else HTTPStatus.NOT_FOUND
    return render(request, "policies/page.html", context, status=status)


@never_cache
@require_http_methods(["GET", "POST"])
def policy_edit(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the policy form with a preview, and save it. A GET with the form's fields only updates the preview.

    The URL selects what the form starts with: the policy `name`, a `copy` of one, or one `queue` or `exchange`.
    """
    actor = by_request(request)
    broker = broker_or_404(actor.rights, broker_id)
    params = request.POST or request.GET
    vhost, operator = params.get("vhost", ""), params.get("kind") == "operator"
    operation = OPERATIONS[f"{_object_kind(params)}.set"]
    policies = _read(actor.rights, broker, vhost)
    vhosts = [] if request.GET.get("vhost") else vhosts_of(actor.rights, broker.pk, operation)
    policy: Policy | None
    if request.method == "POST" or "pattern" in params:
        form = PolicyForm(params, vhosts=vhosts, is_new=not params.get("policy"))
        policy = form.entered()
    else:
        policy, stored = _initial_policy(policies, params, operator=operator)
        hidden = {"kind": params.get("kind", ""), "policy": stored.name if stored else "", "stored": digest_of(stored)}
        form = PolicyForm(initial={**values_of(policy), **hidden}, vhosts=vhosts, is_new=stored is None)
        policy = policy if policy.name and policy.keys else None
    back = page_behind(request) or link("pages:policies", broker.pk, vhost=request.GET.get("vhost", ""))
    allowed = may(actor.rights, operation, broker.pk, vhost) if vhost else bool(vhosts)
    context: dict[str, Any] = {"broker": broker, "form": form, "keys": KEYS, "back": back, "allowed": allowed}
    context |= {"operator": operator, "problem": policies.problem, "is_complete": policy is not None}
    try:
        if policy is not None and not policies.problem:
            context["changes"] = preview_changes(policies, policy, operator=operator)
            # The name may belong to a policy that the form was not opened for.
            if request.method == "POST" and form.check_unchanged(policies.find(policy.name, operator=operator)):
                tell_done(request, broker, acting.run(actor, broker, operation, values_of(policy), consent_of(request)))
                return redirect(back)
            if allowed:
                context["preview"] = acting.preview(actor, broker, operation, values_of(policy), patient=False)
    except ConfirmationRequiredError as error:
        return confirmation_page(request, error, back, offers_back=True)
    except (InvalidValuesError, ActRefusedError) as error:
        if request.method == "POST":
            form.add_problems(error.errors if isinstance(error, InvalidValuesError) else {"": str(error)})
        else:
            context["preview_problem"] = str(error)
    status = HTTPStatus.UNPROCESSABLE_ENTITY if request.method == "POST" else HTTPStatus.OK
    return render(request, "policies/edit.html", context, status=status)


def _initial_policy(policies: Policies, params: QueryDict, *, operator: bool) -> tuple[Policy, Policy | None]:
    """Return what the form starts with, and the stored policy that it edits, if any."""
    if stored := policies.find(params.get("name", ""), operator=operator):
        return stored, stored
    if original := policies.find(params.get("copy", ""), operator=operator):
        return Policy(**{**values_of(original), "name": ""}), None
    for kind in ("queue", "exchange"):
        if params.get(kind) and not operator:
            draft = policies.draft_for(params.get(kind, ""), kind)
            return draft, draft if draft in policies.regular else None
    return Policy(vhost=policies.vhost, name=params.get("name", ""), apply_to="queues"), None


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/policies", policy_list, name="policies"),
    path("brokers/<id:broker_id>/policy", policy_page, name="policy"),
    path("brokers/<id:broker_id>/policy/edit", policy_edit, name="policy_edit"),
]
