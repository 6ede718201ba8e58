"""The page at /brokers/<id>/topology: how messages flow through a vhost, and where one would go."""

from __future__ import annotations

from typing import Final
from urllib.parse import urlencode

from django.http import HttpRequest, HttpResponse
from django.shortcuts import render
from django.urls import path
from django.urls.resolvers import URLPattern
from django.views.decorators.cache import never_cache
from django.views.decorators.http import require_safe

from brokers import leases
from brokers.rabbitmq.errors import BrokerError
from brokers.registry.models import Broker
from brokers.topology.advice import AdviceItem, advise
from brokers.topology.graph import Kind, Way, draw_again
from brokers.topology.live_advice import advise_live
from brokers.topology.mermaid import mermaid
from brokers.topology.reading import FRESH_S, Topology, last_topology, recent_topology
from dashboard import formats
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.accounts.rights import Role, rights_for
from dashboard.acting.failures import explain
from dashboard.forms.topology import GraphForm, SourcesForm
from dashboard.lists.shovels import links_of
from dashboard.pages.advice import DAYS, notes_on
from dashboard.queries.figures.facts import facts_of
from dashboard.queries.topology.evidence import clients_of, evidence_of
from dashboard.queries.topology.node_styles import NodeStyles
from dashboard.queries.topology.page import RouteQuestion, answers, question_of, steps_of, suggested, vhosts_by_size
from dashboard.queries.topology.picture import picture

# Parts of the page that are replaced by themselves: they show no advice.
_PARTS: Final = frozenset({"graph", "sources"})


@never_cache
@require_safe
def topology_page(request: HttpRequest, broker_id: int) -> HttpResponse:
    """Show the selected vhost, or the one with the most queues if all vhosts are selected."""
    rights = rights_for(request)
    broker = broker_or_404(rights, broker_id)
    [facts] = facts_of(rights, leases.now_ms(), [broker_id])
    address, question = request.GET.dict(), question_of(request.GET.dict())
    vhosts = [address["vhost"]] if address.get("vhost") else vhosts_by_size(facts)
    vhost = next(iter(vhosts), None)
    context = {"broker": broker, "facts": facts, "vhost": vhost, "other_vhosts": vhosts[1:]}
    if vhost is None:
        return render(request, "topology/page.html", context)
    check_vhost(rights, broker, vhost)
    # The broker lists its clients while the topology is read.
    clients_of(broker, vhost, patience_s=0)
    topology, problem = Topology({}, {}, ()), ""
    try:
        topology = _topology_for(request, broker, vhost, question)
    except BrokerError as error:
        problem = explain(rights, broker, error)
    exchanges, queues = suggested(topology)
    clients = clients_of(broker, vhost)
    # Clients play no part in routing, and a traced route needs their space.
    shows_clients = address.get("clients") != "hide" and question.exchange is None
    graph = draw_again(
        topology,
        address.get("around", "").strip(),
        address.get("open", "").split("\n"),
        shovels=links_of(rights, facts, vhost),
        clients=(clients or ()) if shows_clients else (),
    )
    if address.get("format") == "mermaid":
        return HttpResponse(mermaid(graph), content_type="text/plain; charset=utf-8")
    answered = answers(topology, question)
    advice: tuple[AdviceItem, ...] = ()
    if request.headers.get("HX-Target") not in _PARTS:
        advice = advise(topology) + advise_live(topology, evidence_of(rights, facts, vhost, clients or ()))
    notes, dismissed = notes_on(broker, vhost, topology, advice)
    looks = NodeStyles(rights, facts, vhost, topology, address, clients or ())
    context |= {
        "picture": picture(graph, looks, steps_of(topology, answered.route), looks.into),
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
        "age": formats.duration(topology.age_s) if topology.age_s > FRESH_S else "",
        "problem": problem,
        "answers": answered,
        "notes": notes,
        "dismissed": dismissed,
        "dismissed_days": DAYS,
        "may_dismiss": rights.may(Role.OPERATOR, broker.pk, vhost),
        "exchanges": exchanges,
        "queues": queues,
    }
    return render(request, "topology/page.html", context)


def _topology_for(request: HttpRequest, broker: Broker, vhost: str, question: RouteQuestion) -> Topology:
    """Return a topology that is as new as the request needs. A picture alone doesn't wait: its page asks again."""
    refresh = request.headers.get("X-Refresh")
    if refresh or question.exchange is not None or question.queue or "format" in request.GET:
        return recent_topology(broker, vhost, unattended=refresh == "1")
    return last_topology(broker, vhost)


urlpatterns: list[URLPattern] = [path("brokers/<id:broker_id>/topology", topology_page, name="topology")]
