"""Real publishers whose messages are nacked, returned, dropped or never confirmed. Each counts its own outcomes."""

import time
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from threading import Event

from pika.exceptions import NackError, UnroutableError

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.local_cluster import LocalCluster

_FULL = {"x-max-length": 10, "x-overflow": "reject-publish"}
# Each client's queue arguments, or None if its exchange has no queue. Both are named after the client.
_QUEUES = {"checkout": _FULL, "invoices": None, "events": None, "orders": {}, "logs": {}, "ledger": {}}


class Publishers:
    """`logs` uses no confirms, `ledger` uses transactions, and only `invoices` sets the mandatory flag."""

    def __init__(self, broker: TestBroker, vhost: str) -> None:
        self._broker, self._vhost = broker, vhost
        self.counts = {name: Counter[str]() for name in _QUEUES}
        self._channels = {name: broker.connect(vhost, name).channel() for name in _QUEUES}
        for name, channel in self._channels.items():
            channel.exchange_declare(name, "direct")
            if _QUEUES[name] is not None:
                channel.queue_declare(name, durable=True, arguments=_QUEUES[name])
                channel.queue_bind(name, name, "key")
            if name == "ledger":
                channel.tx_select()
            elif name != "logs":
                channel.confirm_delivery()

    @contextmanager
    def run(self, rate: float) -> Iterator[None]:
        """Publish `rate` messages per second from each client."""
        stop = Event()

        def publish_until_stopped() -> None:
            due = time.monotonic()
            while not stop.wait(max(0, due - time.monotonic())):
                due += 1 / rate
                for name, counts in self.counts.items():
                    counts[self._publish(name)] += 1

        with ThreadPoolExecutor(1) as pool:
            running = pool.submit(publish_until_stopped)
            try:
                yield
            finally:
                stop.set()
                running.result()

    def publish_to_hanging_queue(self, node: LocalCluster, count: int) -> None:
        """Publish as the client `exports` to a queue whose process is suspended, so that no confirm arrives."""
        channel = self._channels["exports"] = self._broker.connect(self._vhost, "exports").channel()
        channel.queue_declare("exports", durable=True)
        channel.confirm_delivery()
        lookup = f'rabbit_amqqueue:lookup(rabbit_misc:r(<<"{self._vhost}">>, queue, <<"exports">>))'
        node.ctl("eval", f"{{ok, Q}} = {lookup}, sys:suspend(amqqueue:get_pid(Q)).")
        for _ in range(count):
            # The blocking channel would wait for each confirm.
            channel._impl.basic_publish("", "exports", b"x")
        channel.connection.process_data_events(0.1)

    def _publish(self, name: str) -> str:
        try:
            self._channels[name].basic_publish(name, "key", b"x", mandatory=name == "invoices")
        except NackError:
            return "nacked"
        except UnroutableError:
            return "returned"
        if name == "ledger":
            self._channels[name].tx_commit()
        return "sent"
