"""Cluster › Nodes, and the page of one node. Both load the parts that query the broker in a second request."""

from __future__ import annotations

from collections.abc import Callable
from typing import Any

from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers import leases
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.credentials import SealedError
from dashboard.accounts.guards import broker_for, no_such_broker
from dashboard.accounts.rights import Role, rights_for
from dashboard.queries.broker.charts import broker_charts, broker_points
from dashboard.queries.broker.cluster import cluster_page, node_page
from dashboard.queries.broker.exchanges import heads
from dashboard.queries.broker.page import broker_page
from dashboard.queries.figures.facts import BrokerFacts, facts_of
from dashboard.queries.queues.addresses import queues_url


@never_cache
@require_safe
def cluster_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a broker's nodes, health checks, vhosts, traffic and polling."""
    context = _context(request, broker_id)
    if "HX-Request" in request.headers:
        return _from_broker(request, "cluster/checks.html", context, lambda: cluster_page(context["broker"]))
    now_ms, order = leases.now_ms(), request.GET.get("exchanges", "")[:40]
    page = broker_page(rights_for(request), broker_id, timezone.get_current_timezone(), now_ms, order)
    if page is None:
        raise no_such_broker()
    charts = broker_charts(page.facts, request.GET.dict(), now_ms, timezone.get_current_timezone_name(), page.marks)
    context |= {
        "page": page,
        "facts": page.facts,
        "live": page.cells,
        "charts": charts,
        "params": {**page.params, "range": charts.window.range, "exchanges": order},
        "exchange_heads": heads(order, request.GET.dict()),
        "queues_url": queues_url(broker_id),
        "offers": _offers(page.facts, "leader.rebalance") if context["may_manage"] else [],
    }
    return render(request, "cluster/page.html", context)


@never_cache
@require_safe
def points_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return the points of the traffic charts as JSON, for the time range in the URL."""
    return JsonResponse(broker_points(_facts(request, broker_id), request.GET.dict(), leases.now_ms()))


@never_cache
@require_safe
def node_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a node's memory breakdown, limits, listeners and plugins."""
    name = request.GET.get("name", "")
    context = _context(request, broker_id) | {"node": name}
    if "HX-Request" in request.headers:
        return _from_broker(request, "cluster/node.html", context, lambda: node_page(context["broker"], name))
    if context["may_manage"]:
        context["offers"] = _offers(_facts(request, broker_id), "node.grow", "node.shrink")
    return render(request, "cluster/node_page.html", context)


def _context(request: HttpRequest, broker_id: int) -> dict[str, Any]:
    rights = rights_for(request)
    return {
        "broker": broker_for(rights, broker_id, Role.VIEWER),
        "may_manage": rights.may(Role.ADMINISTRATOR, broker_id),
    }


def _facts(request: HttpRequest, broker_id: int) -> BrokerFacts:
    found = facts_of(rights_for(request), leases.now_ms(), [broker_id])
    if not found:
        raise no_such_broker()
    return found[0]


def _offers(facts: BrokerFacts, *names: str) -> list[object]:
    """Return those operations that the broker supports. All of them need more than one node."""
    return [OPERATIONS[name] for name in names if len(facts.nodes) > 1 and OPERATIONS[name].is_in(facts.version)]


def _from_broker(
    request: HttpRequest, template: str, context: dict[str, Any], fetch: Callable[[], object]
) -> HttpResponse:
    try:
        return render(request, template, {**context, "page": fetch(), "at": timezone.now()})
    except BrokerError as error:
        problem = f"{error.sentence} {error.remedy}"
    except SealedError as error:
        problem = str(error)
    return render(request, "cluster/problem.html", {"problem": problem})


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/cluster", cluster_view, name="cluster"),
    path("brokers/<id:broker_id>/cluster/points", points_view, name="cluster_points"),
    path("brokers/<id:broker_id>/cluster/node", node_view, name="node"),
]
