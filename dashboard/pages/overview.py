"""The Overview page, for all brokers or one, optionally limited to a `vhost`."""

from __future__ import annotations

from urllib.parse import urlencode

from django.contrib import messages
from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import redirect, render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_POST, require_safe

from brokers import leases
from brokers.collect.models import PollState
from dashboard.accounts.audit import act, by_request
from dashboard.accounts.guards import broker_or_404, no_such_broker
from dashboard.accounts.rights import Role, rights_for
from dashboard.queries.overview.activity import activity_runs
from dashboard.queries.overview.charts import overview_charts, window_points
from dashboard.queries.overview.page import counted_brokers, overview
from dashboard.queries.overview.top_queues import top_queues
from dashboard.queries.problems.open_problems import scope_problems


@never_cache
@require_safe
def overview_view(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """Show Overview. A hidden broker is a 404, like one that does not exist."""
    rights, now_ms, vhost = rights_for(request), leases.now_ms(), request.GET.get("vhost", "")
    page = overview(rights, broker_id, vhost, timezone.get_current_timezone(), now_ms)
    if page is None:
        raise no_such_broker()
    charts = overview_charts(page, broker_id, request.GET.dict(), timezone.get_current_timezone_name(), now_ms)
    context = {
        "page": page,
        "live": page.cells,
        "charts": charts,
        "activity": activity_runs(rights, broker_id, vhost, page.days) if page.rows else [],
        "has_several_brokers": len(page.rows) > 1,
        "params": {"broker": broker_id, "vhost": vhost, "range": charts.window.range},
        "broker_id": broker_id,
        "vhost": vhost,
        "problems_url": f"{request.path.rstrip('/')}/problems" + (f"?{urlencode({'vhost': vhost})}" if vhost else ""),
        "rights": rights,
    }
    return render(request, "overview/page.html", context)


@never_cache
@require_safe
def points_view(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    """Return the points of Overview's charts as JSON, for the time range in the URL."""
    now_ms, vhost = leases.now_ms(), request.GET.get("vhost", "")
    problems = scope_problems(rights_for(request), broker_id, vhost, now_ms, live=True)
    if broker_id is not None and not problems.facts:
        raise no_such_broker()
    counted = counted_brokers(problems, vhost)
    return JsonResponse(window_points(counted, top_queues(counted, now_ms), request.GET.dict(), now_ms))


@require_POST
def try_now(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Poll a broker now instead of at its next interval."""
    broker = broker_or_404(rights_for(request), broker_id)
    with act(by_request(request), "broker.poll_now", needs=Role.OPERATOR, broker=broker) as done:
        PollState.objects.filter(broker=broker).update(next_due_ms=0)
        done.sentence = "Requested a poll."
    messages.info(request, f"Polling {broker.name} now.")
    return redirect("pages:broker", broker_id)


urlpatterns: list[URLPattern] = [
    path("", overview_view, name="fleet"),
    path("points", points_view, name="points"),
    path("brokers/<id:broker_id>", overview_view, name="broker"),
    path("brokers/<id:broker_id>/points", points_view, name="broker_points"),
    path("brokers/<id:broker_id>/try-now", try_now, name="broker_try_now"),
]
