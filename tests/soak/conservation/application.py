"""A scenario's consumers. They run in the caller's thread, and record what they do with each message."""

import secrets
from collections import Counter
from dataclasses import dataclass, field
from functools import partial
from random import Random

from pika import BasicProperties
from pika.adapters.blocking_connection import BlockingChannel
from pika.spec import Basic

from tests.soak.conservation.census import MARKER, Copy, parse_number, publish_marker
from tests.soak.conservation.scenario import SPARE, UPSTREAM, Scenario, Service, Step
from tests.soak.conservation.topology import DEAD_LETTER_KEY, declare_service, get_retry_delays
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

_RETRIES = {"echo": 1, "ladder": 2}


@dataclass
class Activity:
    """What the consumers did during one replay. `arrived` excludes their own retries and the broker's redeliveries."""

    arrived: Counter[Copy] = field(default_factory=Counter)
    with_other_key: Counter[Copy] = field(default_factory=Counter)
    processed: Counter[Copy] = field(default_factory=Counter)
    discarded: Counter[Copy] = field(default_factory=Counter)
    failed: Counter[Copy] = field(default_factory=Counter)
    # Failed once more, because a killed broker restored the message to its work queue.
    failed_twice: Counter[Copy] = field(default_factory=Counter)


class Application:
    def __init__(self, scenario: Scenario) -> None:
        self.activity = Activity()
        self._scenario = scenario
        self._step = Step("", "origin", failure_percent=100)
        self._step_number = 0
        self._consumer_tags: dict[str, str] = {}
        self._awaited_markers: set[bytes] = set()
        self._awaited_retries: Counter[Copy] = Counter()
        self._deliveries: Counter[tuple[object, ...]] = Counter()
        self._deliveries_before_crash: Counter[tuple[object, ...]] = Counter()

    def connect(self, broker: TestBroker, vhost: str) -> None:
        """Start the consumers, or restart them after a broker crash."""
        self.connection = broker.connect(vhost)
        self.channel = self.connection.channel()
        self.channel.confirm_delivery()
        self._deliveries_before_crash = self._deliveries.copy()
        for service in (*self._scenario.services, Service(SPARE, ""), Service(UPSTREAM, "")):
            if service.queue not in {self._step.deleted, self._step.full}:
                self._subscribe(service)

    def begin_step(self, step: Step) -> None:
        self.activity = Activity()
        self._step = step
        self._step_number += 1
        if queue := step.deleted or step.full:
            self._delete_queue(queue)
        if step.full:
            declare_service(self.channel, self._scenario, self._scenario.get_service(step.full), limited=True)

    def end_step(self) -> None:
        """Handle the remaining messages, and restore a full or deleted queue."""
        step = self._step
        if step.full:
            service = self._scenario.get_service(step.full)
            while (delivery := self.channel.basic_get(step.full))[0]:
                self._receive(service, self.channel, *delivery)
            self.channel.queue_delete(step.full)
        if queue := step.deleted or step.full:
            service = self._scenario.get_service(queue)
            declare_service(self.channel, self._scenario, service)
            self._subscribe(service)
        self.drain()

    def drain(self) -> None:
        """Handle all queued messages and their retries."""
        for queue in self._consumer_tags:
            marker = MARKER + secrets.token_bytes(8)
            self._awaited_markers.add(marker)
            publish_marker(self.channel, queue, marker)

        def is_idle() -> bool:
            self.connection.process_data_events()
            return not self._awaited_markers and not self._awaited_retries.total()

        wait_until(is_idle, 60, "the consumers receive their retries", lambda: str(+self._awaited_retries))

    def _subscribe(self, service: Service) -> None:
        self._consumer_tags[service.queue] = self.channel.basic_consume(service.queue, partial(self._receive, service))

    def _delete_queue(self, queue: str) -> None:
        self.channel.basic_cancel(self._consumer_tags.pop(queue))
        self.channel.queue_delete(queue)

    def _receive(
        self, service: Service, _: BlockingChannel, method: Basic.Deliver, properties: BasicProperties, body: bytes
    ) -> None:
        if body.startswith(MARKER):
            self._awaited_markers.discard(body)
            self.channel.basic_ack(method.delivery_tag)
            return
        copy = parse_number(body), service.queue
        properties.headers = properties.headers or {}
        if self._record_delivery(copy, method, properties):
            self._handle(service, copy, method, properties, body)
        elif self.activity.failed[copy]:
            self.activity.failed_twice[copy] += 1
            self._dead_letter(service, method, properties, body)
        else:
            self.channel.basic_ack(method.delivery_tag)

    def _record_delivery(self, copy: Copy, method: Basic.Deliver, properties: BasicProperties) -> bool:
        """Return False if the consumer handled this delivery before, and a killed broker has restored it."""
        headers = properties.headers
        if _name_retry_counter(properties) in headers:
            if not self._awaited_retries[copy]:
                return False
            self._awaited_retries[copy] -= 1
            return True
        identity = copy, *map(headers.get, ("x-warren-replay", "x-warren-replay-key", "x-warren-publish"))
        if method.redelivered and self._deliveries_before_crash[identity]:
            self._deliveries_before_crash[identity] -= 1
            return False
        self._deliveries[identity] += 1
        self.activity.arrived[copy] += 1
        if method.routing_key != self._scenario.messages[copy[0]].key:
            self.activity.with_other_key[copy] += 1
        return True

    def _handle(
        self, service: Service, copy: Copy, method: Basic.Deliver, properties: BasicProperties, body: bytes
    ) -> None:
        counter = _name_retry_counter(properties)
        retries = properties.headers.get(counter, 0)
        if service.handler == "dispatch" and method.routing_key not in service.keys:
            self.activity.discarded[copy] += 1
        elif not self._should_fail(service, copy):
            self.activity.processed[copy] += 1
        elif retries < _RETRIES.get(service.handler, 0):
            exchange = method.exchange
            if service.handler == "ladder":
                exchange = list(get_retry_delays(service))[retries]
            properties.headers[counter] = retries + 1
            self._awaited_retries[copy] += 1
            self.channel.basic_publish(exchange, method.routing_key, body, properties, mandatory=True)
        else:
            self.activity.failed[copy] += 1
            self._dead_letter(service, method, properties, body)
            return
        self.channel.basic_ack(method.delivery_tag)

    def _should_fail(self, service: Service, copy: Copy) -> bool:
        if service.queue in {SPARE, UPSTREAM, self._step.full}:
            return False
        chance = Random(f"{self._scenario.name} {self._step_number} {copy}")
        return chance.randrange(100) < self._step.failure_percent

    def _dead_letter(self, service: Service, method: Basic.Deliver, properties: BasicProperties, body: bytes) -> None:
        if service.handler != "republish":
            self.channel.basic_reject(method.delivery_tag, requeue=False)
            return
        properties.headers |= {
            "x-original-exchange": method.exchange,
            "x-original-routingKey": method.routing_key,
            "x-exception-message": f"Failed in {service.queue}",
        }
        key = DEAD_LETTER_KEY if self._scenario.has_dead_letter_key else method.routing_key
        self.channel.basic_publish(service.dlq, key, body, properties)
        self.channel.basic_ack(method.delivery_tag)


def _name_retry_counter(properties: BasicProperties) -> str:
    """Return a header name that changes with each replay, so that a consumer can recognize its own retries."""
    return f"lap-{properties.headers.get('x-warren-replay')}-{properties.headers.get('x-warren-replays')}"
