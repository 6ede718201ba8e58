"""The Status page, which shows Warren's own health and the cost of polling each broker."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers import clock
from dashboard.accounts.rights import get_request_rights
from dashboard.cluster.queries.status_page import build_status_page


@require_safe
def status_page(request: HttpRequest) -> HttpResponse:
    """Users without a role on all brokers see only polling, and only for the brokers that they can see in full."""
    rights = get_request_rights(request)
    page = build_status_page(rights, clock.now_ms())
    context = {"page": page, "collector": page.collector, "live": page.cells, "rights": rights}
    return render(request, "cluster/collector.html", context)


urlpatterns: list[URLPattern] = [
    # The former URL. `reverse` picks the last pattern with a name.
    path("settings/collector", status_page, name="status"),
    path("settings/status", status_page, name="status"),
]
