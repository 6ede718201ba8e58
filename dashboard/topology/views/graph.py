"""The topology page, which draws a vhost's message flow and traces the route of a message."""

from urllib.parse import urlencode

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.http import require_safe

from brokers.core import clock
from brokers.core.text import formats
from brokers.polling.definitions.dead_letter_overrides import load_vhost_overrides
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from brokers.topology.graph import Kind, Way, get_cached_graph
from brokers.topology.mermaid import render_mermaid
from brokers.topology.reading import FRESH_S, Topology, get_possibly_stale_topology, get_recent_topology
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.accounts.rights import get_request_rights
from dashboard.common.failures import explain_broker_error
from dashboard.common.metrics.facts import list_broker_states
from dashboard.topology.forms import GraphForm, SourcesForm
from dashboard.topology.lists.shovels import list_shovels_and_federation_links
from dashboard.topology.queries.clients import get_vhost_clients
from dashboard.topology.queries.diagram import build_diagram
from dashboard.topology.queries.node_styles import NodeStyler
from dashboard.topology.queries.page import (
    RouteQuery,
    list_bindings_on_route,
    list_names_for_autocomplete,
    list_vhosts_by_size,
    parse_route_query,
    run_route_query,
)


@require_safe
def topology_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the topology diagram of the selected vhost, which defaults to the vhost with the most queues."""
    rights = get_request_rights(request)
    broker = get_broker_or_404(rights, broker_id)
    [facts] = list_broker_states(rights, clock.now_ms(), [broker_id])
    address, question = request.GET.dict(), parse_route_query(request.GET.dict())
    vhosts = [address["vhost"]] if address.get("vhost") else list_vhosts_by_size(facts)
    vhost = next(iter(vhosts), None)
    context = {"broker": broker, "facts": facts, "vhost": vhost, "other_vhosts": vhosts[1:]}
    if vhost is None:
        return render(request, "topology/page.html", context)
    require_vhost_access(rights, broker, vhost)
    # Start fetching the clients now, in parallel with the topology.
    get_vhost_clients(broker, vhost, patience_s=0)
    topology, problem = Topology({}, {}, ()), ""
    try:
        topology = _load_topology(request, broker, vhost, question)
    except BrokerError as error:
        problem = explain_broker_error(rights, broker, error)
    exchanges, queues = list_names_for_autocomplete(topology)
    clients = get_vhost_clients(broker, vhost)
    # Clients play no part in routing, and a traced route needs their space.
    shows_clients = address.get("clients") != "hide" and question.exchange is None
    graph = get_cached_graph(
        topology,
        address.get("around", "").strip(),
        address.get("open", "").split("\n"),
        shovels=list_shovels_and_federation_links(rights, facts, vhost),
        clients=(clients or ()) if shows_clients else (),
        overrides=load_vhost_overrides(broker, vhost),
    )
    if address.get("format") == "mermaid":
        return HttpResponse(render_mermaid(graph), content_type="text/plain; charset=utf-8")
    answered = run_route_query(topology, question)
    looks = NodeStyler(rights, facts, vhost, topology, address, clients or ())
    context |= {
        "picture": build_diagram(graph, looks, list_bindings_on_route(topology, answered.route), looks.get_inflow_rate),
        "legend": (
            ("binding", "Binding"),
            *((("on", "Traced route"),) if answered.route else ()),
            ("dead", "Dead-lettering"),
            *((("shovel", "Shovel or federation"),) if any(edge.way is Way.SHOVEL for edge in graph.edges) else ()),
        ),
        "mermaid_url": f"?{urlencode(address | {'format': 'mermaid'})}",
        "form": GraphForm(initial=address),
        "sources_form": SourcesForm(initial=address),
        "around": address.get("around", ""),
        "clients_hidden": address.get("clients") == "hide",
        "clients_unknown": clients is None,
        "unreported": any(node.kind is Kind.UNREPORTED for node in graph.nodes),
        "topology": topology,
        "age": formats.format_duration(topology.age_s) if topology.age_s > FRESH_S else "",
        "problem": problem,
        "answers": answered,
        "exchanges": exchanges,
        "queues": queues,
    }
    return render(request, "topology/page.html", context)


def _load_topology(request: HttpRequest, broker: Broker, vhost: str, question: RouteQuery) -> Topology:
    """Return the vhost's topology.

    An ordinary page load may get an outdated cached copy. Recent data is used if the request refreshes the page, traces
    a route or exports the diagram.
    """
    refresh = request.headers.get("X-Refresh")
    if refresh or question.exchange is not None or question.queue or "format" in request.GET:
        return get_recent_topology(broker, vhost, unattended=refresh == "1")
    return get_possibly_stale_topology(broker, vhost)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/topology", topology_page, name="topology")]
