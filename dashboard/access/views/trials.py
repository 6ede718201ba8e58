"""Views for trying a plan's permission changes before applying them."""

from django.contrib import messages
from django.http import HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.access.models import Trial
from brokers.access.trials.lifecycle import select_running_trials
from dashboard.access.actions import trials as acting
from dashboard.access.queries.edits.trial import get_running_trial_or_404, summarize_trial
from dashboard.access.views.edits import render_plan
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_and_require_role, get_plan_or_404
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.core.in_place import build_refresh_response


@require_safe
def show_trial(request: HttpRequest, broker_id: int, trial_id: int) -> HttpResponse:
    """Show a trial with its current plan, or only the results if the page is refreshing them."""
    rights = get_request_rights(request)
    broker = get_broker_and_require_role(rights, broker_id, Role.OPERATOR)
    if request.headers.get("HX-Target") == "trial":
        trial = select_running_trials().filter(plan__broker=broker, pk=trial_id).first()
        if trial is None or str(trial.plan_id) != request.GET.get("plan"):
            return build_refresh_response()
        may_edit = rights.has_role(Role.ADMINISTRATOR, broker.pk)
        context = {"broker": broker, "tried": summarize_trial(trial), "may_edit": may_edit}
        return render(request, "access/edits/trial.html", context)
    if trial := Trial.objects.filter(plan__broker=broker, pk=trial_id).first():
        return render_plan(request, trial.plan)
    messages.info(request, f"Trial {trial_id} isn’t running.")
    return _redirect_to_trial_list(broker.pk)


@require_POST
def start_trial(request: HttpRequest, broker_id: int, plan_id: int) -> HttpResponse:
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    try:
        trial = acting.start_trial(get_request_actor(request), get_plan_or_404(broker, plan_id))
    except ActionRefusedError as error:
        return render_plan(request, get_plan_or_404(broker, plan_id), problem=str(error))
    return redirect("pages:access_trial", broker.pk, trial.pk)


@require_POST
def allow_operation(request: HttpRequest, broker_id: int, trial_id: int) -> HttpResponse:
    trial = _get_editable_trial(request, broker_id, trial_id)
    key, with_configure = request.POST.get("configure") or request.POST.get("key", ""), "configure" in request.POST
    try:
        if acting.allow_operation(get_request_actor(request), trial, key, with_configure=with_configure) is None:
            messages.success(request, "The user keeps its access. No changes are left, so the trial has ended.")
            return _redirect_to_trial_list(broker_id)
        also = ", and declaring it" if with_configure else ""
        messages.success(request, f"The plan now allows the user’s listed operations on this object{also}.")
    except ActionRefusedError as error:
        messages.warning(request, str(error))
    return redirect("pages:access_trial", broker_id, trial_id)


@require_POST
def refresh_trial(request: HttpRequest, broker_id: int, trial_id: int) -> HttpResponse:
    try:
        acting.refresh_trial(get_request_actor(request), _get_editable_trial(request, broker_id, trial_id))
    except ActionRefusedError as error:
        messages.warning(request, str(error))
    return redirect("pages:access_trial", broker_id, trial_id)


@require_http_methods(["GET", "POST"])
def stop_trial(request: HttpRequest, broker_id: int, trial_id: int) -> HttpResponse:
    trial = _get_editable_trial(request, broker_id, trial_id)
    if request.method == "GET":
        return render(request, "access/edits/trial_stop.html", {"broker": trial.plan.broker, "trial": trial})
    acting.stop_trial(get_request_actor(request), trial)
    return redirect("pages:access_plan", broker_id, trial.plan_id)


def _redirect_to_trial_list(broker_id: int) -> HttpResponse:
    return redirect(reverse("pages:access_reviews", args=[broker_id], fragment="trials"))


def _get_editable_trial(request: HttpRequest, broker_id: int, trial_id: int) -> Trial:
    broker = get_broker_and_require_role(get_request_rights(request), broker_id, Role.ADMINISTRATOR)
    return get_running_trial_or_404(broker, trial_id)


_TRIAL = "brokers/<id:broker_id>/access/trials/<id:trial_id>"
urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/access/plans/<id:plan_id>/trial", start_trial, name="access_trial_start"),
    path(_TRIAL, show_trial, name="access_trial"),
    path(f"{_TRIAL}/allow", allow_operation, name="access_trial_allow"),
    path(f"{_TRIAL}/refresh", refresh_trial, name="access_trial_refresh"),
    path(f"{_TRIAL}/stop", stop_trial, name="access_trial_stop"),
]
