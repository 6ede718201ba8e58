"""Records a broker on which some queues lose messages, beside healthy queues that look similar."""

import json
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pika

from tests.apps.scorecard.recorder import POLL_S, fetch_responses
from tests.apps.scorecard.recording import Recording, parse_responses
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.node import read_node
from tests.support.rabbitmq.own_broker import OwnBroker

_FAULT_S = 50
_RESTART_S = 220
# Leaves a busy machine time for the restart.
_END_S = 400


class _Clients:
    """All clients, on one channel. `lost` counts the messages that consumers gave up on."""

    def __init__(self, broker: TestBroker) -> None:
        self.broker = broker
        self.connection = broker.connect(name="shop")
        self.channel = self.connection.channel()
        self.channel.basic_qos(prefetch_count=10)
        self.sent: Counter[str] = Counter()
        self.lost: dict[str, set[int]] = {}

    def declare(self, name: str, messages: int = 0, queue_type: str = "quorum", **settings: object) -> str:
        arguments = {f"x-{key.replace('_', '-')}": value for key, value in settings.items()}
        self.channel.queue_declare(name, durable=True, arguments={"x-queue-type": queue_type, **arguments})
        self.send(name, messages)
        return name

    def send(self, queue: str, count: int, delivery_mode: int = 2, expiration: str | None = None) -> None:
        properties = pika.BasicProperties(delivery_mode=delivery_mode, expiration=expiration)
        for _ in range(count):
            self.sent[queue] += 1
            self.channel.basic_publish("", queue, b"%d" % self.sent[queue], properties)

    def publish(self, queue: str, every_s: float = 0.5, count: int = 1, expiration: str | None = None) -> str:
        for step in range(int((_RESTART_S - 40) / every_s)):
            self.connection.call_later(step * every_s, lambda: self.send(queue, count, expiration=expiration))
        return queue

    def consume(
        self, queue: str, fails: Callable[[int], bool] = lambda _: False, *, requeue: bool = False, job_s: float = 0
    ) -> None:
        def handle(channel, method, _properties, body: bytes) -> None:
            if fails(int(body)):
                self.lost.setdefault(queue, set()).add(int(body))
                channel.basic_reject(method.delivery_tag, requeue=requeue)
            else:
                self.connection.call_later(job_s, lambda: channel.basic_ack(method.delivery_tag))

        self.channel.basic_consume(queue, handle)

    def after_fault(self, seconds: float, action: Callable[[], object]) -> None:
        self.connection.call_later(_FAULT_S + seconds, action)


def _start_discards(app: _Clients) -> None:
    limit = {} if app.broker.release >= (4, 0) else {"delivery_limit": 20}
    app.consume(app.publish(app.declare("one-in-12", **limit)), lambda n: n > 80 and n % 12 == 0, requeue=True)
    app.consume(app.publish(app.declare("one-in-30", **limit)), lambda n: n > 80 and n % 30 == 0, requeue=True)
    app.consume(app.publish(app.declare("one-reject", queue_type="classic")), lambda n: n == 110)
    app.consume(app.publish(app.declare("no-exchange", dead_letter_exchange="typo")), lambda n: n > 80 and n % 2 == 0)
    app.consume(app.publish(app.declare("no-route", dead_letter_exchange="amq.direct")), lambda n: 100 < n <= 130)
    app.declare("broken.retry", message_ttl=5000, dead_letter_exchange="", dead_letter_routing_key="typo")
    app.declare("feeds-broken", dead_letter_exchange="", dead_letter_routing_key="broken.retry")
    app.consume(app.publish("feeds-broken"), lambda n: n > 80 and n % 8 == 0)
    app.declare("expiry-burst", message_ttl=20_000)
    app.after_fault(0, lambda: app.send("expiry-burst", 70))
    app.consume(app.declare("overflow-burst", max_length=20), job_s=1)
    app.after_fault(10, lambda: app.send("overflow-burst", 130))


def _start_disappearances(app: _Clients) -> None:
    app.declare("purged", 300)
    app.consume(app.publish(app.declare("purged-busy", 400)), job_s=5)
    app.declare("deleted", 200)
    app.declare("redeclared", 150)
    app.declare("unused", 40, expires=1000 * _FAULT_S)
    app.send(app.declare("transient", 100, "classic"), 60, delivery_mode=1)
    app.broker.add_vhost("staging")
    other = app.broker.connect("staging")
    channel = other.channel()
    for name in ("a", "b"):
        channel.queue_declare(name, durable=True)
        for _ in range(25):
            channel.basic_publish("", name, b"1")
    other.close()
    app.after_fault(0, lambda: [app.channel.queue_purge(name) for name in ("purged", "purged-busy")])
    app.after_fault(1, lambda: [app.channel.queue_delete(name) for name in ("deleted", "redeclared")])
    app.after_fault(1.1, lambda: app.declare("redeclared"))
    app.after_fault(3, lambda: app.broker.delete_vhost("staging"))


def _start_healthy(app: _Clients) -> None:
    app.consume(app.publish(app.declare("ok-steady"), 0.1), job_s=0.35)
    app.consume(app.publish(app.declare("ok-bursts", message_ttl=600_000), 10.1, 40), job_s=1)
    to_work = {"dead_letter_exchange": "", "dead_letter_routing_key": app.declare("ok-work")}
    app.consume("ok-work")
    app.publish(app.declare("ok.delay", message_ttl=8000, **to_work), 2)
    app.send(app.declare("ok-scheduled", **to_work), 90, expiration="150000")
    app.declare("ok.delay.once", 30, message_ttl=170_000, expires=171_000, **to_work)
    app.channel.queue_declare("ok-temporary", exclusive=True, arguments={"x-queue-type": "classic"})
    app.publish("ok-temporary", expiration="3000")
    for name in ("ok-batch", "ok-drained", "ok-shoveled", "ok-target", "ok-kept"):
        app.declare(name, 250)
    app.after_fault(20, lambda: app.consume("ok-batch"))
    app.after_fault(50, lambda: app.consume("ok-drained"))
    app.after_fault(52, lambda: app.channel.queue_delete("ok-drained"))
    shovel = {"src-uri": "amqp://", "src-queue": "ok-shoveled", "dest-uri": "amqp://", "dest-queue": "ok-target"}
    move = {"value": shovel | {"src-delete-after": "queue-length"}}
    app.after_fault(85, lambda: app.broker.api("PUT", "parameters/shovel/%2F/move", move))
    app.after_fault(88, lambda: app.channel.queue_delete("ok-shoveled"))


def record_losses(version: str, folder: Path) -> tuple[Recording, dict[str, int]]:
    """Return the recording, and how many messages each queue's consumer gave up on."""
    node = OwnBroker(folder, version=version, config="cluster_name = loss\n", plugins=["rabbitmq_shovel"])
    try:
        app = _Clients(node.start())
        for start in (_start_healthy, _start_disappearances, _start_discards):
            start(app)
        with ThreadPoolExecutor(1) as pool:
            recording = pool.submit(_record, app.broker, folder)
            app.connection.sleep(_RESTART_S)
            app.connection.close()
            node.stop()
            node.start()
            return recording.result(), {name: len(numbers) for name, numbers in app.lost.items()}
    finally:
        node.stop()


def _record(broker: TestBroker, folder: Path) -> Recording:
    nodes = [read_node(folder)]
    started_s = time.time()
    lines = [json.dumps({"url": broker.management, "started_s": started_s, "workloads": []})]
    while (at_s := time.time() - started_s) < _END_S:
        lines.append(json.dumps([round(at_s, 2), fetch_responses(broker, nodes, [broker.username], len(lines) - 1)]))
        time.sleep(max(0, started_s + at_s + POLL_S - time.time()))
    return parse_responses(lines)
