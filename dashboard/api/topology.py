"""`/brokers/{id}/topology`, `/route` and `/sources`: a vhost as a graph, where a message goes, what reaches a queue."""

from __future__ import annotations

from typing import Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router, Schema
from pydantic import Field

from brokers.rabbitmq.amqp.json_fields import LetterError
from brokers.rabbitmq.dead_letter_routes import Reason
from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.rabbitmq.routing import Destination, amqp_exchange_name
from brokers.topology.graph import Kind, Way, draw
from brokers.topology.inflow import inflow
from brokers.topology.journey import End, Journey, follow
from brokers.topology.reading import Topology, recent_topology
from dashboard.accounts.guards import broker_or_404, check_vhost
from dashboard.acting.failures import explain
from dashboard.api.auth import rights
from dashboard.api.openapi import MAY_FAIL
from dashboard.api.problems import ProblemError
from dashboard.api.shapes import Moment, Text, moment, plain, refuse_unknown
from dashboard.queries.topology.page import headers_from

router = Router(tags=["topology"])


class TopologyQuery(Schema):
    """A vhost."""

    vhost: Text
    around: Text = Field("", description="Only what is connected with exchanges and queues whose names have this text.")


class NodeItem(Schema):
    """An exchange or a queue."""

    kind: Kind
    name: str = Field(description="Empty: the default exchange.")
    letters: bool = Field(description="Only dead letters get there.")


class EdgeItem(Schema):
    """A way of messages from one to the other."""

    source_kind: Kind
    source: str
    target_kind: Kind
    target: str
    way: Way
    keys: list[str] = Field(description="Keys or headers of the bindings; of a retry the waits in milliseconds.")


class TopologyItem(Schema):
    """A vhost as a graph."""

    at: Moment = Field(description="When the broker told it.")
    nodes: list[NodeItem]
    edges: list[EdgeItem]


class RouteQuery(Schema):
    """A message."""

    vhost: Text
    exchange: Text = Field("", description="Empty or `amq.default`: the default exchange.")
    key: Text = Field("", description="The routing key.")
    headers: Text = Field("", description='A JSON object, such as `{"region": "eu"}`.')


class BindingItem(Schema):
    """A binding, or the step to an alternate exchange."""

    exchange: str
    destination: str
    destination_type: str = Field(description="`queue` or `exchange`.")
    routing_key: str
    arguments: dict[str, Any]


class StepItem(BindingItem):
    """A step of the message."""

    alternate: bool = Field(description="No binding matched, and the destination is the alternate exchange.")


class MissItem(BindingItem):
    """A binding that did not match."""

    why: str


class DeathItem(Schema):
    """What becomes of the message if it dies in a queue."""

    queue: str
    key: str = Field(description="Its routing key there.")
    end: End
    reasons: list[Reason] = Field(description="For which messages can die in the queue.")
    ttl_ms: int | None
    exchange: str = Field(description="The queue's dead-letter exchange; empty for the default exchange and for none.")
    onward_key: str = Field(description="Its routing key from there on.")
    queues: list[str] = Field(description="The queues that get it then.")
    again: list[str] = Field(description="Those of them in which it has been before.")


class RouteItem(Schema):
    """Where a message would go. Nothing was published."""

    at: Moment = Field(description="When the broker told its bindings.")
    queues: list[str] = Field(description="Those that get the message. None: it is unroutable.")
    one_of: list[str] = Field(description="Exchanges on its way that choose one of their bindings for each message.")
    steps: list[StepItem]
    deaths: list[DeathItem]
    nearest: list[MissItem] = Field(description="Bindings that it missed by least.")


class SourcesQuery(Schema):
    """A queue."""

    vhost: Text
    queue: Text


class SourceItem(StepItem):
    """A binding through which messages reach the queue."""

    via: list[str] = Field(description="Exchanges between the destination and the queue.")


class SourcesItem(Schema):
    """What reaches a queue beside messages that are sent to it by its name."""

    at: Moment
    sources: list[SourceItem]
    dead_letters_of: list[str]
    whole: bool = Field(description="False: the topology is too large to tell all.")


@router.get(
    "/brokers/{id:broker_id}/topology",
    response=TopologyItem,
    summary="Get the topology of a vhost",
    openapi_extra=MAY_FAIL,
)
def get_topology(request: HttpRequest, broker_id: int, query: Query[TopologyQuery]) -> HttpResponse:
    """Exchanges and queues, and the bindings, dead letters and alternate exchanges that connect them."""
    refuse_unknown(request, TopologyQuery)
    topology = _topology(request, broker_id, query.vhost)
    graph = draw(topology, query.around, folded=False)
    nodes = [{"kind": node.kind, "name": node.name, "letters": node in graph.dead} for node in graph.nodes]
    edges = [
        {
            "source_kind": edge.source.kind,
            "source": edge.source.name,
            "target_kind": edge.target.kind,
            "target": edge.target.name,
            "way": edge.way,
            "keys": edge.keys,
        }
        for edge in graph.edges
    ]
    return plain({"at": moment(topology.read_ms), "nodes": nodes, "edges": edges})


@router.get(
    "/brokers/{id:broker_id}/route", response=RouteItem, summary="Ask where a message would go", openapi_extra=MAY_FAIL
)
def route_message(request: HttpRequest, broker_id: int, query: Query[RouteQuery]) -> RouteItem:
    """The queues that would get a message, by which bindings, and what becomes of it if it dies there."""
    refuse_unknown(request, RouteQuery)
    topology = _topology(request, broker_id, query.vhost)
    exchange = amqp_exchange_name(query.exchange)
    if exchange not in topology.router:
        raise Http404(f"There is no exchange {query.exchange} in {query.vhost}.")
    try:
        headers = headers_from(query.headers)
    except LetterError as error:
        raise ProblemError(422, errors={"headers": str(error)}) from error
    return route_item(topology, follow(topology, exchange, query.key, headers))


def route_item(topology: Topology, journey: Journey) -> RouteItem:
    """Return a journey as the API tells it."""
    return RouteItem(
        at=moment(topology.read_ms) or "",
        queues=list(journey.queues),
        one_of=list(journey.chooses),
        steps=[StepItem(alternate=hop.alternate, **_binding(hop.exchange, hop.place)) for hop in journey.hops],
        deaths=[
            DeathItem(**{name: getattr(death, name) for name in DeathItem.model_fields}) for death in journey.deaths
        ],
        nearest=[MissItem(why=miss.why, **_binding(miss.exchange, miss.place)) for miss in journey.near],
    )


@router.get(
    "/brokers/{id:broker_id}/sources", response=SourcesItem, summary="Ask what reaches a queue", openapi_extra=MAY_FAIL
)
def get_sources(request: HttpRequest, broker_id: int, query: Query[SourcesQuery]) -> SourcesItem:
    """The bindings, exchanges and dead letters through which messages get into a queue."""
    refuse_unknown(request, SourcesQuery)
    topology = _topology(request, broker_id, query.vhost)
    if query.queue not in topology.queues:
        raise Http404(f"There is no queue {query.queue} in {query.vhost}.")
    feeds = inflow(topology, query.queue)
    return SourcesItem(
        at=moment(topology.read_ms) or "",
        sources=[
            SourceItem(alternate=inlet.alternate, via=list(inlet.via), **_binding(inlet.exchange, inlet.place))
            for inlet in feeds.inlets
        ],
        dead_letters_of=list(feeds.letters_of),
        whole=feeds.complete,
    )


def _topology(request: HttpRequest, broker_id: int, vhost: str) -> Topology:
    """Raises Http404 where the broker has no such vhost, and ProblemError (503) where it can't be asked."""
    person = rights(request)
    broker = broker_or_404(person, broker_id)
    check_vhost(person, broker, vhost)
    try:
        return recent_topology(broker, vhost)
    except BrokerError as error:
        sentence = explain(person, broker, error)
        if isinstance(error, NotFoundError):
            raise Http404(sentence) from error
        raise ProblemError(503, sentence) from error


def _binding(exchange: str, place: Destination) -> dict[str, Any]:
    return {
        "exchange": exchange,
        "destination": place.name,
        "destination_type": "queue" if place.is_queue else "exchange",
        "routing_key": place.key,
        "arguments": dict(place.arguments),
    }
