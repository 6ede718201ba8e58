"""The page at /settings/collector: whether polling goes on, and what it costs each broker."""

from __future__ import annotations

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers import leases
from dashboard.accounts.rights import rights_for
from dashboard.queries.collector.page import collector


@never_cache
@require_safe
def collector_page(request: HttpRequest) -> HttpResponse:
    """Show the health of collecting from the brokers whose whole the person sees."""
    rights = rights_for(request)
    page = collector(rights, leases.now_ms())
    return render(request, "pages/collector.html", {"collector": page, "live": page.cells, "rights": rights})


urlpatterns: list[URLPattern] = [path("settings/collector", collector_page, name="collector")]
