"""The Overview page, which summarizes all brokers, one broker or one vhost."""

from urllib.parse import urlencode

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_POST, require_safe

from brokers.core import clock
from brokers.polling.models import PollState
from dashboard.accounts.audit import act, get_request_actor
from dashboard.accounts.guards import build_broker_not_found_error, get_broker_or_404
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.charts.queries.deferred_markers import serialize_markers
from dashboard.common.links.connections import build_publishers_url
from dashboard.common.links.menu_pages import TIMELINE
from dashboard.common.scope import Scope
from dashboard.core.batch import share_results_within_request
from dashboard.overview.queries.charts import build_overview_charts, read_overview_points
from dashboard.overview.queries.page import build_overview, list_brokers_for_totals
from dashboard.overview.queries.top_queues import rank_top_queues
from dashboard.problems.queries.open_problems import list_open_problems
from dashboard.timeline.queries import TimelineTarget, list_chart_markers


@require_safe
@share_results_within_request()
def overview_view(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """Show the Overview page. Respond with 404 if the user isn't allowed to see the requested broker."""
    rights, now_ms, vhost = get_request_rights(request), clock.now_ms(), request.GET.get("vhost", "")
    page = build_overview(rights, broker_id, vhost, now_ms)
    if page is None:
        raise build_broker_not_found_error()
    charts = build_overview_charts(page, broker_id, request.GET.dict(), timezone.get_current_timezone_name(), now_ms)
    context = {
        "page": page,
        "live": page.cells,
        "charts": charts,
        "timeline_url": TIMELINE.build_url(Scope(broker_id, vhost)),
        "has_several_brokers": len(page.rows) > 1,
        "params": {"broker": broker_id, "vhost": vhost, "range": charts.window.range},
        "broker_id": broker_id,
        "vhost": vhost,
        "problems_url": f"{request.path.rstrip('/')}/problems" + (f"?{urlencode({'vhost': vhost})}" if vhost else ""),
        "publishers_url": build_publishers_url(broker_id, vhost),
        "now_ms": now_ms,
        "rights": rights,
    }
    return render(request, "overview/page.html", context)


@require_safe
@share_results_within_request()
def overview_points_json(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """Return the points of Overview's charts as JSON, for the time range in the URL, or the markers."""
    now_ms, vhost = clock.now_ms(), request.GET.get("vhost", "")
    if request.GET.get("part") == "markers":
        markers = list_chart_markers(get_request_rights(request), [TimelineTarget(broker_id, vhost)])
        return JsonResponse(serialize_markers(markers))
    problems = list_open_problems(get_request_rights(request), broker_id, vhost, now_ms, live=True)
    if broker_id is not None and not problems.facts:
        raise build_broker_not_found_error()
    counted = list_brokers_for_totals(problems, vhost)
    return JsonResponse(read_overview_points(counted, rank_top_queues(counted, now_ms), request.GET.dict(), now_ms))


@require_POST
def poll_broker_now(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Poll a broker now, without waiting for the next scheduled poll."""
    broker = get_broker_or_404(get_request_rights(request), broker_id)
    with act(get_request_actor(request), "broker.poll_now", needs=Role.OPERATOR, broker=broker) as done:
        PollState.objects.filter(broker=broker).update(next_due_ms=0)
        done.detail = "Requested a poll."
    messages.info(request, f"Polling {broker.name} now.")
    return redirect("pages:broker", broker_id)


urlpatterns: list[URLPattern] = [
    path("", overview_view, name="fleet"),
    path("points", overview_points_json, name="points"),
    path("brokers/<id:broker_id>", overview_view, name="broker"),
    path("brokers/<id:broker_id>/points", overview_points_json, name="broker_points"),
    path("brokers/<id:broker_id>/try-now", poll_broker_now, name="broker_try_now"),
]
