"""The Publishers page, which Overview's confirm chart leads to."""

from django.core.paginator import Paginator
from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core import clock
from dashboard.accounts.guards import build_broker_not_found_error
from dashboard.accounts.rights import get_request_rights
from dashboard.common.metrics.facts import list_broker_states
from dashboard.connections.queries.publishers.page import fetch_publishers_page

_ROWS = 50


@require_safe
def publishers_page(request: HttpRequest, broker_id: int | None = None) -> HttpResponse:
    broker_ids = None if broker_id is None else [broker_id]
    all_facts = list_broker_states(get_request_rights(request), clock.now_ms(), broker_ids)
    if broker_id is not None and not all_facts:
        raise build_broker_not_found_error()
    page = fetch_publishers_page(all_facts, request.GET.get("vhost", ""))
    context = {
        "page": page,
        "failures": page.failures[:_ROWS],
        "clients": Paginator(page.clients, _ROWS).get_page(request.GET.get("page")),
        "has_several_brokers": len(all_facts) > 1,
    }
    return render(request, "connections/publishers/page.html", context)


urlpatterns: list[URLPattern] = [
    path("publishers", publishers_page, name="publishers"),
    path("brokers/<id:broker_id>/publishers", publishers_page, name="broker_publishers"),
]
