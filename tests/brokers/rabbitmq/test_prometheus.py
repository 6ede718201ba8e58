"""Tests for reading a node's Prometheus endpoint, on real brokers and misbehaving servers."""

import pytest

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http.client import Client, RequestStats
from brokers.rabbitmq.http.session import Limits
from brokers.rabbitmq.prometheus.client import Identity, Prometheus, build_metrics_url, identify_nodes
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated import misbehaving as server
from tests.support.simulated.misbehaving import Behaviour, misbehaving_server, route_by_path

LIMITS = Limits(connect=10, read=10, total=20, max_bytes=1 << 20)
IMPATIENT = Limits(connect=0.5, read=0.5, total=0.8, max_bytes=1 << 20)
IDENTITY = 'rabbitmq_identity_info{rabbitmq_node="r@a",rabbitmq_cluster="c"} 1\n'
TEXT = "text/plain; version=0.0.4"


def client(limits: Limits = LIMITS) -> Client:
    return Client(Endpoint("http://127.0.0.1:1"), limits, signed_in=False)


def test_reads_metrics_from_a_real_node(broker: TestBroker, vhost: str, amqp: object) -> None:
    amqp.channel().queue_declare("orders")  # type: ignore[attr-defined]
    taken: list[RequestStats] = []
    node = broker.nodes[0]["name"]
    endpoint = Endpoint(broker.management)
    with Client(endpoint, signed_in=False) as calls:
        reader = Prometheus(calls, broker.prometheus, node=node, measured=taken.append)
        assert reader.fetch_identity().node == node
        plain = reader.fetch_metrics({"rabbitmq_resident_memory_limit_bytes", "nothing_like_it"})
        ready = "rabbitmq_detailed_queue_messages_ready"
        detailed = reader.fetch_detailed_metrics(["queue_coarse_metrics"], {ready})
    assert plain.keys() == {"rabbitmq_resident_memory_limit_bytes"}
    assert any(vhost.encode() in raw for raw in detailed[ready][0])
    assert [measure.what.partition("?")[0] for measure in taken] == [
        "/metrics/detailed",
        "/metrics",
        "/metrics/detailed",
    ]
    assert taken[0].bytes < 5000


def test_node_behind_each_url_is_identified() -> None:
    first = server.respond_with(IDENTITY, content_type=TEXT)
    with misbehaving_server(first) as one, misbehaving_server(server.never_respond) as silent, client() as calls:
        found = identify_nodes(
            calls, [one.url, one.url, silent.url, one.url + "/metrics/"], Limits(connect=3, read=3, total=4)
        )
        assert found[one.url] == found[one.url + "/metrics/"] == Identity("r@a", "c")
        assert isinstance(found[silent.url], BrokerError)
        assert len(one.requests) == 2
    assert identify_nodes(calls, [], LIMITS) == {}


def test_identifying_nodes_has_a_time_limit() -> None:
    """A server that reports ten thousand listeners would otherwise block a worker thread for minutes."""
    with misbehaving_server(server.never_respond) as silent, client() as calls:
        found = identify_nodes(calls, [f"{silent.url}/{number}" for number in range(10_000)], IMPATIENT)
    assert 100 < len(found) < 1000
    assert all(isinstance(one, BrokerError) for one in found.values())


@all_cases(
    ("behaviour", "kind", "words"),
    [
        (server.respond_with("", 404), ErrorKind.PLUGIN_OFF, "there is no Prometheus endpoint at http://"),
        (server.respond_with("", 401), ErrorKind.FORBIDDEN, "without credentials"),
        (server.respond_with("", 503), ErrorKind.SERVER_ERROR, "HTTP 503"),
        (server.respond_with("", 301, Location="http://elsewhere/"), ErrorKind.REDIRECTED, "redirects to"),
        (server.respond_with("<html><title>x</title>"), ErrorKind.NOT_RABBITMQ, "an HTML page titled “x”"),
        (server.respond_with('{"a": 1}'), ErrorKind.NOT_RABBITMQ, "unexpected content"),
        (server.respond_with("", content_type=TEXT), ErrorKind.NOT_RABBITMQ, "with an empty body"),
        (server.respond_with("up 1\n", content_type=TEXT), ErrorKind.NOT_RABBITMQ, "name no RabbitMQ node"),
        (server.respond_with(IDENTITY + "up", content_type=TEXT), ErrorKind.TRUNCATED, "was cut off"),
        (server.respond_truncated(IDENTITY.encode(), 900), ErrorKind.TRUNCATED, "was cut off"),
        (server.flood_with_length(200 << 20), ErrorKind.TOO_LARGE, "announced 209,715,200 bytes"),
        (server.gzip_bomb(64 << 20), ErrorKind.TOO_LARGE, "sent too much data"),
        (server.drip_body, ErrorKind.TOO_SLOW, "did not finish responding"),
        (server.respond_with(IDENTITY, content_type=TEXT), ErrorKind.WRONG_NODE, "for node “r@a” instead of “r@b”"),
    ],
)
def test_bad_response_raises_a_descriptive_error(behaviour: Behaviour, kind: ErrorKind, words: str) -> None:
    calls = client(IMPATIENT if kind is ErrorKind.TOO_SLOW else LIMITS)
    with misbehaving_server(behaviour) as up, calls, pytest.raises(BrokerError) as raised:
        Prometheus(calls, up.url, node="r@b").fetch_metrics(["up"])
    assert (raised.value.kind, words in raised.value.detail) == (kind, True), raised.value
    assert raised.value.remedy


def test_client_fetches_only_the_named_metrics() -> None:
    body = (IDENTITY + "up 1\n").encode()
    with (
        misbehaving_server(route_by_path({"/p/metrics/detailed": server.respond_with_gzip(body)})) as up,
        client() as calls,
    ):
        found = Prometheus(calls, up.url + "/p/metrics/").fetch_detailed_metrics(["a", "b"], ["up"])
        assert found["up"][1].tolist() == [1.0]
        assert up.paths == ["/p/metrics/detailed?family=a&family=b"]
        assert "accept-encoding: gzip" in up.requests[0].head.lower()


@all_cases("given", ["http://h:1", "http://h:1/", "http://h:1/metrics", "http://h:1/metrics/"])
def test_metrics_path_is_optional_in_the_url(given: str) -> None:
    assert build_metrics_url(given) == "http://h:1/metrics"
