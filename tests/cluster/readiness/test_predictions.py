"""What the check predicts for a real RabbitMQ 3.13 is what a real 4.3 does."""

import time
from collections import defaultdict
from collections.abc import Callable
from contextlib import ExitStack
from typing import Any

import pika
import pytest
import requests

from dashboard.accounts.models import Role
from tests.cluster.readiness.legacy import CLIENTS, connect_client, declare_objects
from tests.shell.api.conftest import make_api_client
from tests.support.builders import make_user
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.waiting import scale_timeout

pytestmark = [pytest.mark.django_db, pytest.mark.slow]
VHOST = "legacy"
TRANSIENT = {("queue", "transient"), ("queue", "celeryev.4f1c")}


def test_predicted_incompatibilities_match_a_real_rabbitmq_4_3(any_broker, vhost, tmp_path):
    if any_broker.release[:2] != (4, 3):
        pytest.skip("This test requires RabbitMQ 4.3.")
    with run_own_broker("3.13", tmp_path / "node", config="collect_statistics_interval = 500") as old:
        predicted, definitions = predict(old)

    rejected = {("client", name) for name in CLIENTS if not accepts_client(any_broker, vhost, name)}
    rejected |= {("queue", one["name"]) for one in definitions["queues"] if not accepts_queue(any_broker, vhost, one)}
    for policy in definitions["policies"]:
        if not accepts_import(any_broker, vhost, policies=[policy]):
            rejected.add(("policy", policy["name"]))
    keys = [
        one["routing_key"] for one in definitions["bindings"] if not accepts_import(any_broker, vhost, bindings=[one])
    ]
    assert keys == ["#.eu.#.paid.#"]
    rejected.add(("binding", "amq.topic"))

    assert predicted["rejected"] >= TRANSIENT
    # Debian's 4.3.6 permits transient queues by default, unlike RabbitMQ's own 4.3 releases.
    features = {feature["name"]: feature["state"] for feature in any_broker.api("GET", "deprecated-features")}
    permitted = TRANSIENT if features["transient_nonexcl_queues"] == "permitted" else set()
    assert rejected == predicted["rejected"] - permitted
    assert len(rejected | permitted) == 10

    assert predicted["ignored"] == {("queue", "lazy"), ("policy", "lazy"), ("policy", "version-1")}
    assert predicted["changes"] == {
        ("queue", "mirrored"),
        ("queue", "quorum"),
        ("queue", "quorum-limited"),
        ("client", "global-prefetch"),
    }
    # The fix for lazy queues warns that 4.3 still compares the argument.
    assert not accepts_queue(
        any_broker, vhost, {"name": "lazy", "durable": True, "auto_delete": False, "arguments": {}}
    )
    with connect_client(any_broker, vhost, "global-prefetch"):
        consumers = wait_for(lambda: any_broker.api("GET", f"queues/{vhost}/plain").get("consumer_details"))
        assert [consumer["prefetch_count"] for consumer in consumers] == [7]
    assert wait_for(lambda: any_broker.api("GET", f"queues/{vhost}/quorum").get("delivery_limit")) == 20
    assert wait_for(lambda: any_broker.api("GET", f"queues/{vhost}/version-2").get("storage_version")) == 2


def predict(broker: TestBroker) -> tuple[dict[str, set[tuple[str, str]]], dict[str, Any]]:
    """Return the kind and name of the affected objects by effect, and the broker's own export of the vhost."""
    broker.api("PUT", f"vhosts/{VHOST}")
    declare_objects(broker, VHOST)
    with ExitStack() as connections:
        for name in CLIENTS:
            connections.enter_context(connect_client(broker, VHOST, name))
        # A channel's first statistics are from before its basic.qos.
        wait_for(lambda: any(one.get("global_prefetch_count") for one in broker.api("GET", "channels")))
        wait_for(lambda: len(broker.api("GET", "consumers")) == len(broker.api("GET", "connections")) == len(CLIENTS))
        api = make_api_client(make_user("viewer", Role.VIEWER))
        report = api.get(f"/brokers/{register_test_broker(broker).pk}/upgrade-readiness?target=4.3")
    assert (report["status"], report["not_checked"]) == ("not_ready", [])
    assert [step["version"] for step in report["steps"]] == ["3.13", "4.2", "4.3"]
    predicted = defaultdict(set)
    for finding in report["findings"]:
        predicted[finding["effect"]] |= {(one["kind"], one["name"]) for one in finding["objects"]}
    return predicted, broker.api("GET", f"definitions/{VHOST}")


def accepts_queue(broker: TestBroker, vhost: str, queue: dict[str, Any]) -> bool:
    try:
        with broker.connect(vhost) as connection:
            settings = {name: queue[name] for name in ("durable", "auto_delete", "arguments")}
            connection.channel().queue_declare(queue["name"], **settings)
    except pika.exceptions.ChannelClosedByBroker, pika.exceptions.ConnectionClosedByBroker:
        return False
    return True


def accepts_client(broker: TestBroker, vhost: str, name: str) -> bool:
    broker.api("PUT", f"queues/{vhost}/plain", {"durable": True, "arguments": {"x-queue-type": "classic"}})
    try:
        connect_client(broker, vhost, name).close()
    except pika.exceptions.AMQPError:
        return False
    return True


def accepts_import(broker: TestBroker, vhost: str, **definitions: list[Any]) -> bool:
    url, auth = f"{broker.management}/api/definitions/{vhost}", (broker.username, broker.password)
    return requests.post(url, json=definitions, auth=auth, timeout=scale_timeout(60)).ok


def wait_for(read: Callable[[], Any]) -> Any:
    deadline = time.monotonic() + scale_timeout(120)
    while not (value := read()):
        assert time.monotonic() < deadline, "The broker's statistics did not appear."
        time.sleep(0.2)
    return value
