"""A consumer of a replay's target queue, which survives broker restarts and counts what it receives."""

import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

from pika.adapters.utils.connection_workflow import AMQPConnectorException
from pika.exceptions import AMQPError

from tests.soak.kills.messages import count_ready, parse_message_name
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout

# A message's name, the replay that sent it, and its replay key.
_Publication = tuple[str, str, str]


class TargetConsumer:
    """Counts how often each message was published to the queue.

    A killed broker redelivers messages that the consumer has acked. Those are not Warren's duplicates, so each
    connection may receive again what earlier connections received, if it is marked as redelivered.
    """

    def __init__(self, broker: TestBroker, vhost: str, queue: str) -> None:
        self._broker, self._vhost, self._queue = broker, vhost, queue
        self.count = 0
        self._received: Counter[_Publication] = Counter()
        self._stopping = threading.Event()
        pool = ThreadPoolExecutor(1)
        self._run = pool.submit(self._consume_until_stopped)
        pool.shutdown(wait=False)

    def stop(self) -> Counter[str]:
        """Empty the queue, and return the counts by message name."""
        self._stopping.set()
        self._run.result(scale_timeout(120))
        return Counter(name for name, _, _ in self._received.elements())

    def _consume_until_stopped(self) -> None:
        while True:
            is_last_attempt = self._stopping.is_set()
            try:
                return self._consume()
            except AMQPError, AMQPConnectorException:
                if is_last_attempt:
                    raise
                self._stopping.wait(0.3)

    def _consume(self) -> None:
        earlier = self._received.copy()
        with self._broker.connect(self._vhost) as connection:
            channel = connection.channel()
            channel.basic_qos(prefetch_count=200)
            for method, properties, body in channel.consume(self._queue, inactivity_timeout=0.5):
                if method is None:
                    if self._stopping.is_set() and not count_ready(channel, self._queue):
                        return
                    continue
                headers = properties.headers
                name = parse_message_name(body, headers.get("x-message"))
                publication = name, headers["x-warren-replay"], headers["x-warren-replay-key"]
                if method.redelivered and earlier[publication]:
                    earlier[publication] -= 1
                else:
                    self._received[publication] += 1
                    self.count += 1
                channel.basic_ack(method.delivery_tag)
