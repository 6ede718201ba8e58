"""Checks that healthy AMQP 1.0, MQTT and stream clients cause no false problems.

`python -m benchmarks.other_protocols [--seconds 100 --version 4.3 --mqtt 127.0.0.1:1883]` runs a drained backlog, an
idle queue and steady traffic. It polls a broker (see WARREN_TEST_BROKERS) every five seconds, prints Warren's
assessment of each queue in each phase, and exits with 1 if any was wrong. The clients aren't Warren dependencies:
install `python-qpid-proton` and `paho-mqtt` into a folder, and add it to PYTHONPATH.
"""

from __future__ import annotations

import argparse
import asyncio
import math
import sys
import threading
import time
from bisect import bisect
from collections import defaultdict
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlsplit

from proton import Message
from proton.utils import BlockingConnection
from rstream import AMQPMessage, Consumer, ConsumerOffsetSpecification, OffsetType, Producer, amqp_decoder

from benchmarks.apart import set_up_django, working_folder
from tests.support import brokers
from tests.support.brokers import TestBroker

POLL_S, BACKLOG, RATE, DRAINED_A_SECOND = 5.0, 2_000, 10, 100
FRESH_S, FALSE_LAG_S = 2 * POLL_S, POLL_S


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
        if mqtt:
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
            assert one.ready.wait(60), f"The clients of {one.name} did not start."

    def stop(self) -> None:
        self.over.set()
        ends = time.monotonic() + 5
        for thread in self.threads:
            thread.join(max(0.0, ends - time.monotonic()))

    def _connect(self) -> BlockingConnection:
        address = urlsplit(self.broker.amqp)
        return BlockingConnection(
            f"amqp://{address.hostname}:{address.port}",
            timeout=20,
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
        from proton import Timeout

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
        assert subscribed.wait(20), "The MQTT subscription was not answered."
        if one.use == "backlog":
            reader.disconnect()
            reader.loop_stop()
            for _ in range(BACKLOG):
                one.sent.append(time.monotonic())
                sender.publish(topic, "x" * 100, qos=1).wait_for_publish(20)
            reader.reconnect()
            reader.loop_start()
        one.ready.set()
        while not self.over.wait(1 / RATE):
            if one.use == "steady":
                one.sent.append(time.monotonic())
                sender.publish(topic, "x" * 100, qos=1)
        for client in (reader, sender):
            client.disconnect()
            client.loop_stop()

    def _connect_mqtt(self, name: str) -> Any:
        from paho.mqtt.client import CallbackAPIVersion, Client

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


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=100)
    parser.add_argument("--version", default="4.3")
    parser.add_argument(
        "--mqtt", default="", help="host and port of the broker's MQTT listener; without, MQTT is left out"
    )
    asked = parser.parse_args()
    with working_folder("warren-protocols-") as folder:
        set_up_django(folder, "ERROR")
        from django.core.management import call_command

        call_command("migrate", verbosity=0)
        broker = brokers.get_test_broker(asked.version)
        vhost = broker.make_vhost("protocols")
        try:
            clients = Clients(broker, vhost, asked.mqtt)
            try:
                clients.start()
                return _monitor_queues(broker, clients, asked.seconds)
            finally:
                clients.stop()
        finally:
            broker.delete_vhost(vhost)


def _monitor_queues(broker: TestBroker, clients: Clients, seconds: float) -> int:
    from brokers.health.checks import find_broker_problems
    from brokers.lag.state import ConsumerState
    from brokers.metrics.current_values import get_metric_column
    from brokers.registry.models import Broker
    from brokers.series.latest_snapshot import get_latest_snapshot
    from brokers.series.metrics import Kind
    from tests.support.lag_run import read_definitions, run_poll_now
    from tests.support.letters import register_test_broker

    here = register_test_broker(broker, "protocols")
    said: dict[tuple[str, str], list[tuple[float, float, tuple[float, ...]]]] = defaultdict(list)
    warned: dict[tuple[str, str], set[str]] = defaultdict(set)
    ends, polls = time.monotonic() + seconds, 0
    while time.monotonic() < ends:
        began = time.monotonic()
        if polls % 6 == 0:
            read_definitions(here.pk)
        run_poll_now(here.pk)
        polls += 1
        shown = get_latest_snapshot(here.pk)
        assert shown is not None, "Nothing was stored of the broker."
        states, lags = (get_metric_column(shown, Kind.QUEUE, name) for name in ("consumer_state", "time_lag"))
        rows = {one.name: row for row, one in enumerate(shown.table(Kind.QUEUE).objects) if one.vhost == clients.vhost}
        problems = find_broker_problems(Broker.objects.get(pk=here.pk), time.time_ns() // 1_000_000)
        for one in clients.queues:
            key = (one.name, one.phase)
            if one.name in rows:
                said[key].append((float(states[rows[one.name]]), float(lags[rows[one.name]]), one.list_recent_ages()))
            warned[key] |= {
                problem.code.value
                for problem in problems
                if problem.queues and problem.queues.vhost == clients.vhost and problem.queues.largest == one.name
            }
        time.sleep(max(0.0, POLL_S - (time.monotonic() - began)))
    print(f"RabbitMQ {broker.version}, {polls} polls in {seconds:.0f} s")
    print(f"{'queue':<31} {'phase':<8} {'polls':>5}  {'lag, s':<12} {'off by':>7}  states; warnings")
    false = 0
    for key, told in said.items():
        names = {"unknown" if math.isnan(state) else ConsumerState(int(state)).name.lower() for state, _, _ in told}
        known = [(lag, min(abs(lag - age) for age in ages)) for _, lag, ages in told if not math.isnan(lag)]
        off = max((one for _, one in known), default=0.0)
        lag = f"{min(known)[0]:.0f} to {max(known)[0]:.0f}" if known else "unknown"
        wrong = bool(names - {"unknown", "idle", "ok"} or warned[key] or off > FALSE_LAG_S)
        false += wrong
        words = f"{', '.join(sorted(names))}; {', '.join(sorted(warned[key])) or 'none'}"
        print(
            f"{key[0]:<31} {key[1]:<8} {len(told):>5}  {lag:<12} {off:>7.1f}  {words}{'  <-- FALSE' if wrong else ''}"
        )
        if wrong:
            print(
                "    lag and true age, poll by poll: " + ", ".join(f"{lag:.0f}/{ages[0]:.0f}" for _, lag, ages in told)
            )
    print(f"{false} of {len(said)} phases had something false")
    return 1 if false or not said else 0


if __name__ == "__main__":
    sys.exit(main())
