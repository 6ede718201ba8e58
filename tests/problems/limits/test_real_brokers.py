"""Real clients reach real limits. Warren's clock skips ahead between checks."""

import contextlib

import pika
import pytest
from pika.exceptions import AMQPError

from brokers.access.change_detection import detect_access_changes
from brokers.detection.detectors.limits import DETECTOR
from brokers.detection.detectors.limits.state import State, Usage
from brokers.findings.storage import load_detector_state
from brokers.registry import services
from brokers.registry.settings import BrokerInput
from tests.brokers.polling.conftest import read, register, tick
from tests.support.rabbitmq.own_broker import run_production_broker
from tests.support.waiting import wait_until
from tests.support.warren.detectors import run_detector

__all__ = ["read", "tick"]
pytestmark = [pytest.mark.django_db(transaction=True), pytest.mark.slow]


class Clients(contextlib.ExitStack):
    def __init__(self, broker, vhost):
        super().__init__()
        self.broker = broker
        self.vhost = vhost
        self.connections = []

    def connect(self, name, user=None, channel_max=2047):
        parameters = pika.URLParameters(self.broker.amqp)
        parameters.virtual_host = self.vhost
        parameters.heartbeat = 0
        parameters.channel_max = channel_max
        parameters.client_properties = {"connection_name": name}
        if user:
            parameters.credentials = pika.PlainCredentials(user, "secret")
        self.connections.append(self.enter_context(pika.BlockingConnection(parameters)))
        return self.connections[-1]

    def are_listed(self):
        listed = [
            one.get("channels", -1) for one in self.broker.api("GET", "connections") if one["vhost"] == self.vhost
        ]
        return sorted(listed) == sorted(len(one._impl._channels) for one in self.connections if one.is_open)


@pytest.fixture
def check(clock, tick, read):
    def check_after(row, clients, seconds=60):
        wait_until(clients.are_listed, 60, "RabbitMQ lists the connections")
        clock.advance(seconds)
        tick(row)
        read(row)
        tick(row)
        found = run_detector(DETECTOR, row).findings
        return {(one.kind, one.code): one for one in found if one.vhost in {"", clients.vhost}}

    return check_after


def test_leaks_name_their_clients_until_they_are_released(broker, vhost, check):
    row = register(broker)
    with Clients(broker, vhost) as clients:
        channels = clients.connect("channels")
        rpc = clients.connect("rpc").channel()
        subscriber = clients.connect("subscriber").channel()
        subscriber.queue_declare("events", durable=True)
        for step in range(6):
            for number in range(5):
                clients.connect("connections")
                channels.channel()
                rpc.basic_consume(rpc.queue_declare("", exclusive=True).method.queue, print)
                subscriber.basic_consume("events", print)
                worker = clients.connect(f"worker-{step}{number}").channel()
                worker.basic_consume(worker.queue_declare(f"cache.{step}{number}", exclusive=True).method.queue, print)
            check(row, clients, 130)
        found = check(row, clients, 3600)
        assert {one.title: one.name for one in found.values()} == {
            "Connection leak": "connections",
            "Channel leak": "channels",
            "Queue leak": "rpc",
            "Consumer leak": "subscriber",
        }
        assert (vhost, "events") in found["client", "consumer_leak"].queues
    wait_until(lambda: not check(row, clients), 60, "the leaks are resolved")


def test_vhost_user_and_connection_limits(broker, vhost, check):
    row = register(broker)
    with Clients(broker, vhost) as clients:
        broker.api("PUT", f"users/{vhost}", {"password": "secret", "tags": ""})
        clients.callback(broker.api, "DELETE", f"users/{vhost}")
        broker.api("PUT", f"permissions/{vhost}/{vhost}", dict.fromkeys(("configure", "write", "read"), ".*"))
        broker.api("PUT", f"user-limits/{vhost}/max-channels", {"value": 20})
        broker.api("PUT", f"vhost-limits/{vhost}/max-connections", {"value": 6})
        broker.api("PUT", f"vhost-limits/{vhost}/max-queues", {"value": 10})
        pool = clients.connect("pool", user=vhost, channel_max=20)
        for number in range(19):
            pool.channel().queue_declare(f"tenant.{number % 9}", durable=True)
        for _ in range(5):
            clients.connect("web").channel().basic_consume("tenant.0", print)
        assert check(row, clients) == {}
        detect_access_changes(row.pk)
        found = check(row, clients, 160)
        assert "9 of 10 queues" in found["vhost", "queue_limit"].detail
        assert "19 of 20 channels (max-channels)" in found["user", "channel_limit"].detail
        assert "19 of 20 channels (channel_max)" in found["client", "channel_leak"].detail
        assert all(one.may_be_intended for one in found.values())

        for _ in range(3):
            with pytest.raises(AMQPError, match="limit"):
                clients.connect("late")
            full = check(row, clients, 30)["vhost", "connection_limit"]
        assert (full.severity, full.may_be_intended) == ("critical", False)
        assert "“web”" in full.detail
        assert full.queues == ((vhost, "tenant.0"),)

        broker.api("PUT", f"vhost-limits/{vhost}/max-connections", {"value": -1})
        assert ("vhost", "connection_limit") not in check(row, clients)


def test_a_monitoring_user_learns_the_limits_of_a_hosted_broker(tmp_path, check):
    with run_production_broker(tmp_path / "rabbitmq") as broker, Clients(broker, "/") as clients:
        row = services.add_broker(
            BrokerInput(name="hosted", management_url=broker.management, username="warren", password=broker.password)
        )
        broker.api("PUT", f"user-limits/{broker.username}/max-channels", {"value": 250})
        assert check(row, clients) == check(row, clients) == {}
        rpc = clients.connect("rpc")
        channel = rpc.channel()
        for _ in range(100):
            channel.queue_declare("", exclusive=True)
        for _ in range(99):
            clients.connect("web")
        for _ in range(9):
            with pytest.raises(AMQPError, match="node connection limit"):
                clients.connect("late")
            with pytest.raises(AMQPError, match="queue limit in cluster"):
                rpc.channel().queue_declare("", exclusive=True)
            found = check(row, clients, 30)
        assert {key: one.severity for key, one in found.items()} == {
            ("node", "connection_limit"): "critical",
            ("broker", "queue_limit"): "critical",
        }
        assert "100 of 100 connections" in found["node", "connection_limit"].detail
        assert "“rpc”" in found["broker", "queue_limit"].detail
        usages = load_detector_state(row.pk, DETECTOR.name, State).usages
        assert usages["user", broker.username, "channels"] == Usage(limit=250, used=1)
        clients.close()
        wait_until(lambda: not check(row, clients), 60, "the limits are resolved")
