"""The built-in rules fire on real nodes and reach a receiver. Resolving takes a minute, so it is awaited only once."""

import threading
from collections.abc import Callable, Iterator
from contextlib import suppress
from typing import Any

import pika
import pytest
from pika.exceptions import AMQPError, UnroutableError

from brokers.alerts.rules.built_in import NUMBERED_TEMPLATES
from tests.alerts.receivers import Receiver, http_receiver
from tests.support.rabbitmq.local_cluster import LocalCluster
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer

# The built-in rules with shorter durations, because the broker adds its own delays.
_FOR = {"for": "5s"}
RULES = {
    one.document.name: one.document.model_dump(mode="json", by_alias=True, exclude_defaults=True) | _FOR
    for one in NUMBERED_TEMPLATES
}
MADE = (
    "Backlog without consumers",
    "Consumers stalled",
    "Dead letters arrive",
    "Unroutable messages",
    "Disk alarm",
    "Node down",
)
PATIENCE_S = 150


@pytest.fixture
def receiver() -> Iterator[Receiver]:
    with http_receiver() as found:
        yield found


class TroubleGenerator:
    """Publishes messages that expire, are unroutable, or wait for missing or stalled consumers."""

    def __init__(self, address: str) -> None:
        self._address = address
        self._over = threading.Event()
        self._thread = threading.Thread(target=self._run)
        self._thread.start()

    def end(self) -> None:
        """Stop the publisher and purge the queues."""
        self._over.set()
        self._thread.join(scale_timeout(30))
        with pika.BlockingConnection(pika.URLParameters(self._address)) as connection:
            for queue in ("left", "held", "dead"):
                connection.channel().queue_purge(queue)

    def _run(self) -> None:
        with pika.BlockingConnection(pika.URLParameters(self._address)) as connection:
            channel, held = connection.channel(), connection.channel()
            for queue in ("left", "held", "dead"):
                channel.queue_declare(queue, durable=True)
            channel.queue_declare(
                "dying",
                durable=True,
                arguments={"x-message-ttl": 100, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "dead"},
            )
            held.basic_qos(prefetch_count=5)
            held.basic_consume("held", lambda *_: None)
            lost = connection.channel()
            lost.confirm_delivery()
            while not self._over.is_set():
                for queue in ("left", "held", "dying"):
                    channel.basic_publish("", queue, b"x")
                with suppress(UnroutableError):
                    lost.basic_publish("amq.direct", "nowhere", b"x", mandatory=True)
                connection.sleep(0.2)


# Brokers report some of these metrics a minute late.
@pytest.mark.timeout(900)
def test_built_in_rules_fire_on_a_real_cluster(
    local_cluster: LocalCluster, receiver: Receiver, make_dashboard: Callable[..., DashboardServer]
) -> None:
    broker = local_cluster.start(2)
    server = make_dashboard(
        brokers=(broker.management.replace("//", f"//{broker.username}:{broker.password}@"),),
        environment={"WARREN_NOTIFY_NETWORKS": "127.0.0.0/8"},
    )
    api = server.api(server.token())

    def post(path: str, document: dict[str, Any]) -> None:
        answer = api.post(f"{server.url}/api/v1/alerts/{path}", json=document, timeout=scale_timeout(30))
        assert answer.status_code == 201, answer.text

    post("channels", {"name": "on-call", "kind": "webhook", "settings": {"url": receiver.url}, "fallback": True})
    for name in MADE:
        post("rules", RULES[name])

    def list_notified_rules(status: str) -> set[str]:
        return {one.json["rule"] for one in receiver.requests if one.json["status"] == status}

    def wait_for_rules(status: str, *names: str) -> None:
        wait_until(
            lambda: set(names) <= list_notified_rules(status),
            PATIENCE_S,
            f"{status}: {names}",
            lambda: f"{[(one.json['status'], one.json['title']) for one in receiver.requests]}\n{server.log[-3000:]}",
        )

    trouble = TroubleGenerator(broker.amqp)
    try:
        wait_for_rules("firing", *MADE[:4])
    finally:
        with suppress(AMQPError):
            trouble.end()
    # Nobody publishes any more, so the alarm changes nothing for the queues.
    local_cluster.ctl("set_disk_free_limit", "100000GB")
    wait_for_rules("firing", "Disk alarm")
    local_cluster.ctl("set_disk_free_limit", "1MB")
    # The alarm of one node ends while the other one is down.
    local_cluster.kill(2)
    wait_for_rules("firing", "Node down")
    wait_for_rules("resolved", "Disk alarm", "Backlog without consumers")
    assert not list_notified_rules("channel")
