"""The Cluster › Nodes page and the node detail page. Data from the broker is loaded in a second request."""

from collections.abc import Callable
from http import HTTPStatus
from typing import Any

from django.http import HttpRequest, HttpResponse, JsonResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.utils import timezone
from django.views.decorators.http import require_safe

from brokers.core import clock
from brokers.core.text.queue_links import build_queue_list_url
from brokers.polling.models import BrokerEvent
from brokers.rabbitmq.errors import BrokerError
from brokers.rabbitmq.operations.table import OPERATIONS
from brokers.registry.credentials import DecryptionError
from dashboard.accounts.guards import build_broker_not_found_error, get_broker_and_require_role
from dashboard.accounts.rights import Role, get_request_rights
from dashboard.cluster.queries.nodes.charts import build_broker_charts, read_broker_chart_points
from dashboard.cluster.queries.nodes.cluster import fetch_cluster_page, fetch_node_page, fetch_restart_checks
from dashboard.cluster.queries.nodes.exchanges import build_column_headers
from dashboard.cluster.queries.nodes.nodes import build_node_table_cells
from dashboard.cluster.queries.nodes.page import build_broker_page
from dashboard.common.metrics.facts import VisibleBrokerState, list_broker_states


@require_safe
def cluster_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a broker's nodes, health checks, vhosts, traffic and polling."""
    context = _build_base_context(request, broker_id)
    if "HX-Request" in request.headers:
        return _fetch_data_and_render_page(
            request, "cluster/checks.html", context, lambda: fetch_cluster_page(context["broker"])
        )
    now_ms, order = clock.now_ms(), request.GET.get("exchanges", "")[:40]
    page = build_broker_page(get_request_rights(request), broker_id, timezone.get_current_timezone(), now_ms, order)
    if page is None:
        raise build_broker_not_found_error()
    charts = build_broker_charts(
        page.facts, request.GET.dict(), now_ms, timezone.get_current_timezone_name(), page.marks
    )
    context |= {
        "page": page,
        "facts": page.facts,
        "live": page.cells,
        "charts": charts,
        "params": {**page.subscription_params, "range": charts.window.range, "exchanges": order},
        "exchange_heads": build_column_headers(order, request.GET.dict()),
        "queues_url": build_queue_list_url(broker_id),
        "offers": _list_supported_operations(page.facts, "leader.rebalance") if context["may_manage"] else [],
    }
    return render(request, "cluster/page.html", context)


@require_safe
def traffic_points_json(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Return the points of the traffic charts as JSON, for the time range in the URL."""
    return JsonResponse(
        read_broker_chart_points(_get_broker_state_or_404(request, broker_id), request.GET.dict(), clock.now_ms())
    )


@require_safe
def node_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show a node's memory breakdown, limits, listeners and plugins."""
    name = request.GET.get("name", "")
    context: dict[str, Any] = _build_base_context(request, broker_id) | {"node": name}
    if "HX-Request" in request.headers:
        return _fetch_data_and_render_page(
            request, "cluster/node.html", context, lambda: fetch_node_page(context["broker"], name)
        )
    facts = _get_broker_state_or_404(request, broker_id)
    context["cells"] = build_node_table_cells(facts)
    context["state_key"] = next((f"n.{broker_id}.{node.slot}.state" for node in facts.nodes if node.name == name), "")
    if context["may_manage"]:
        context["offers"] = _list_supported_operations(facts, "node.grow", "node.shrink")
    return render(request, "cluster/node_page.html", context)


@require_safe
def restart_check_view(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the card with the verdict of each node, or of the named one."""
    context = _build_base_context(request, broker_id)
    name = request.GET.get("name")
    context["shown"] = "" if name else 10
    # A verdict is out of date as soon as a poll finds that a node has changed.
    events = BrokerEvent.objects.filter(broker_id=broker_id).order_by("-at_ms")
    seen = str(events.values_list("at_ms", flat=True).first() or 0)
    if request.GET.get("seen") == seen and str(clock.now_ms()) < request.GET.get("until", ""):
        return HttpResponse(status=HTTPStatus.NO_CONTENT)

    def fetch() -> object:
        started_s = clock.monotonic()
        checks = [check for check in fetch_restart_checks(context["broker"]) if name in {None, check.node}]
        # An open page keeps the broker busy for at most 1% of the time.
        rest_s = max(15, 100 * (clock.monotonic() - started_s))
        return {"checks": checks, "seen": seen, "until": str(clock.now_ms() + round(1000 * rest_s))}

    template = "cluster/restart_check.html"
    return _fetch_data_and_render_page(request, template, context, fetch, error_template=template)


def _build_base_context(request: HttpRequest, broker_id: int) -> dict[str, Any]:
    rights = get_request_rights(request)
    return {
        "broker": get_broker_and_require_role(rights, broker_id, Role.VIEWER),
        "may_manage": rights.has_role(Role.ADMINISTRATOR, broker_id),
    }


def _get_broker_state_or_404(request: HttpRequest, broker_id: int) -> VisibleBrokerState:
    found = list_broker_states(get_request_rights(request), clock.now_ms(), [broker_id])
    if not found:
        raise build_broker_not_found_error()
    return found[0]


def _list_supported_operations(facts: VisibleBrokerState, *names: str) -> list[object]:
    """Return the named cluster operations that the broker supports. The list is empty for a single-node broker."""
    return [
        OPERATIONS[name] for name in names if len(facts.nodes) > 1 and OPERATIONS[name].is_supported_by(facts.version)
    ]


def _fetch_data_and_render_page(
    request: HttpRequest,
    template: str,
    context: dict[str, Any],
    fetch: Callable[[], object],
    error_template: str = "cluster/problem.html",
) -> HttpResponse:
    try:
        return render(request, template, {**context, "page": fetch(), "at": clock.now()})
    except BrokerError as error:
        problem = f"{error.detail} {error.remedy}"
    except DecryptionError as error:
        problem = str(error)
    return render(request, error_template, {"problem": problem})


urlpatterns: list[URLPattern] = [
    path("brokers/<id:broker_id>/cluster", cluster_view, name="cluster"),
    path("brokers/<id:broker_id>/cluster/points", traffic_points_json, name="cluster_points"),
    path("brokers/<id:broker_id>/cluster/node", node_view, name="node"),
    path("brokers/<id:broker_id>/cluster/restart-check", restart_check_view, name="restart_check"),
]
