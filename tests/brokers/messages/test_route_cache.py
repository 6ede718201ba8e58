"""A replay routes each key once, unless the headers can change the route."""

from unittest.mock import Mock

from brokers.messages.sending.preparing.outgoing import Outgoing
from brokers.messages.sending.preparing.routes import Routes
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.management.structs import Binding, Exchange, Queue
from brokers.topology.reading import Topology

BY_KEY = tuple(Binding(source="orders", destination=name, routing_key=name) for name in ("a", "b"))


def build_routes(*bindings):
    exchanges = {name: Exchange(name=name, type=kind) for name, kind in (("orders", "topic"), ("match", "headers"))}
    return Routes(Topology({name: Queue(name=name) for name in "ab"}, exchanges, bindings))


def route(routes, exchange, *headers):
    outgoing = Outgoing(exchange, b"a", encode_properties(Properties(headers=headers)), b"", 0, None)
    return [queue.name for queue in routes.get_route(outgoing).queues]


def test_unbound_headers_exchange_leaves_the_cache_on(monkeypatch):
    routes = build_routes(*BY_KEY)
    find = Mock(wraps=routes.topology.router.find_destination_queues)
    monkeypatch.setattr(routes.topology.router, "find_destination_queues", find)
    assert [route(routes, b"orders", (b"n", Field("I", number))) for number in range(3)] == [["a"]] * 3
    assert find.call_count == 1


def test_cc_header_and_header_bindings_bypass_the_cache():
    routes = build_routes(*BY_KEY)
    copy = (b"CC", Field("A", (Field("S", b"b"),)))
    assert (route(routes, b"orders"), route(routes, b"orders", copy)) == (["a"], ["a", "b"])
    routes = build_routes(Binding(source="match", destination="b", arguments={"shop": "eu"}))
    assert (route(routes, b"match"), route(routes, b"match", (b"shop", Field("S", b"eu")))) == ([], ["b"])
