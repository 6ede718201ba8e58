"""Whoever enters another port, or has a proxy that changes addresses, is told so and what to do."""

from __future__ import annotations

from pathlib import Path
from urllib.parse import urlsplit

import pytest

from brokers.rabbitmq import connect_check
from brokers.rabbitmq.connect_check import CheckStep, Verdict
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError, ErrorKind
from brokers.rabbitmq.management import Management
from brokers.rabbitmq.wrong_port import from_first_bytes
from tests.support import misbehaving as server
from tests.support.brokers import TestBroker
from tests.support.cases import all_cases
from tests.support.certificates import make_pair, server_context
from tests.support.misbehaving import Behaviour, by_path, misbehaving


def failed(url: str) -> CheckStep:
    steps = list(connect_check.check(Endpoint(url, username="watch", password="kept-to-itself")))
    return next(step for step in steps if step.verdict is Verdict.CRITICAL)


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_it_names_a_port_of_the_broker_for_what_it_is(broker: TestBroker, scheme: str) -> None:
    amqp = failed(f"{scheme}://127.0.0.1:{urlsplit(broker.amqp).port}")
    assert "is an AMQP port, not the management API" in amqp.sentence
    assert "15672" in amqp.remedy
    metrics = failed(f"{scheme}://127.0.0.1:{urlsplit(broker.prometheus).port}")
    assert f"is the Prometheus port of {broker.nodes[0]['name']}" in metrics.sentence


def test_it_says_to_use_https_where_tls_is_expected(tmp_path: Path) -> None:
    context = server_context(tmp_path, make_pair("rabbit", "127.0.0.1"))
    with misbehaving(server.answers({"name": "watch"}), tls=context) as up:
        step = failed(up.url.replace("https", "http"))
    assert (step.sentence, step.remedy) == (f"127.0.0.1:{up.port} expects TLS.", "Use https:// in the URL.")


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
def test_polls_recognise_a_listener_by_its_first_bytes(told: bytes, kind: ErrorKind | None) -> None:
    found = from_first_bytes(told, "rabbit:5671")
    assert (found.kind if found else None) is kind
    if kind is None:
        return
    with (
        misbehaving(lambda talk, _: talk.send(told + b"\r\n")) as up,
        Management(Endpoint(up.url)) as api,
        pytest.raises(BrokerError) as raised,
    ):
        api.nodes()
    assert raised.value.kind is kind


def like_a_proxy(*, decodes: bool) -> Behaviour:
    """A broker behind a proxy that decodes %2F, or that refuses every address with one, as Apache does."""
    paths = {
        "/api/whoami": server.answers({"name": "watch", "tags": ["monitoring"]}),
        "/api/vhosts": server.answers([{"name": "/"}, {"name": "orders"}]),
        "/api/policies/orders": server.answers([]),
    }
    if decodes:
        return by_path({**paths, "/api%2Fwhoami": paths["/api/whoami"]})
    return by_path(paths, server.answers("<html><title>404 Not Found</title></html>", 404, "text/html"))


@all_cases(("decodes", "says"), [(True, "decodes %2F"), (False, "rejects URLs that contain %2F")])
def test_it_names_a_proxy_that_changes_slashes(decodes: bool, says: str) -> None:
    with misbehaving(like_a_proxy(decodes=decodes)) as up:
        endpoint = Endpoint(up.url, username="watch", password="kept-to-itself")
        step = next(one for one in connect_check.check(endpoint) if one.name == "Permissions")
        with Management(endpoint) as api, pytest.raises(BrokerError) as raised:
            api.queue("/", "parcels")
    for sentence, remedy in ((step.sentence, step.remedy), (raised.value.sentence, raised.value.remedy)):
        assert says in sentence
        assert "AllowEncodedSlashes" in remedy


def test_a_broker_without_a_permission_row_is_no_proxy(broker: TestBroker) -> None:
    closed = broker.make_vhost("a/b")
    name, password = broker.make_watcher("/")
    try:
        with Management(Endpoint(broker.management, username=name, password=password)) as api:
            assert not api.looks_into(closed)
    finally:
        broker.delete_vhost(closed)
        broker.api("DELETE", f"users/{name}")
