"""A scenario's handler, before and after its fix. It dispatches by routing key, and counts attempts in memory."""

import time
from collections import Counter

import pika
from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic

from tests.soak.default_replay.judge import Observed
from tests.soak.default_replay.seeds import WORK, Scenario
from tests.soak.default_replay.topology import DELAY_MS, LADDER_STEPS, declare_expiring_delay_queue
from tests.support.messages.consumers import try_publish

_SLOW_S = 0.3


class Application:
    def __init__(self, scenario: Scenario, observed: Observed) -> None:
        self.dead_lettered = 0
        self.last_delivery_at = 0.0
        self._scenario = scenario
        self._consumer = scenario.consumer
        self._observed = observed
        self._failed_attempts = Counter[int]()
        self._received: set[int] = set()

    def fail(
        self, channel: BlockingChannel, method: Basic.GetOk, properties: pika.BasicProperties, body: bytes
    ) -> None:
        """The broken handler: use up the ladder, and then give up."""
        number = int(body)
        self._failed_attempts[number] += 1
        step = self._failed_attempts[number]
        if self._consumer.ladder and step <= LADDER_STEPS:
            self._retry_through_ladder(channel, method, properties, body, step)
            return
        self.dead_lettered += 1
        if self._scenario.failure_route == "republished":
            # Spring's RepublishMessageRecoverer adds these headers.
            properties.headers["x-exception-message"] = "Timed out"
            properties.headers["x-original-exchange"] = method.exchange
            properties.headers["x-original-routingKey"] = method.routing_key
            self._forward(channel, method, properties, body, "errors", f"error.{method.routing_key}")
        elif self._scenario.failure_route == "parked":
            self._forward(channel, method, properties, body, "errors", method.routing_key)
        else:
            channel.basic_reject(method.delivery_tag, requeue=False)

    def handle(
        self, channel: BlockingChannel, method: Basic.Deliver, properties: pika.BasicProperties, body: bytes
    ) -> None:
        """The fixed handler."""
        number = int(body)
        is_first_attempt = number not in self._received
        self._received.add(number)
        if is_first_attempt and number < self._scenario.count:
            self._record_detour(properties)
        if self._consumer.state == "slow":
            time.sleep(_SLOW_S)
        if not self._knows_key(number, method.routing_key):
            self._observed.errors[number] = f"ignored for its key {method.routing_key}"
            self._ack(channel, method)
        elif is_first_attempt and number in self._consumer.failing:
            self._observed.failed_again.add(number)
            self._retry(channel, method, properties, body)
        else:
            self._observed.handled[number] += 1
            self._ack(channel, method)
        self.last_delivery_at = time.monotonic()

    def _knows_key(self, number: int, key: str) -> bool:
        return key == self._scenario.get_key(number) or (key == WORK and self._scenario.retries_replace_key)

    def _record_detour(self, properties: pika.BasicProperties) -> None:
        """A replay removes x-death, so a new entry shows that Warren published into a delay queue."""
        queues = {death["queue"] for death in properties.headers.get("x-death", [])}
        if WORK not in queues:
            self._observed.copies.update(queues)

    def _retry(
        self, channel: BlockingChannel, method: Basic.Deliver, properties: pika.BasicProperties, body: bytes
    ) -> None:
        if self._consumer.retry == "reject":
            channel.basic_reject(method.delivery_tag, requeue=False)
        elif self._consumer.retry == "received":
            self._forward(channel, method, properties, body, method.exchange, method.routing_key)
        else:
            self._retry_through_ladder(channel, method, properties, body, 1)

    def _retry_through_ladder(
        self, channel: BlockingChannel, method: Basic.Deliver, properties: pika.BasicProperties, body: bytes, step: int
    ) -> None:
        if self._consumer.ladder == "ring":
            channel.basic_reject(method.delivery_tag, requeue=False)
        elif self._consumer.ladder == "expiring":
            queue = declare_expiring_delay_queue(channel, f"work.delay.{DELAY_MS}", "", WORK)
            self._forward(channel, method, properties, body, "", queue)
        else:
            self._forward(channel, method, properties, body, f"retry.{step}", method.routing_key)

    def _forward(
        self,
        channel: BlockingChannel,
        method: Basic.Deliver,
        properties: pika.BasicProperties,
        body: bytes,
        exchange: str,
        key: str,
    ) -> None:
        """Publish, and ack whether or not that worked."""
        if error := try_publish(channel.connection, exchange, key, body, properties):
            self._observed.errors[int(body)] = f"retry {error}"
        channel.basic_ack(method.delivery_tag)

    def _ack(self, channel: BlockingChannel, method: Basic.Deliver) -> None:
        if not self._consumer.auto_ack:
            channel.basic_ack(method.delivery_tag)
