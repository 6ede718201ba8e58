"""Views for changing RabbitMQ users and permissions. Each edit becomes a plan that is previewed and then applied."""

from collections.abc import Sequence
from http import HTTPStatus

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import get_object_or_404, redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.access.models import Plan, PlanState
from brokers.access.plans.edits import OPERATIONS, EditError
from brokers.access.plans.plan_runner import get_plan_state
from brokers.access.plans.plan_storage import load_plan_edits, load_planned_change
from brokers.access.records import Key, RecordKind
from brokers.access.reviews.models import Review
from brokers.access.trials.lifecycle import can_run_as_trial, select_running_trials
from brokers.core import clock
from brokers.rabbitmq.errors import BrokerError
from dashboard.access.actions import plans as acting
from dashboard.access.actions import reviews
from dashboard.access.forms.checks import NewPasswordForm
from dashboard.access.forms.edit import (
    AccessEditForm,
    fetch_current_values,
    get_edited_key,
    get_permissions_fetch_error,
    load_name_suggestions,
)
from dashboard.access.queries.edits.connections import fetch_plan_connections
from dashboard.access.queries.edits.history import build_history_page
from dashboard.access.queries.edits.plan import build_plan_page
from dashboard.access.queries.edits.refusal_watch import check_refusal_watch
from dashboard.access.queries.edits.trial import summarize_trial
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_and_require_role, get_plan_or_404
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.common.confirmations.contract import ConfirmationRequiredError
from dashboard.common.confirmations.views import (
    ConfirmationPrompt,
    create_confirmation_prompt,
    parse_posted_confirmation,
)
from dashboard.common.permission_changes import describe_change
from dashboard.core.time_range.period import parse_period


@require_http_methods(["GET", "POST"])
def edit_users_and_permissions(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the edit form, which the query string can prefill. On POST, create a plan to preview."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    entered = (request.POST if request.method == "POST" else request.GET).dict()
    operation = entered.get("operation", "")
    operation = operation if operation in OPERATIONS else "set_permissions"
    key, current, unread = get_edited_key(operation, entered), None, ""
    try:
        current = fetch_current_values(broker, key) if key else None
    except BrokerError as error:
        unread = f"{error.detail} {error.remedy}".strip()
    form = AccessEditForm(operation, entered, current, posted=request.method == "POST")
    if request.headers.get("HX-Target") == "edit-values":
        if key is None or unread:
            return HttpResponse(status=HTTPStatus.NO_CONTENT)
        loaded = AccessEditForm(operation, form.keys, current)
        return render(request, "access/edits/values.html", {"broker": broker, "form": loaded})
    problem = unread if form.is_valid() else ""
    if form.is_valid() and not unread:
        try:
            plan = acting.plan_edits(get_request_actor(request), broker, form.edits)
        except EditError as error:
            form.add_errors({error.field: error.detail})
        except ActionRefusedError as error:
            problem = str(error)
        else:
            return redirect("pages:access_plan", broker.pk, plan.pk)
    context = {
        "broker": broker,
        "form": form,
        "problem": problem or " ".join(map(str, form.non_field_errors())),
        "unread": unread if key else get_permissions_fetch_error(broker),
        "lacks_values": bool(unread) and not form.is_bound,
        "suggestions": load_name_suggestions(broker),
    }
    status = HTTPStatus.UNPROCESSABLE_ENTITY if form.errors or problem else HTTPStatus.OK
    return render(request, "access/edits/edit.html", context, status=status)


@require_safe
def change_plan_detail(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    """Show a planned set of permission changes and, once it is applied, the outcome."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.OPERATOR)
    if trial := select_running_trials().filter(plan__broker=broker, plan=plan_id).first():
        return redirect("pages:access_trial", broker.pk, trial.pk)
    return render_plan(request, get_plan_or_404(broker, plan_id))


@require_POST
def apply_change_plan(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    """Apply a planned set of permission changes. Any generated passwords are shown only once, in this response."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    plan = get_plan_or_404(broker, plan_id)
    try:
        applied = acting.apply_plan(
            get_request_actor(request),
            plan,
            parse_posted_confirmation(request),
            password=request.POST.get("password", ""),
        )
    except ConfirmationRequiredError as error:
        return render_plan(request, plan, rejected=error)
    except ActionRefusedError as error:
        return render_plan(request, get_plan_or_404(broker, plan_id), problem=str(error))
    if applied.passwords:
        return render_plan(request, get_plan_or_404(broker, plan_id), passwords=applied.passwords)
    return redirect("pages:access_plan", broker.pk, plan.pk)


@require_POST
def recreate_change_plan(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    """Create a new plan with the same permission edits as an earlier one, using the broker's current state."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    old = get_plan_or_404(broker, plan_id)
    try:
        # A review's decisions apply only to the permissions that were reviewed, so the review checks them again.
        if review := _find_review_for_plan(old):
            plan = reviews.create_plan_from_decisions(get_request_actor(request), review)
        else:
            plan = acting.plan_edits(get_request_actor(request), broker, load_plan_edits(old))
    except (ActionRefusedError, EditError) as error:
        messages.warning(request, str(error))
        if review:
            return redirect("pages:access_review", broker.pk, review.pk)
        return redirect("pages:access_plan", broker.pk, plan_id)
    return redirect("pages:access_plan", broker.pk, plan.pk)


@require_POST
def undo_change_plan(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    """Create and show a plan that reverses an applied set of permission changes."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    try:
        plan = acting.create_undo_plan(get_request_actor(request), get_plan_or_404(broker, plan_id))
    except ActionRefusedError as error:
        messages.warning(request, str(error))
        return redirect("pages:access_plan", broker.pk, plan_id)
    return redirect("pages:access_plan", broker.pk, plan.pk)


@require_http_methods(["GET", "POST"])
def undo_single_permission_change(request: HttpRequest, broker_id: int, plan_id: int, number: int) -> HttpResponse:
    """Show the page for undoing a single permission change."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    plan = get_plan_or_404(broker, plan_id)
    kinds = RecordKind.PERMISSIONS, RecordKind.TOPIC_PERMISSIONS
    step = load_planned_change(get_object_or_404(plan.steps, number=number, kind__in=kinds))
    only = Key(RecordKind.USER, step.key.user) if step.follows else step.key
    error = ""
    if request.method == "POST":
        try:
            return redirect(
                "pages:access_plan", broker.pk, acting.create_undo_plan(get_request_actor(request), plan, only).pk
            )
        except ActionRefusedError as refusal:
            error = str(refusal)
    context = {"broker": broker, "plan": plan, "step": step, "change": describe_change(step.change), "error": error}
    status = HTTPStatus.UNPROCESSABLE_ENTITY if error else HTTPStatus.OK
    return render(request, "access/edits/undo_step.html", context, status=status)


@require_safe
def access_history(request: HttpRequest, broker_id: int) -> HttpResponse:
    """List the changes or, if the query string has a time range, compare the permissions at its start and end."""
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.OPERATOR)
    params, now_ms = request.GET.dict(), clock.now_ms()
    period = parse_period(params, now_ms)
    changes = build_history_page(broker, params, period, now_ms)
    return render(request, "access/edits/history.html", {"broker": broker, "history": changes, "period": period})


def _find_review_for_plan(plan: Plan) -> Review | None:
    return Review.objects.filter(entries__plan=plan).defer("report").first()


def render_plan(
    request: HttpRequest,
    plan: Plan,
    *,
    problem: str = "",
    passwords: dict[str, str] | None = None,
    rejected: ConfirmationRequiredError | None = None,
) -> HttpResponse:
    rights = get_request_rights(request)
    may_edit, connections = rights.has_role(Role.ADMINISTRATOR, plan.broker_id), fetch_plan_connections(rights, plan)
    prompt: ConfirmationPrompt | None = None
    notes: Sequence[str] = ()
    if may_edit and get_plan_state(plan) in {PlanState.PLANNED, PlanState.STOPPED}:
        try:
            preview = acting.preview_message_loss(get_request_actor(request), plan)
            if preview.needs_confirmation or rejected:
                prompt = create_confirmation_prompt(request, rejected or preview)
            else:
                notes = preview.notes
        except ActionRefusedError as error:
            problem = problem or str(error)
    trial = select_running_trials().filter(plan=plan).first()
    context = {
        "broker": plan.broker,
        "tried": summarize_trial(trial) if trial else None,
        "can_start_trial": trial is None and can_run_as_trial(plan),
        "watch": check_refusal_watch(plan, get_request_actor(request).who),
        "page": build_plan_page(plan),
        "review": _find_review_for_plan(plan),
        "prompt": prompt,
        "open": connections,
        "closing_notes": notes,
        "may_edit": may_edit,
        "password_form": NewPasswordForm() if acting.find_user_whose_password_will_change(plan) else None,
        "passwords": sorted((passwords or {}).items()),
        "problem": problem,
    }
    status = HTTPStatus.CONFLICT if problem or rejected else HTTPStatus.OK
    return render(request, "access/edits/plan.html", context, status=status)


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/edit", edit_users_and_permissions, name="access_edit"),
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>", change_plan_detail, name="access_plan"),
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>/apply", apply_change_plan, name="access_apply"),
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>/undo", undo_change_plan, name="access_undo"),
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>/again", recreate_change_plan, name="access_again"),
    path(
        "brokers/<id:broker_id>/access/plans/<id:plan_id>/undo/<id:number>",
        undo_single_permission_change,
        name="access_undo_step",
    ),
    path("brokers/<id:broker_id>/access/history", access_history, name="access_history"),
]
