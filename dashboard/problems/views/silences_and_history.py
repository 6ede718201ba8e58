"""The Silences and History tabs of the Problems page."""

from __future__ import annotations

from django.http import Http404, HttpRequest, HttpResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_http_methods, require_POST, require_safe
from django.views.generic import RedirectView

from brokers.alerts.models import Silence
from brokers.core import clock
from brokers.registry.models import Broker
from dashboard.accounts.audit import get_request_actor
from dashboard.accounts.guards import get_broker_or_404
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.alerts.actions import alerts as acting
from dashboard.alerts.forms.silence import SilenceForm
from dashboard.alerts.queries.history import load_alert_history
from dashboard.alerts.queries.silence_list import can_view_silence, list_silence_rows
from dashboard.alerts.queries.visible_alerts import get_visible_brokers
from dashboard.common.links.menu_pages import OPEN_PROBLEMS
from dashboard.common.scope import parse_scope_from_url
from dashboard.core.ids import parse_whole_number
from dashboard.core.in_place import get_dialog_parent_url
from dashboard.core.responses import sanitize_local_path
from dashboard.problems.queries.open_problems import clear_problem_count_cache


@require_safe
def silences_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """List the silences that affect the selected broker and vhost."""
    vhost, zone = parse_scope_from_url(request).vhost, timezone.get_current_timezone()
    rights = get_request_rights(request)
    context = {
        "silences": list_silence_rows(rights, _get_brokers_in_scope(request, broker_id), vhost, zone, clock.now_ms()),
        "may_create": any(scope.role >= Role.OPERATOR for scope in rights.scopes),
        "broker_id": broker_id or "",
        "vhost": vhost,
    }
    return render(request, "problems/silences.html", context)


@require_safe
def alert_history_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """List when alerts fired and resolved. The `before` parameter (Unix milliseconds) selects an older page."""
    rights, zone, vhost = (
        get_request_rights(request),
        timezone.get_current_timezone(),
        parse_scope_from_url(request).vhost,
    )
    before_ms = parse_whole_number(request.GET.get("before"))
    events = load_alert_history(
        rights, _get_brokers_in_scope(request, broker_id), zone, clock.now_ms(), vhost=vhost, before_ms=before_ms
    )
    problems_url = OPEN_PROBLEMS.build_url(parse_scope_from_url(request))
    resolved_url = f"{problems_url}{'&' if vhost else '?'}status=resolved"
    return render(request, "problems/history.html", {"history": events, "resolved_url": resolved_url})


def _get_brokers_in_scope(request: HttpRequest, broker_id: int | None) -> dict[int, Broker]:
    rights = get_request_rights(request)
    return get_visible_brokers(rights) if broker_id is None else {broker_id: get_broker_or_404(rights, broker_id)}


@require_http_methods(["GET", "POST"])
def create_silence(request: HttpRequest) -> HttpResponse:
    """Show and process the form that silences all alerts matching a pattern, for example during maintenance."""
    form = SilenceForm(get_request_rights(request), request.POST if request.method == "POST" else None)
    form.initial = {name: request.GET.get(name, "") for name in ("broker", "vhost")}
    if form.is_valid() and form.save(get_request_actor(request)):
        clear_problem_count_cache()
        return redirect(get_dialog_parent_url(request) or "pages:alert_silences")
    return render(request, "problems/silence_pattern.html", {"form": form}, status=422 if form.is_bound else 200)


@require_POST
def end_silence(request: HttpRequest, silence_id: int) -> HttpResponse:
    """End a silence now."""
    row = Silence.objects.select_related("rule").filter(pk=silence_id).first()
    if row is None or not can_view_silence(get_request_rights(request), row):
        raise Http404("This silence does not exist, or you don't have access to it.")
    acting.end_silence(get_request_actor(request), row)
    clear_problem_count_cache()
    return redirect(sanitize_local_path(request.POST.get("back", "")) or "pages:alert_silences")


urlpatterns: list[URLPattern] = [
    path("alerts", RedirectView.as_view(pattern_name="pages:problems", query_string=True), name="alerts"),
    path("alerts/silences", silences_page, name="alert_silences"),
    path("alerts/history", alert_history_page, name="alert_history"),
    path("brokers/<id:broker_id>/alerts/silences", silences_page, name="broker_alert_silences"),
    path("brokers/<id:broker_id>/alerts/history", alert_history_page, name="broker_alert_history"),
    path("alerts/silence", create_silence, name="alerts_silence"),
    path("alerts/silences/<id:silence_id>/end", end_silence, name="alert_silence_end"),
]
