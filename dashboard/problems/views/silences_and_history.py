"""The Silenced tab of the Problems page."""

from django.contrib import messages
from django.core.paginator import Paginator
from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path, reverse
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_http_methods, require_POST, require_safe

from brokers.core import clock
from brokers.findings.silences.models import Origin, Silence, Until
from brokers.findings.silences.periods import get_weekly_hours
from brokers.registry.models import Broker
from dashboard.access.actions.accepted_risks import revoke_risk_acceptance
from dashboard.accounts.audit import ActionRefusedError, get_request_actor
from dashboard.accounts.guards import get_broker_or_404, require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.alerts.actions import alerts as acting
from dashboard.alerts.forms.silence import SilenceForm
from dashboard.alerts.queries.silence_list import can_view_silence, describe_silence
from dashboard.alerts.queries.visible_alerts import get_visible_brokers
from dashboard.common.links.menu_pages import OPEN_PROBLEMS
from dashboard.common.scope import Scope, parse_scope_from_url
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.responses import sanitize_local_path
from dashboard.messages.actions.scans import set_group_silenced
from dashboard.problems.actions.expectations import mark_as_unexpected
from dashboard.problems.queries.open_problems import clear_problem_count_cache, list_open_problems
from dashboard.problems.queries.silenced import list_silenced_rows

_PAGE_SIZE = 50


@require_safe
def silences_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """List the silences that affect the selected broker and vhost."""
    rights = get_request_rights(request)
    vhost = parse_scope_from_url(request).vhost
    rows = list_silenced_rows(rights, _get_brokers_in_scope(request, broker_id), vhost)
    problems = list_open_problems(rights, broker_id, vhost, clock.now_ms(), live=True).select(recommendations=False)
    context = {
        "rows": Paginator(rows, _PAGE_SIZE).get_page(request.GET.get("page")),
        "silenced_count": sum(problem.is_silenced for problem in problems.inactive),
        "problems_url": OPEN_PROBLEMS.build_url(Scope(broker_id)),
        "may_create": any(scope.role >= Role.OPERATOR for scope in rights.scopes),
        "broker_id": broker_id or "",
        "vhost": vhost,
    }
    return render(request, "problems/silences.html", context)


def _get_brokers_in_scope(request: HttpRequest, broker_id: int | None) -> dict[int, Broker]:
    rights = get_request_rights(request)
    return get_visible_brokers(rights) if broker_id is None else {broker_id: get_broker_or_404(rights, broker_id)}


@require_http_methods(["GET", "POST"])
def create_silence(request: HttpRequest) -> HttpResponse:
    """Show and process the form that silences all alerts matching a pattern, for example during maintenance."""
    form = SilenceForm(get_request_rights(request), request.POST if request.method == "POST" else None)
    form.initial = {name: request.GET.get(name, "") for name in ("broker", "vhost")}
    if form.is_valid() and form.save(get_request_actor(request)):
        for warning in acting.list_silence_warnings(form.rights, form.document):
            messages.warning(request, f"Created the silence. {warning}")
        clear_problem_count_cache()
        return redirect(get_dialog_parent_url(request) or "pages:alert_silences")
    context = {"form": form, "back": reverse("pages:alert_silences")}
    return render(request, "problems/silence_pattern.html", context, status=422 if form.is_bound else 200)


@require_POST
def end_silence(request: HttpRequest, silence_id: int) -> HttpResponse:
    """End a silence now. A weekly one keeps its later periods."""
    silence = _get_silence_or_404(request, silence_id)
    actor = get_request_actor(request)
    try:
        if silence.until == Until.WORSE:
            mark_as_unexpected(actor, silence)
        elif silence.until == Until.UNDONE:
            for group in silence.groups.all():
                set_group_silenced(actor, group, silenced=False)
        elif silence.origin == Origin.RISK:
            revoke_risk_acceptance(actor, silence)
        else:
            acting.end_silence(actor, silence, keep_series=True)
    except ActionRefusedError as error:
        messages.info(request, str(error))
    else:
        later = " It starts again at its next weekly hours." if silence.weekly else ""
        messages.success(request, f"“{describe_silence(silence)}” is no longer silenced.{later}")
    clear_problem_count_cache()
    return redirect(sanitize_local_path(request.POST.get("back", "")) or "pages:alert_silences")


@require_http_methods(["GET", "POST"])
def delete_weekly_silence(request: HttpRequest, silence_id: int) -> HttpResponse:
    """Ask for a confirmation, and then end all periods of a weekly silence."""
    silence = _get_silence_or_404(request, silence_id, weekly__isnull=False)
    for queue in silence.queues or [""]:
        require_role(get_request_rights(request), Role.OPERATOR, silence.broker, silence.vhost, queue)
    back = get_dialog_parent_url(request) or reverse("pages:alert_silences")
    if request.method == "GET":
        context = {"what": describe_silence(silence), "hours": get_weekly_hours(silence), "back": back}
        return render(request, "problems/silence_delete.html", context)
    acting.end_silence(get_request_actor(request), silence)
    clear_problem_count_cache()
    return redirect(back)


def _get_silence_or_404(request: HttpRequest, silence_id: int, **filters: object) -> Silence:
    silence = Silence.objects.filter(pk=silence_id, **filters).exclude(origin=Origin.REJECTED).first()
    if silence is None or not can_view_silence(get_request_rights(request), silence):
        raise Http404("This silence has ended, or you don't have access to it.")
    return silence


urlpatterns: list[URLPattern] = [
    path("silenced", silences_page, name="alert_silences"),
    path("brokers/<id:broker_id>/silenced", silences_page, name="broker_alert_silences"),
    path("alerts/silence", create_silence, name="alerts_silence"),
    path("alerts/silences/<id:silence_id>/end", end_silence, name="alert_silence_end"),
    path("alerts/silences/<id:silence_id>/delete", delete_weekly_silence, name="alert_silence_delete"),
]
