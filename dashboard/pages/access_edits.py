"""The pages under /brokers/<id>/access that edit: the form, a plan with its outcome, and the history."""

from __future__ import annotations

from http import HTTPStatus

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.access.models import Plan, PlanState
from brokers.access.plans.edits import OPERATIONS, EditError
from brokers.access.plans.plan_runner import current_state
from brokers.access.plans.plan_storage import edits_in
from brokers.rabbitmq.errors import BrokerError
from dashboard.accounts.audit import ActRefusedError, by_request
from dashboard.accounts.guards import broker_for, plan_or_404
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting import access as acting
from dashboard.confirmations.contract import ConfirmationRequiredError
from dashboard.forms.access import NewPasswordForm
from dashboard.forms.access_edit import AccessEditForm, read_problem, stored_records
from dashboard.pages.confirmation import consent_of, prompt_for
from dashboard.queries.access_edits.history import history_page
from dashboard.queries.access_edits.plan import plan_page


@never_cache
@require_http_methods(["GET", "POST"])
def edit(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Enter an edit and plan it. The query string fills the form: `operation`, and the edit's own fields."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    entered = (request.POST if request.method == "POST" else request.GET).dict()
    operation = entered.get("operation", "")
    operation = operation if operation in OPERATIONS else "set_permissions"
    records = stored_records(broker)
    form = AccessEditForm(records, operation, entered, posted=request.method == "POST")
    if request.headers.get("HX-Target") == "edit-values":
        if not form.has_current:
            return HttpResponse(status=HTTPStatus.NO_CONTENT)
        return render(request, "access_edits/values.html", {"form": AccessEditForm(records, operation, form.keys)})
    problem = ""
    if form.is_valid():
        try:
            plan = acting.plan_edits(by_request(request), broker, form.edits)
        except EditError as error:
            form.add_problems({error.field: error.sentence})
        except ActRefusedError as error:
            problem = str(error)
        except BrokerError as error:
            problem = f"{error.sentence} {error.remedy}".strip()
        else:
            return redirect("pages:access_plan", broker.pk, plan.pk)
    context = {
        "broker": broker,
        "form": form,
        "problem": problem or " ".join(map(str, form.non_field_errors())),
        "unread": read_problem(broker),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors or problem else HTTPStatus.OK
    return render(request, "access_edits/edit.html", context, status=status)


@never_cache
@require_safe
def show_plan(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    """Show what a plan means, and what became of it."""
    broker = broker_for(rights_for(request), broker_id, Role.OPERATOR)
    return _plan(request, plan_or_404(broker, plan_id))


@never_cache
@require_POST
def apply(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    """Apply a plan. New passwords are on the answer to this request, and on no other page."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    plan = plan_or_404(broker, plan_id)
    try:
        password = request.POST.get("password", "")
        applied = acting.apply(by_request(request), plan, consent_of(request), password=password)
    except ConfirmationRequiredError as error:
        return _plan(request, plan, rejected=error)
    except ActRefusedError as error:
        return _plan(request, plan_or_404(broker, plan_id), problem=str(error))
    if applied.passwords:
        return _plan(request, plan_or_404(broker, plan_id), passwords=applied.passwords)
    return redirect("pages:access_plan", broker.pk, plan.pk)


@require_POST
def again(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    """Plan the same edits again, against the broker's current state."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    try:
        plan = acting.plan_edits(by_request(request), broker, edits_in(plan_or_404(broker, plan_id)))
    except (ActRefusedError, EditError) as error:
        messages.warning(request, str(error))
        return redirect("pages:access_plan", broker.pk, plan_id)
    return redirect("pages:access_plan", broker.pk, plan.pk)


@require_POST
def undo(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    """Create the plan that undoes this one, and show it."""
    broker = broker_for(rights_for(request), broker_id, Role.ADMINISTRATOR)
    try:
        plan = acting.undo(by_request(request), plan_or_404(broker, plan_id))
    except ActRefusedError as error:
        messages.warning(request, str(error))
        return redirect("pages:access_plan", broker.pk, plan_id)
    return redirect("pages:access_plan", broker.pk, plan.pk)


@never_cache
@require_safe
def history(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List changes of access, or with `from` and `to` the difference between two moments."""
    broker = broker_for(rights_for(request), broker_id, Role.OPERATOR)
    changes = history_page(broker, request.GET.dict(), timezone.get_current_timezone(), timezone.now())
    return render(request, "access_edits/history.html", {"broker": broker, "history": changes})


def _plan(
    request: HttpRequest,
    plan: Plan,
    *,
    problem: str = "",
    passwords: dict[str, str] | None = None,
    rejected: ConfirmationRequiredError | None = None,
) -> HttpResponse:
    may_edit, prompt = rights_for(request).may(Role.ADMINISTRATOR, plan.broker_id), None
    if may_edit and current_state(plan) in {PlanState.PLANNED, PlanState.STOPPED}:
        try:
            preview = rejected.preview if rejected else acting.preview(by_request(request), plan)
            prompt = prompt_for(request, rejected or preview) if preview.needs_confirmation else None
        except ActRefusedError as error:
            problem = problem or str(error)
    context = {
        "broker": plan.broker,
        "page": plan_page(plan),
        "prompt": prompt,
        "may_edit": may_edit,
        "password_form": NewPasswordForm() if acting.gets_password(plan) else None,
        "passwords": sorted((passwords or {}).items()),
        "problem": problem,
    }
    status = HTTPStatus.CONFLICT if problem or rejected else HTTPStatus.OK
    return render(request, "access_edits/plan.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/edit", edit, name="access_edit"),
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>", show_plan, name="access_plan"),
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>/apply", apply, name="access_apply"),
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>/undo", undo, name="access_undo"),
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>/again", again, name="access_again"),
    path("brokers/<id:broker_id>/access/history", history, name="access_history"),
]
