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
    """Topology parameters."""

    vhost: Text
    around: Text = Field(
        "", description="Only objects connected to exchanges and queues whose names contain this text."
    )


class NodeItem(Schema):
    """An exchange or a queue."""

    kind: Kind
    name: str = Field(description="Empty for the default exchange.")
    letters: bool = Field(description="True if the object receives only dead-lettered messages.")


class EdgeItem(Schema):
    """A route between two exchanges or queues."""

    source_kind: Kind
    source: str
    target_kind: Kind
    target: str
    way: Way
    keys: list[str] = Field(description="The binding keys or headers. For a retry, the delays in milliseconds.")


class TopologyItem(Schema):
    """A vhost as a graph."""

    at: Moment = Field(description="When the topology was read from the broker.")
    nodes: list[NodeItem]
    edges: list[EdgeItem]


class RouteQuery(Schema):
    """The message to route."""

    vhost: Text
    exchange: Text = Field("", description="Empty or `amq.default` for the default exchange.")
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
    """A step on the message's route."""

    alternate: bool = Field(description="No binding matched, and the destination is the alternate exchange.")


class MissItem(BindingItem):
    """A binding that did not match."""

    why: str


class DeathItem(Schema):
    """Where the message is routed if a queue dead-letters it."""

    queue: str
    key: str = Field(description="The message's routing key in that queue.")
    end: End
    reasons: list[Reason] = Field(description="The reasons for which the queue can dead-letter messages.")
    ttl_ms: int | None
    exchange: str = Field(
        description="The queue's dead-letter exchange. Empty if it is the default exchange or is not set."
    )
    onward_key: str = Field(description="The routing key after dead-lettering.")
    queues: list[str] = Field(description="The queues that receive the dead-lettered message.")
    again: list[str] = Field(description="The receiving queues that the message has already passed through.")


class RouteItem(Schema):
    """Where a message would go. Nothing was published."""

    at: Moment = Field(description="When the bindings were read from the broker.")
    queues: list[str] = Field(description="The queues that receive the message. Empty if the message is unroutable.")
    one_of: list[str] = Field(description="Exchanges on the route that choose one binding for each message.")
    steps: list[StepItem]
    deaths: list[DeathItem]
    nearest: list[MissItem] = Field(description="The bindings that came closest to matching.")


class SourcesQuery(Schema):
    """A queue."""

    vhost: Text
    queue: Text


class SourceItem(StepItem):
    """A binding through which messages reach the queue."""

    via: list[str] = Field(description="Exchanges between the destination and the queue.")


class SourcesItem(Schema):
    """A queue's message sources, other than the default exchange."""

    at: Moment
    sources: list[SourceItem]
    dead_letters_of: list[str]
    whole: bool = Field(description="False if the topology is too large to list every source.")


@router.get(
    "/brokers/{id:broker_id}/topology",
    response=TopologyItem,
    summary="Get a vhost's topology",
    openapi_extra=MAY_FAIL,
)
def get_topology(request: HttpRequest, broker_id: int, query: Query[TopologyQuery]) -> HttpResponse:
    """Return exchanges and queues with the bindings, dead-letter routes and alternate exchanges that connect them."""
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
    "/brokers/{id:broker_id}/route", response=RouteItem, summary="Trace a message's route", openapi_extra=MAY_FAIL
)
def route_message(request: HttpRequest, broker_id: int, query: Query[RouteQuery]) -> RouteItem:
    """Return the queues that would receive a message, the matching bindings and the dead-letter routes."""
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
    "/brokers/{id:broker_id}/sources", response=SourcesItem, summary="List a queue's sources", openapi_extra=MAY_FAIL
)
def get_sources(request: HttpRequest, broker_id: int, query: Query[SourcesQuery]) -> SourcesItem:
    """Return the bindings, exchanges and dead-letter routes that deliver messages to a queue."""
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
