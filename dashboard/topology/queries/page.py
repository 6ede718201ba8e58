"""Parses and answers the routing queries on a vhost's topology page."""

import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from brokers.rabbitmq.amqp.json_fields import InvalidMessageError
from brokers.rabbitmq.routing.simulation import to_amqp_exchange_name
from brokers.topology.graph import Kind, format_binding_label
from brokers.topology.inflow import find_inbound_routes
from brokers.topology.journey import trace_message
from brokers.topology.reading import Topology
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.core.forms.json_check import parse_headers_json
from dashboard.topology.queries.diagram import PathStep
from dashboard.topology.queries.route import Route, Source, build_route, list_routes_into_queue

# The maximum number of autocomplete suggestions per field.
_SUGGESTED = 500


@dataclass(frozen=True, slots=True)
class RouteQuery:
    """A routing query from the topology page.

    If `exchange` is not None, a message published to that exchange is traced. If `queue` is set, the routes into that
    queue are listed. A query can do both.
    """

    exchange: str | None = None
    key: str = ""
    headers: str = ""
    queue: str = ""


@dataclass(frozen=True, slots=True)
class Answers:
    """The result of a routing query on the topology page.

    - `errors` maps each invalid form field to its error message.
    - `route` is the route of the traced message.
    - `sources` lists the routes into the selected queue.
    - `dead_letters_of` names the queues that dead-letter to the selected queue.
    """

    question: RouteQuery
    errors: Mapping[str, str] = field(default_factory=dict)
    route: Route | None = None
    sources: tuple[Source, ...] | None = None
    dead_letters_of: tuple[str, ...] = ()
    complete: bool = True


def parse_route_query(query: Mapping[str, str]) -> RouteQuery:
    """Parse URL parameters. A message is traced only if an exchange, a routing key or headers are given."""
    is_traced = any(query.get(name) for name in ("exchange", "key", "headers"))
    exchange = to_amqp_exchange_name(query.get("exchange", "")) if is_traced else None
    return RouteQuery(exchange, query.get("key", ""), query.get("headers", ""), query.get("queue", ""))


def run_route_query(topology: Topology, question: RouteQuery) -> Answers:
    """Run a routing query, which traces a message, lists the routes into a queue, or does both."""
    errors: dict[str, str] = {}
    try:
        headers = parse_headers_json(question.headers)
    except InvalidMessageError as error:
        headers, errors["headers"] = (), str(error)
    if question.exchange and question.exchange not in topology.router:
        errors["exchange"] = f"Exchange “{question.exchange}” does not exist."
    if question.queue and question.queue not in topology.queues:
        errors["queue"] = f"There is no queue {question.queue}."
    message_route = None
    if question.exchange is not None and not {"headers", "exchange"} & errors.keys():
        message_route = build_route(topology, trace_message(topology, question.exchange, question.key, headers))
    if not question.queue or "queue" in errors:
        return Answers(question, errors, message_route)
    into = find_inbound_routes(topology, question.queue)
    return Answers(
        question, errors, message_route, list_routes_into_queue(topology, into), into.dead_letters_of, into.complete
    )


def list_bindings_on_route(topology: Topology, message_route: Route | None) -> list[PathStep]:
    """Return the bindings that a traced message follows."""
    hops = message_route.journey.hops if message_route else ()
    return [
        PathStep(
            hop.exchange,
            Kind.QUEUE if hop.place.is_queue else Kind.EXCHANGE,
            hop.place.name,
            format_binding_label(hop.place, topology.router.get_exchange_type(hop.exchange)),
        )
        for hop in hops
    ]


def list_vhosts_by_size(facts: VisibleBrokerState) -> list[str]:
    """Return the vhosts that the user can see, starting with the one that has the most queues."""
    rows = sorted(facts.vhosts, key=lambda row: (1 if math.isnan(row.queues) else -row.queues, row.name))
    return [row.name for row in rows]


def list_names_for_autocomplete(topology: Topology) -> tuple[list[str], list[str]]:
    """Return the exchange names and queue names for autocomplete."""
    return sorted(filter(None, topology.exchanges))[:_SUGGESTED], sorted(topology.queues)[:_SUGGESTED]
