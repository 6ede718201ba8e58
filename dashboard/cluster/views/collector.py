"""The page at /settings/collector, which shows the status and cost of polling each broker."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers import clock
from dashboard.accounts.rights import get_request_rights
from dashboard.cluster.queries.collector.page import build_collector_page


@require_safe
def polling_status_page(request: HttpRequest) -> HttpResponse:
    """Show the polling status of each broker. Brokers where the user can access only some vhosts are left out."""
    rights = get_request_rights(request)
    page = build_collector_page(rights, clock.now_ms())
    return render(request, "cluster/collector.html", {"collector": page, "live": page.cells, "rights": rights})


urlpatterns: list[URLPattern] = [path("settings/collector", polling_status_page, name="collector")]
