"""AMQP 1.0, MQTT and stream clients that drain a backlog, stay idle or work steadily."""

import asyncio
import threading
import time
from bisect import bisect
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

from paho.mqtt.client import CallbackAPIVersion, Client
from proton import Message, Timeout
from proton.utils import BlockingConnection
from rstream import AMQPMessage, Consumer, ConsumerOffsetSpecification, OffsetType, Producer, amqp_decoder

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until

BACKLOG, RATE, DRAINED_A_SECOND = 2_000, 10, 100
# Two poll intervals.
FRESH_S = 10


@dataclass
class QueueActivity:
    """A queue, and the times at which its messages were sent and consumed."""

    name: str
    kind: str
    use: str
    sent: list[float] = field(default_factory=list)
    taken: list[float] = field(default_factory=list)
    ready: threading.Event = field(default_factory=threading.Event)

    @property
    def phase(self) -> str:
        """The clients' current phase: backlog, drained, idle or steady."""
        return "drained" if self.use == "backlog" and len(self.taken) >= BACKLOG else self.use

    def list_recent_ages(self) -> tuple[float, ...]:
        """Return the age in seconds of the oldest unconsumed message, for each of the last few seconds.

        A poll reflects the broker's state from a few seconds earlier.
        """
        now = time.monotonic()
        return tuple(self._compute_age(now - before) for before in range(int(FRESH_S) + 1))

    def _compute_age(self, at: float) -> float:
        taken = bisect(self.taken, at)
        return max(0.0, at - self.sent[taken]) if taken < len(self.sent) else 0.0


class Clients:
    """A publisher and a consumer for each queue. Setting `over` stops them."""

    def __init__(self, broker: TestBroker, vhost: str, mqtt: str) -> None:
        self.broker, self.vhost, self.mqtt = broker, vhost, mqtt
        self.over = threading.Event()
        kinds = ("classic", "quorum", "stream")
        self.queues = [
            QueueActivity(f"{kind}-{use}", kind, use) for kind in kinds for use in ("backlog", "idle", "steady")
        ]
        with broker.connect(vhost) as connection:
            for one in self.queues:
                connection.channel().queue_declare(one.name, durable=True, arguments={"x-queue-type": one.kind})
        # An MQTT subscription declares its own queue.
        self.queues += [
            QueueActivity(f"mqtt-subscription-{use}qos1", "mqtt", use) for use in ("backlog", "idle", "steady")
        ]
        jobs = {"stream": [self._run_stream_clients], "mqtt": [self._run_mqtt_clients]}
        self.threads = [
            threading.Thread(target=job, args=(one,), daemon=True)
            for one in self.queues
            for job in jobs.get(one.kind, [self._publish_amqp, self._consume_amqp])
        ]

    def start(self) -> None:
        """Start all clients, and wait until the backlogs are published."""
        for thread in self.threads:
            thread.start()
        for one in self.queues:
            assert one.ready.wait(scale_timeout(60)), f"The clients of {one.name} did not start."

    def stop(self) -> None:
        self.over.set()
        ends = time.monotonic() + scale_timeout(5)
        for thread in self.threads:
            thread.join(max(0.0, ends - time.monotonic()))

    def _connect(self) -> BlockingConnection:
        address = urlsplit(self.broker.amqp)
        return BlockingConnection(
            f"amqp://{address.hostname}:{address.port}",
            timeout=scale_timeout(20),
            user=self.broker.username,
            password=self.broker.password,
            allowed_mechs="PLAIN",
            allow_insecure_mechs=True,
            virtual_host=f"vhost:{self.vhost}",
        )

    def _publish_amqp(self, one: QueueActivity) -> None:
        connection = self._connect()
        sender = connection.create_sender(f"/queues/{one.name}")
        for _ in range(BACKLOG // 100 if one.use == "backlog" else 0):
            one.sent += [time.monotonic()] * 100
            batch = [sender.link.send(Message(body="x" * 100, durable=True)) for _ in range(100)]
            connection.wait(lambda batch=batch: all(delivery.settled for delivery in batch))
        one.ready.set()
        while not self.over.wait(1 / RATE):
            if one.use == "steady":
                one.sent.append(time.monotonic())
                sender.send(Message(body="x" * 100, durable=True))
        connection.close()

    def _consume_amqp(self, one: QueueActivity) -> None:
        connection = self._connect()
        receiver = connection.create_receiver(f"/queues/{one.name}", credit=20)
        while not self.over.is_set():
            try:
                receiver.receive(timeout=1)
            except Timeout:
                continue
            receiver.accept()
            one.taken.append(time.monotonic())
            time.sleep(1 / DRAINED_A_SECOND)
        connection.close()

    def _run_mqtt_clients(self, one: QueueActivity) -> None:
        def handle_message(*_: object) -> None:
            one.taken.append(time.monotonic())
            time.sleep(1 / DRAINED_A_SECOND)

        topic, subscribed = f"protocols/{one.use}", threading.Event()
        reader, sender = self._connect_mqtt(one.use), self._connect_mqtt(f"{one.use}-sender")
        reader.on_subscribe = lambda *_: subscribed.set()
        reader.on_message = handle_message
        reader.subscribe(topic, qos=1)
        reader.loop_start()
        sender.loop_start()
        assert subscribed.wait(scale_timeout(20)), "The MQTT subscription was not answered."
        if one.use == "backlog":
            reader.disconnect()
            reader.loop_stop()
            for _ in range(BACKLOG):
                one.sent.append(time.monotonic())
                sender.publish(topic, "x" * 100, qos=1).wait_for_publish(20)
            reader.reconnect()
            reader.loop_start()
            # The queue really had no consumer until now, and the broker reports that for a few more seconds.
            path = f"queues/{self.vhost}/{one.name}"
            wait_until(lambda: self.broker.api("GET", path).get("consumers"), 30, "the broker reports the consumer")
        one.ready.set()
        while not self.over.wait(1 / RATE):
            if one.use == "steady":
                one.sent.append(time.monotonic())
                sender.publish(topic, "x" * 100, qos=1)
        for client in (reader, sender):
            client.disconnect()
            client.loop_stop()

    def _connect_mqtt(self, name: str) -> Any:

        host, _, port = self.mqtt.rpartition(":")
        client = Client(CallbackAPIVersion.VERSION2, client_id=name, clean_session=False)
        client.username_pw_set(f"{self.vhost}:{self.broker.username}", self.broker.password)
        client.connect(host, int(port))
        return client

    def _run_stream_clients(self, one: QueueActivity) -> None:
        asyncio.run(self._publish_and_consume_stream(one))

    async def _publish_and_consume_stream(self, one: QueueActivity) -> None:
        address = urlsplit(str(self.broker.nodes[0]["stream"]))
        where = {
            "host": address.hostname,
            "port": address.port,
            "username": self.broker.username,
            "password": self.broker.password,
            "vhost": self.vhost,
            "load_balancer_mode": True,
        }

        async def handle_message(_message: object, _context: object) -> None:
            one.taken.append(time.monotonic())
            await asyncio.sleep(1 / DRAINED_A_SECOND)

        async with Producer(**where) as producer, Consumer(**where) as consumer:
            first = ConsumerOffsetSpecification(OffsetType.FIRST)
            await consumer.subscribe(
                one.name, handle_message, decoder=amqp_decoder, offset_specification=first, initial_credit=1
            )
            for _ in range(BACKLOG // 50 if one.use == "backlog" else 0):
                one.sent += [time.monotonic()] * 50
                await producer.send_batch(one.name, [AMQPMessage(body=b"x" * 100) for _ in range(50)])
                await asyncio.sleep(0.02)
            one.ready.set()
            while not self.over.is_set():
                if one.use == "steady":
                    one.sent.append(time.monotonic())
                    await producer.send_wait(one.name, AMQPMessage(body=b"x" * 100))
                await asyncio.sleep(1 / RATE)
