"""The topology page of one vhost: what somebody asks of it, and the answers."""

from __future__ import annotations

import json
import math
from collections.abc import Mapping
from dataclasses import dataclass, field

from brokers.rabbitmq.amqp.fields import CodecError, Table
from brokers.rabbitmq.amqp.json_fields import LetterError, table_from_json
from brokers.rabbitmq.routing import amqp_exchange_name
from brokers.topology.graph import Kind, binding_key
from brokers.topology.inflow import inflow
from brokers.topology.journey import follow
from brokers.topology.reading import Topology
from dashboard.queries.figures.facts import BrokerFacts
from dashboard.queries.topology.picture import PathStep
from dashboard.queries.topology.route import Route, Source, route, sources

# Names that a field suggests.
_SUGGESTED = 500


@dataclass(frozen=True, slots=True)
class RouteQuestion:
    """What the page's address asks: where a message would go, and what reaches `queue`. `exchange` None: nothing."""

    exchange: str | None = None
    key: str = ""
    headers: str = ""
    queue: str = ""


@dataclass(frozen=True, slots=True)
class Answers:
    """`errors` has a sentence for each field that can't be used. `letters_of`: queues whose dead letters get there."""

    question: RouteQuestion
    errors: Mapping[str, str] = field(default_factory=dict)
    route: Route | None = None
    sources: tuple[Source, ...] | None = None
    letters_of: tuple[str, ...] = ()
    complete: bool = True


def question_of(query: Mapping[str, str]) -> RouteQuestion:
    """Read the query string. No message is traced while its fields are all blank."""
    is_traced = any(query.get(name) for name in ("exchange", "key", "headers"))
    exchange = amqp_exchange_name(query.get("exchange", "")) if is_traced else None
    return RouteQuestion(exchange, query.get("key", ""), query.get("headers", ""), query.get("queue", ""))


def answers(topology: Topology, question: RouteQuestion) -> Answers:
    """Answer what is asked."""
    errors: dict[str, str] = {}
    try:
        headers = headers_from(question.headers)
    except LetterError as error:
        headers, errors["headers"] = (), str(error)
    if question.exchange and question.exchange not in topology.router:
        errors["exchange"] = f"There is no exchange {question.exchange}."
    if question.queue and question.queue not in topology.queues:
        errors["queue"] = f"There is no queue {question.queue}."
    message_route = None
    if question.exchange is not None and not {"headers", "exchange"} & errors.keys():
        message_route = route(topology, follow(topology, question.exchange, question.key, headers))
    if not question.queue or "queue" in errors:
        return Answers(question, errors, message_route)
    into = inflow(topology, question.queue)
    return Answers(question, errors, message_route, sources(topology, into), into.letters_of, into.complete)


def headers_from(text: str) -> Table:
    """Read headers that somebody typed as a JSON object. Raises LetterError."""
    try:
        return table_from_json(json.loads(text), "headers") if text.strip() else ()
    except (ValueError, RecursionError, CodecError) as error:
        if isinstance(error, LetterError):
            raise
        raise LetterError('Enter a JSON object, such as {"x-attempt": 3}.') from error


def steps_of(topology: Topology, message_route: Route | None) -> list[PathStep]:
    """Return the bindings that a traced message follows."""
    hops = message_route.journey.hops if message_route else ()
    return [
        PathStep(
            hop.exchange,
            Kind.QUEUE if hop.place.is_queue else Kind.EXCHANGE,
            hop.place.name,
            binding_key(hop.place, topology.router.type_of(hop.exchange)),
        )
        for hop in hops
    ]


def vhosts_by_size(facts: BrokerFacts) -> list[str]:
    """Return the vhosts that the user can see, starting with the one that has the most queues."""
    rows = sorted(facts.vhosts, key=lambda row: (1 if math.isnan(row.queues) else -row.queues, row.name))
    return [row.name for row in rows]


def suggested(topology: Topology) -> tuple[list[str], list[str]]:
    """Return the exchanges and the queues that fields suggest."""
    return sorted(filter(None, topology.exchanges))[:_SUGGESTED], sorted(topology.queues)[:_SUGGESTED]
