"""API endpoints for a vhost's topology, a message's route and a queue's sources."""

from typing import Annotated, Any

from django.http import Http404, HttpRequest, HttpResponse
from ninja import Query, Router, Schema
from pydantic import Field, WithJsonSchema

from brokers.polling.definitions.dead_letter_overrides import load_vhost_overrides
from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.rabbitmq.errors import BrokerError, NotFoundError
from brokers.rabbitmq.routing.simulation import Destination, to_amqp_exchange_name
from brokers.topology.graph import Kind, Way, build_graph
from brokers.topology.inflow import find_inbound_routes
from brokers.topology.journey import End, MessageTrace, trace_message
from brokers.topology.reading import Topology, get_recent_topology
from dashboard.accounts.api.auth import get_api_rights
from dashboard.accounts.guards import get_broker_or_404, require_vhost_access
from dashboard.common.failures import explain_broker_error
from dashboard.core.api.errors import ProblemError
from dashboard.core.api.schemas import Moment, Text, build_json_response, format_timestamp
from dashboard.core.forms.json_check import parse_headers_json
from dashboard.topology.queries.route import ReachedQueue, build_route

router = Router(tags=["topology"])
# Inline, because the schema name `Kind` belongs to the kinds of objects that have metrics.
NodeKind = Annotated[Kind, WithJsonSchema({"type": "string", "enum": [kind.value for kind in Kind]})]


class TopologyQuery(Schema):
    """Topology parameters."""

    vhost: Text
    around: Text = Field(
        "", description="Only objects connected to exchanges and queues whose names contain this text."
    )


class NodeItem(Schema):
    """An exchange or a queue."""

    kind: NodeKind
    name: str = Field(description="Empty for the default exchange.")
    letters: bool = Field(description="True if the object receives only dead-lettered messages.")


class EdgeItem(Schema):
    """A route between two exchanges or queues."""

    source_kind: NodeKind
    source: str
    target_kind: NodeKind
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
    """A binding, or the route from an exchange to its alternate exchange."""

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

    condition: str = Field(description="The binding's key or headers, in words that may change.")
    why: str


class DeathItem(Schema):
    """The route that a message takes if a queue dead-letters it."""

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


class ReachedStep(Schema):
    """An exchange on the route to a queue."""

    exchange: str
    condition: str = Field(description="The binding's key or headers. Empty if it matches every message.")
    alternate: bool


class ReachedItem(Schema):
    """The route to one queue, for display. The wording may change."""

    queue: str
    steps: list[ReachedStep]
    dead_lettering: list[str] = Field(description="What happens if the queue dead-letters the message.")


class RouteItem(Schema):
    """The route that a message would take. Nothing was published."""

    at: Moment = Field(description="When the bindings were read from the broker.")
    queues: list[str] = Field(description="The queues that receive the message. Empty if the message is unroutable.")
    one_of: list[str] = Field(description="Exchanges on the route that choose one binding for each message.")
    steps: list[StepItem]
    deaths: list[DeathItem]
    nearest: list[MissItem] = Field(description="The bindings that came closest to matching.")
    reached: list[ReachedItem] = Field(description="The first 50 queues.")


class SourcesQuery(Schema):
    """The queue whose message sources are listed."""

    vhost: Text
    queue: Text


class SourceItem(StepItem):
    """A binding through which messages reach the queue."""

    via: list[str] = Field(description="Exchanges between the destination and the queue.")


class SourcesItem(Schema):
    """The routes by which messages reach a queue, not counting the default exchange."""

    at: Moment
    sources: list[SourceItem]
    dead_letters_of: list[str]
    whole: bool = Field(description="False if the topology is too large to list every source.")


@router.get(
    "/brokers/{id:broker_id}/topology",
    operation_id="get_topology",
    response=TopologyItem,
    summary="Get a vhost's topology",
)
def get_topology(request: HttpRequest, broker_id: int, query: Query[TopologyQuery]) -> HttpResponse:
    """Return exchanges and queues with the bindings, dead-letter routes and alternate exchanges that connect them."""
    topology = _load_topology(request, broker_id, query.vhost)
    overrides = load_vhost_overrides(get_broker_or_404(get_api_rights(request), broker_id), query.vhost)
    graph = build_graph(topology, query.around, folded=False, overrides=overrides)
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
    return build_json_response({"at": format_timestamp(topology.read_ms), "nodes": nodes, "edges": edges})


@router.get(
    "/brokers/{id:broker_id}/route",
    operation_id="route_message",
    response=RouteItem,
    summary="Trace a message's route",
)
def route_message(request: HttpRequest, broker_id: int, query: Query[RouteQuery]) -> RouteItem:
    """Simulate routing a message, without publishing it.

    The response lists the matching bindings, the queues that would receive the message, and where those queues would
    dead-letter it.
    """
    topology = _load_topology(request, broker_id, query.vhost)
    exchange = to_amqp_exchange_name(query.exchange)
    if exchange not in topology.router:
        raise Http404(f"Exchange “{query.exchange}” does not exist in vhost “{query.vhost}”.")
    try:
        headers = parse_headers_json(query.headers)
    except InvalidMessageError as error:
        raise ProblemError(422, errors={"headers": str(error)}) from error
    return serialize_route(topology, trace_message(topology, exchange, query.key, headers))


def _serialize_reached_queue(reached: ReachedQueue) -> ReachedItem:
    steps = [
        ReachedStep(exchange=step.exchange, condition=step.binding, alternate=step.alternate) for step in reached.steps
    ]
    return ReachedItem(queue=reached.queue, steps=steps, dead_lettering=[detail for _, detail in reached.after])


def serialize_route(topology: Topology, journey: MessageTrace) -> RouteItem:
    route = build_route(topology, journey)
    return RouteItem(
        at=format_timestamp(topology.read_ms) or "",
        queues=list(journey.queues),
        one_of=list(journey.chooses),
        steps=[
            StepItem(alternate=hop.alternate, **_serialize_binding(hop.exchange, hop.place)) for hop in journey.hops
        ],
        deaths=[
            DeathItem(**{name: getattr(death, name) for name in DeathItem.model_fields}) for death in journey.deaths
        ],
        nearest=[
            MissItem(why=miss.why, condition=missed.binding, **_serialize_binding(miss.exchange, miss.place))
            for miss, missed in zip(journey.near, route.missed, strict=True)
        ],
        reached=[_serialize_reached_queue(one) for one in route.reached],
    )


@router.get(
    "/brokers/{id:broker_id}/sources",
    operation_id="get_sources",
    response=SourcesItem,
    summary="List a queue's sources",
)
def get_sources(request: HttpRequest, broker_id: int, query: Query[SourcesQuery]) -> SourcesItem:
    """Return the bindings, exchanges and dead-letter routes that deliver messages to a queue."""
    topology = _load_topology(request, broker_id, query.vhost)
    if query.queue not in topology.queues:
        raise Http404(f"There is no queue {query.queue} in {query.vhost}.")
    feeds = find_inbound_routes(topology, query.queue)
    return SourcesItem(
        at=format_timestamp(topology.read_ms) or "",
        sources=[
            SourceItem(
                alternate=inlet.alternate, via=list(inlet.via), **_serialize_binding(inlet.exchange, inlet.place)
            )
            for inlet in feeds.inlets
        ],
        dead_letters_of=list(feeds.dead_letters_of),
        whole=feeds.complete,
    )


def _load_topology(request: HttpRequest, broker_id: int, vhost: str) -> Topology:
    """Raises Http404 for an unknown vhost, and ProblemError (503) if the broker request fails."""
    person = get_api_rights(request)
    broker = get_broker_or_404(person, broker_id)
    require_vhost_access(person, broker, vhost)
    try:
        return get_recent_topology(broker, vhost)
    except BrokerError as error:
        detail = explain_broker_error(person, broker, error)
        if isinstance(error, NotFoundError):
            raise Http404(detail) from error
        raise ProblemError(503, detail) from error


def _serialize_binding(exchange: str, place: Destination) -> dict[str, Any]:
    return {
        "exchange": exchange,
        "destination": place.name,
        "destination_type": "queue" if place.is_queue else "exchange",
        "routing_key": place.key,
        "arguments": dict(place.arguments),
    }
