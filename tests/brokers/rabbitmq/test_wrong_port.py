"""Tests for diagnosing a wrong port, or a proxy that rewrites URLs."""

from pathlib import Path
from urllib.parse import urlsplit

import pytest

from brokers.rabbitmq.connect import check
from brokers.rabbitmq.connect.verdicts import CheckStatus, ConnectionCheck
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.http.wrong_port import diagnose_wrong_protocol
from brokers.rabbitmq.management.client import Management
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.certificates import make_certificate, make_server_context
from tests.support.simulated import misbehaving as server
from tests.support.simulated.misbehaving import Behaviour, misbehaving_server, route_by_path

pytestmark = pytest.mark.gate


def find_failed_step(url: str) -> ConnectionCheck:
    steps = list(check.run_connection_test(Endpoint(url, username="watch", password="kept-to-itself")))
    return next(step for step in steps if step.verdict is CheckStatus.CRITICAL)


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_identifies_amqp_and_prometheus_ports(broker: TestBroker, scheme: str) -> None:
    amqp = find_failed_step(f"{scheme}://127.0.0.1:{urlsplit(broker.amqp).port}")
    assert "is an AMQP port, not the management API" in amqp.detail
    assert "15672" in amqp.remedy
    metrics = find_failed_step(f"{scheme}://127.0.0.1:{urlsplit(broker.prometheus).port}")
    assert f"is the Prometheus port of {broker.nodes[0]['name']}" in metrics.detail


def test_suggests_https_if_the_port_expects_tls(tmp_path: Path) -> None:
    context = make_server_context(tmp_path, make_certificate("rabbit", "127.0.0.1"))
    with misbehaving_server(server.respond_with({"name": "watch"}), tls=context) as up:
        step = find_failed_step(up.url.replace("https", "http"))
    assert (step.detail, step.remedy) == (f"127.0.0.1:{up.port} expects TLS.", "Use https:// in the URL.")


@all_cases(
    ("told", "kind"),
    [
        (b"\x15\x03\x03\x00\x02\x02\x0a", ErrorKind.TLS_EXPECTED),
        (b"AMQP\x00\x00\x09\x01", ErrorKind.NOT_RABBITMQ),
        (b"\x01\x00\x00\x00\x00\x01\xf2\x00\x0a\x00\x0a", ErrorKind.NOT_RABBITMQ),
        (b"220 mail.example.org ESMTP", None),
        (b"", None),
    ],
)
def test_wrong_protocol_is_recognized_from_the_response(told: bytes, kind: ErrorKind | None) -> None:
    found = diagnose_wrong_protocol(told, "rabbit:5671")
    assert (found.kind if found else None) is kind
    if kind is None:
        return
    with (
        misbehaving_server(lambda talk, _: talk.send(told + b"\r\n")) as up,
        Management(Endpoint(up.url)) as api,
        pytest.raises(BrokerError) as raised,
    ):
        api.list_nodes()
    assert raised.value.kind is kind


def like_a_proxy(*, decodes: bool) -> Behaviour:
    """A broker behind a proxy that decodes %2F, or that refuses every address with one, as Apache does."""
    paths = {
        "/api/whoami": server.respond_with({"name": "watch", "tags": ["monitoring"]}),
        "/api/vhosts": server.respond_with([{"name": "/"}, {"name": "orders"}]),
        "/api/policies/orders": server.respond_with([]),
    }
    if decodes:
        return route_by_path({**paths, "/api%2Fwhoami": paths["/api/whoami"]})
    return route_by_path(paths, server.respond_with("<html><title>404 Not Found</title></html>", 404, "text/html"))


@all_cases(("decodes", "says"), [(True, "decodes %2F"), (False, "rejects URLs that contain %2F")])
def test_detects_proxy_that_mishandles_encoded_slashes(decodes: bool, says: str) -> None:
    with misbehaving_server(like_a_proxy(decodes=decodes)) as up:
        endpoint = Endpoint(up.url, username="watch", password="kept-to-itself")
        step = next(one for one in check.run_connection_test(endpoint) if one.name == "Permissions")
        with Management(endpoint) as api, pytest.raises(BrokerError) as raised:
            api.fetch_queue("/", "parcels")
    for detail, remedy in ((step.detail, step.remedy), (raised.value.detail, raised.value.remedy)):
        assert says in detail
        assert "AllowEncodedSlashes" in remedy


def test_missing_permission_is_not_blamed_on_a_proxy(broker: TestBroker) -> None:
    closed = broker.make_vhost("a/b")
    name, password = broker.make_monitoring_user("/")
    try:
        with Management(Endpoint(broker.management, username=name, password=password)) as api:
            assert not api.can_access_vhost(closed)
    finally:
        broker.delete_vhost(closed)
        broker.api("DELETE", f"users/{name}")
