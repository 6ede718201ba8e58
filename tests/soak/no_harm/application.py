"""One vhost's applications and operator. Each step returns only once the broker has finished it."""

import time
from collections import Counter, defaultdict
from functools import partial

from tests.messages.tap.support import publish, set_policy
from tests.soak.kills.messages import count_ready
from tests.soak.no_harm.seeds import DLQS, SERVICES, SHORT_TTL_MS, PolicyChange, Scenario
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

# How many messages `fail` adds to each dead-letter queue.
FAILURES = 4
_SINKS = ("parking", "unrouted")


def parse_label(body: str) -> str:
    label = body.rstrip(".")
    assert body == _build_body(label), f"The body has changed: {body!r}"
    return label


def _build_body(label: str) -> str:
    return label.ljust(400, ".")


class Application:
    def __init__(self, broker: TestBroker, vhost: str, scenario: Scenario) -> None:
        self.vhost = vhost
        # For each message, the queues that delivered it, or "returned" or "nacked". Empty if it is gone.
        self.fates: dict[str, list[str]] = defaultdict(list)
        self.connection = broker.connect(vhost)
        self._broker = broker
        self._gets = Counter[str]()
        self._channel = channel = self.connection.channel()
        # The generated policies leave these queues alone. Before 4.0, there is no default delivery limit.
        set_policy(broker, vhost, {"delivery-limit": 20}, name="work", pattern=f"^({'|'.join(SERVICES)})$", priority=99)
        set_policy(broker, vhost, {"max-length": 1000}, name="plain", pattern=r"^(?!events)\w+$", priority=98)
        # As Warren advises, the firehose gets no alternate exchange.
        set_policy(broker, vhost, {"max-length": 1000}, name="trace", pattern=r"^amq\.rabbitmq\.trace$", priority=99)
        for change in scenario.policies:
            self.change_policy(change)
        for sink in _SINKS:
            channel.exchange_declare(sink, "fanout", durable=True)
            channel.queue_declare(sink, durable=True, arguments={"x-queue-type": "classic"})
            channel.queue_bind(sink, sink)
        alternate = {"alternate-exchange": "unrouted"} if scenario.seed % 4 == 3 else {}
        channel.exchange_declare("events", "topic", durable=True, arguments=alternate)
        for service, dlq in zip(SERVICES, DLQS, strict=True):
            route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": dlq}
            channel.queue_declare(dlq, durable=True, arguments=scenario.arguments[dlq])
            channel.queue_declare(service, durable=True, arguments=scenario.arguments[service] | route)
            self.bind(service)

    def change_policy(self, change: PolicyChange) -> None:
        name, body = change
        self._broker.api("PUT" if body else "DELETE", f"policies/{self.vhost}/{name}", body, expect=(404,))

    def bind(self, service: str) -> None:
        self._channel.queue_bind(service, "events", f"{service}.*")

    def unbind(self, service: str) -> None:
        self._channel.queue_unbind(service, "events", f"{service}.*")

    def rebind(self, service: str) -> None:
        self.unbind(service)
        self.process(service, "unbound")
        self.bind(service)
        self.process(service, "processed")

    def count_longest_dlq(self) -> int:
        return max(count_ready(self._channel, dlq) for dlq in DLQS)

    def process(self, service: str, kind: str, count: int = 3) -> None:
        for _ in range(count):
            self._publish("events", f"{service}.new", kind)
        self.drain(service)

    def fail(self) -> None:
        """In each service, one message exceeds the delivery limit, two are rejected and one is republished."""
        for service, dlq in zip(SERVICES, DLQS, strict=True):
            for kind, requeues in (("rejected", 0), ("poison", 21), ("rejected", 0)):
                self._publish("events", f"{service}.new", kind)
                attempts = 0
                while method := self._channel.basic_get(service)[0]:
                    self._channel.basic_reject(method.delivery_tag, requeue=attempts < requeues)
                    attempts += 1
            # Dead-lettering has no confirm, but these requests queue up behind it.
            self.process(service, "processed", 1)
            count_ready(self._channel, dlq)
            self._publish("", dlq, "republished")
        time.sleep(10 * SHORT_TTL_MS / 1000)

    def subscribe(self, queue: str) -> None:
        def receive(channel, method, _, body) -> None:
            self.fates[parse_label(body.decode())].append(queue)
            channel.basic_ack(method.delivery_tag)

        self._consumer = self.connection.channel()
        self._consumer.basic_consume(queue, receive)
        self._catch_up(queue)

    def unsubscribe(self, queue: str) -> None:
        self._catch_up(queue)
        self._consumer.close()
        wait_until(lambda: self._count(queue) == (0, 0), 120, f"{queue} has no consumer")

    def drain(self, *queues: str) -> None:
        """Read with basic.get, as a scheduled job does. The default is all of the application's queues."""
        for queue in queues or (*SERVICES, *DLQS, *_SINKS):
            while body := self._channel.basic_get(queue, auto_ack=True)[2]:
                self._gets[queue] += 1
                self.fates[parse_label(body.decode())].append(queue)

    def wait_for_statistics(self) -> None:
        """Wait until the management API agrees with the queues, and no message is delayed or being dead-lettered."""

        def is_current(queue: str) -> bool:
            reported = self._broker.api("GET", f"queues/{self.vhost}/{queue}")
            self.connection.process_data_events()
            has_gets = reported.get("message_stats", {}).get("get_no_ack", 0) >= self._gets[queue]
            return has_gets and (reported.get("messages"), reported.get("consumers")) == self._count(queue)

        for dlq in DLQS:
            wait_until(partial(is_current, dlq), 120, f"the statistics of {dlq} are current")

    def _count(self, queue: str) -> tuple[int, int]:
        declared = self._channel.queue_declare(queue, passive=True).method
        return declared.message_count, declared.consumer_count

    def _catch_up(self, queue: str) -> None:
        wait_until(lambda: not count_ready(self._channel, queue), 120, f"{queue} is empty")
        last = self._publish("", queue, "republished")
        wait_until(lambda: self.connection.process_data_events() or self.fates[last], 120, f"{last} arrives")

    def _publish(self, exchange: str, key: str, kind: str) -> str:
        label = f"{len(self.fates)} {key} {kind}"
        # A channel that has already published learns late that a quorum queue is full.
        with self.connection.channel() as channel:
            channel.confirm_delivery()
            outcome = publish(channel, exchange, key, _build_body(label).encode())
        self.fates[label] += [] if outcome == "confirmed" else [outcome]
        return label
