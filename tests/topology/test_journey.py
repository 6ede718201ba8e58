"""Tests for tracing a message to its final queues, by example and against a real broker."""

from typing import Any

from brokers.rabbitmq.amqp.json_fields import table_from_json
from brokers.rabbitmq.management.structs import Binding, Exchange, Queue
from brokers.topology.inflow import find_inbound_routes
from brokers.topology.journey import End, trace_message
from tests.support.cases import all_cases
from tests.support.simulated.topologies import build_topology


def bound(source: str, target: str, key: str = "", to: str = "queue", **arguments: Any) -> Binding:
    return Binding(source=source, destination=target, destination_type=to, routing_key=key, arguments=arguments)


SHOP = build_topology(
    [
        Queue(name="work", arguments={"x-dead-letter-exchange": "dlx"}),
        Queue(name="dead"),
        Queue(name="lost", arguments={"x-dead-letter-exchange": "dlx", "x-dead-letter-routing-key": "none"}),
        Queue(
            name="wait",
            arguments={"x-message-ttl": 1000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work"},
        ),
    ],
    [
        Exchange(name="orders", type="topic", arguments={"alternate-exchange": "rest"}),
        Exchange(name="dlx", type="direct"),
        Exchange(name="rest", type="fanout"),
        Exchange(name="regions", type="headers"),
    ],
    [
        bound("orders", "work", "order.*.paid"),
        bound("orders", "regions", "order.eu.#", "exchange"),
        bound("regions", "lost", region="eu"),
        bound("dlx", "dead", "order.eu.paid"),
    ],
)


def test_follows_a_message_through_dead_lettering() -> None:
    found = trace_message(SHOP, "orders", "order.eu.paid")
    assert found.queues == ("work",)
    ends = {one.queue: (one.end, one.queues) for one in found.deaths}
    assert ends == {"work": (End.GOES_ON, ("dead",)), "dead": (End.DROPPED, ())}
    assert trace_message(SHOP, "", "lost").deaths[0].end is End.NO_ROUTE


@all_cases(
    ("exchange", "key", "headers", "target", "why"),
    [
        ("orders", "order.eu.payed", {}, "work", "The third word is payed, not paid."),
        ("orders", "order.eu", {"region": "us"}, "lost", "The header region is us, not eu."),
        ("orders", "order", {}, "regions", "The key has 1 word, and the pattern needs 2 or more."),
        ("dlx", "Order.eu.paid", {}, "dead", "The routing key is Order.eu.paid."),
        ("", "deadd", {}, "dead", "The routing key is deadd."),
    ],
)
def test_unroutable_message_reports_the_closest_binding(
    exchange: str, key: str, headers: dict[str, Any], target: str, why: str
) -> None:
    found = trace_message(SHOP, exchange, key, table_from_json(headers, "headers"))
    assert not found.queues
    assert (target, why) in [(one.place.name, one.why) for one in found.near]


def test_all_routes_into_a_queue_are_listed() -> None:
    found = find_inbound_routes(SHOP, "lost")
    assert [(one.exchange, one.via) for one in found.inlets] == [("regions", ()), ("orders", ("regions",))]
    assert find_inbound_routes(SHOP, "dead").dead_letters_of == ("work",)
    assert find_inbound_routes(SHOP, "work").dead_letters_of == ("wait",)
