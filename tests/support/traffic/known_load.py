"""Sends varied traffic through short-lived channels, and counts every message on the client side."""

import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from pika import spec

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.traffic.wire import RawAmqpClient, WireError

EXCHANGE, DEAD = "load", "load.dead"
CLASSIC, QUORUM = "load.classic", "load.quorum"
# Queues that dead-letter their messages, one for each reason.
EXPIRING, FULL, RETURNED = "load.expiring", "load.full", "load.returned"
MESSAGES = "load.letters"
_DLX = {"x-dead-letter-exchange": DEAD}

# Message counts by (kind, name, metric), such as ("queue", "load.classic", "delivered").
type Sums = Counter[tuple[str, str, str]]


class KnownLoad:
    """Sends one second of traffic per `round`, and counts it in `sent` by (kind, object, metric).

    The kinds are `queue`, `exchange`, `vhost` and `broker`. Broker counts include only this load. The publisher and the
    consumer each have one connection, and open new channels every round.
    """

    def __init__(self, broker: TestBroker, vhost: str, *, each: int = 40, quorum: bool = True) -> None:
        self.broker, self.vhost, self.each = broker, vhost, each
        self.work = (CLASSIC, QUORUM) if quorum else (CLASSIC,)
        self.sent: Sums = Counter()
        self.rounds = 0
        # Sums at the end of each round: (monotonic seconds, a copy of `sent`).
        self.history: list[tuple[float, Sums]] = []
        self._queue_of: dict[str, str] = {}
        self._unconfirmed: dict[int, str] = {}
        self._publisher: RawAmqpClient | None = None
        self._consumer: RawAmqpClient | None = None
        self._delivered = 0
        self._to_ack: list[int] = []

    # --- topology

    def declare(self) -> None:
        """Declare exchanges, queues and bindings."""
        wire = RawAmqpClient(self.broker.amqp, self.vhost)
        wire.open(1)
        for name, kind in ((EXCHANGE, "direct"), (DEAD, "fanout")):
            wire.call_method(1, spec.Exchange.Declare(0, name, kind, durable=True), spec.Exchange.DeclareOk)
        queues: dict[str, dict[str, Any]] = {
            CLASSIC: _DLX,
            EXPIRING: {**_DLX, "x-message-ttl": 1},
            FULL: {**_DLX, "x-max-length": 5},
            MESSAGES: {},
        }
        if QUORUM in self.work:
            queues[QUORUM] = {**_DLX, "x-queue-type": "quorum"}
            queues[RETURNED] = {**_DLX, "x-queue-type": "quorum", "x-delivery-limit": 1}
        for name, arguments in queues.items():
            wire.call_method(
                1, spec.Queue.Declare(0, name, durable=True, arguments=dict(arguments)), spec.Queue.DeclareOk
            )
            source = DEAD if name == MESSAGES else EXCHANGE
            wire.call_method(1, spec.Queue.Bind(0, name, source, name), spec.Queue.BindOk)
        wire.close_channel(1)
        wire.close()
        self.queues = tuple(queues)

    # --- one round of traffic

    def round(self) -> None:
        """Send one round. Raises OSError if the broker goes away, and the counts are then a lower bound."""
        self._publish()
        self._consume()
        self._fetch()
        if QUORUM in self.work:
            self._exceed_delivery_limit()
        reasons = ("rejected", "expired", "maxlen", "delivery_limit")
        self.sent["broker", "", "dead_lettered"] = sum(
            self.sent["broker", "", f"dead_lettered_{one}"] for one in reasons
        )
        self.rounds += 1
        self.history.append((time.monotonic(), Counter(self.sent)))

    def _get_publisher(self) -> RawAmqpClient:
        if self._publisher is None:
            self._publisher = RawAmqpClient(self.broker.amqp, self.vhost, self._handle_publisher_method)
        return self._publisher

    def _publish(self) -> None:
        wire = self._get_publisher()
        wire.open(1, confirms=True)
        self._unconfirmed = {}
        number = 0
        plan = [(queue, queue) for queue in self.work for _ in range(self.each)]
        plan += [(queue, queue) for queue in (EXPIRING, FULL) for _ in range(8)]
        plan += [(RETURNED, RETURNED)] * 2 if QUORUM in self.work else []
        for key, queue in plan:
            number += 1
            self._unconfirmed[number] = EXCHANGE
            wire.publish(1, EXCHANGE, key)
            self._count_publish(EXCHANGE, queue, confirm=True)
        for mandatory in (True, False):
            for _ in range(3):
                number += 1
                self._unconfirmed[number] = EXCHANGE
                wire.publish(1, EXCHANGE, "nowhere", mandatory=mandatory)
                self._count_for_exchange("published", EXCHANGE)
                self._increment("broker", "", "received_confirm")
                if not mandatory:
                    self._count_for_exchange("dropped", EXCHANGE)
        while self._unconfirmed:
            wire.read()
        wire.close_channel(1)
        wire.open(1)  # without confirms, through the default exchange
        for _ in range(10):
            wire.publish(1, "", CLASSIC)
            self._count_publish("", CLASSIC, confirm=False)
        wire.close_channel(1)
        # This queue has no consumer, so every message beyond its limit of five is dead-lettered.
        held = min(5, self.sent["queue", FULL, "published"])
        self.sent["broker", "", "dead_lettered_maxlen"] = self.sent["queue", FULL, "published"] - held
        self.sent["broker", "", "dead_lettered_expired"] = self.sent["queue", EXPIRING, "published"]

    def _handle_publisher_method(self, channel: int, method: Any, header: Any, body: bytes) -> None:
        if isinstance(method, spec.Basic.Return):
            self._count_for_exchange("returned", method.exchange)
        elif isinstance(method, spec.Basic.Ack):
            tags = (
                [tag for tag in self._unconfirmed if tag <= method.delivery_tag]
                if method.multiple
                else [method.delivery_tag]
            )
            for tag in tags:
                self._count_for_exchange("confirmed", self._unconfirmed.pop(tag))

    def _get_consumer(self) -> RawAmqpClient:
        if self._consumer is None:
            self._consumer = RawAmqpClient(self.broker.amqp, self.vhost, self._handle_consumer_method)
        return self._consumer

    def _consume(self) -> None:
        """Consume briefly, acking in batches and requeuing or rejecting some messages."""
        wire = self._get_consumer()
        for queue in self.work:
            wire.open(1)
            wire.call_method(1, spec.Basic.Qos(0, 30), spec.Basic.QosOk)
            self._queue_of = {queue: queue}
            self._to_ack, self._delivered = [], 0
            wire.call_method(1, spec.Basic.Consume(0, queue, queue), spec.Basic.ConsumeOk)
            ends = time.monotonic() + 5
            while self._delivered < self.each and time.monotonic() < ends:
                wire.listen(0.2)
                if len(self._to_ack) >= 10:
                    self._settle_batch(wire, queue)
            # Unacked messages are requeued when the channel closes, and are redelivered later.
            wire.close_channel(1)

    def _settle_batch(self, wire: RawAmqpClient, queue: str) -> None:
        *good, back, bad = self._to_ack
        wire.send(1, spec.Basic.Ack(good[-1], multiple=True))
        self._count_for_queue("acknowledged", queue, len(good))
        wire.send(1, spec.Basic.Nack(back, multiple=False, requeue=True))
        wire.send(1, spec.Basic.Reject(bad, requeue=False))
        self._increment("broker", "", "dead_lettered_rejected")
        self._to_ack = []

    def _handle_consumer_method(self, channel: int, method: Any, header: Any, body: bytes) -> None:
        if isinstance(method, spec.Basic.Deliver):
            self._count_delivery(method.consumer_tag, redelivered=method.redelivered)
            if method.consumer_tag == MESSAGES:
                self._increment("queue", MESSAGES, "auto_acked")
            self._to_ack.append(method.delivery_tag)
            self._delivered += 1

    def _fetch(self) -> None:
        """Get a few messages with and without manual acks, and then consume with auto-ack."""
        wire = self._get_consumer()
        wire.open(1)
        for no_ack in (False, True):
            for _ in range(3):
                got = wire.call_method(1, spec.Basic.Get(0, CLASSIC, no_ack), spec.Basic.GetOk, spec.Basic.GetEmpty)
                if isinstance(got, spec.Basic.GetOk):
                    self._count_delivery(CLASSIC, redelivered=got.redelivered)
                    if no_ack:
                        self._increment("queue", CLASSIC, "auto_acked")
                    else:
                        wire.send(1, spec.Basic.Ack(got.delivery_tag))
                        self._count_for_queue("acknowledged", CLASSIC)
        self._delivered = 0
        wire.call_method(1, spec.Basic.Consume(0, MESSAGES, MESSAGES, no_ack=True), spec.Basic.ConsumeOk)
        ends = time.monotonic() + 0.3
        while time.monotonic() < ends:
            wire.listen(0.05)
        wire.close_channel(1)

    def _exceed_delivery_limit(self) -> None:
        """Requeue messages until they exceed the queue's delivery limit and are dead-lettered."""
        wire = self._get_consumer()
        wire.open(1)
        ends = time.monotonic() + 5
        died = 0
        while died < 2 and time.monotonic() < ends:
            got = wire.call_method(1, spec.Basic.Get(0, RETURNED), spec.Basic.GetOk, spec.Basic.GetEmpty)
            if isinstance(got, spec.Basic.GetEmpty):
                time.sleep(0.02)
                continue
            self._count_delivery(RETURNED, redelivered=got.redelivered)
            wire.send(1, spec.Basic.Reject(got.delivery_tag, requeue=True))
            if got.redelivered:  # the second requeue exceeds the limit
                died += 1
                self._increment("broker", "", "dead_lettered_delivery_limit")
        wire.close_channel(1)

    # --- counting

    def _increment(self, kind: str, name: str, what: str, many: int = 1) -> None:
        self.sent[kind, name, what] += many

    def _count_for_queue(self, what: str, queue: str, many: int = 1) -> None:
        for kind, name in (("queue", queue), ("vhost", self.vhost), ("broker", "")):
            self._increment(kind, name, what, many)

    def _count_for_exchange(self, what: str, exchange: str) -> None:
        for kind, name in (("exchange", exchange), ("vhost", self.vhost), ("broker", "")):
            self._increment(kind, name, what)

    def _count_publish(self, exchange: str, queue: str, *, confirm: bool) -> None:
        self._count_for_exchange("published", exchange)
        self._increment("queue", queue, "published")
        # Newer releases count each exchange's drops, so Warren doesn't need this metric from them.
        if self.broker.release < (4, 0):
            self._increment("exchange", exchange, "routed")
        if confirm:
            self._increment("broker", "", "received_confirm")

    def _count_delivery(self, queue: str, *, redelivered: bool) -> None:
        self._count_for_queue("delivered", queue)
        if redelivered:
            self._count_for_queue("redelivered", queue)

    def drop_connections(self) -> None:
        """Close the connections, as after a broker restart. The next round reconnects."""
        for wire in (self._publisher, self._consumer):
            if wire is not None:
                wire.close()
        self._publisher = self._consumer = None


@contextmanager
def run_load_in_background(load: KnownLoad, every_s: float = 1.0) -> Iterator[threading.Event]:
    """Send a round every `every_s` until the block exits. A round that loses its connection is skipped."""
    stop = threading.Event()
    failed: list[BaseException] = []

    def send_rounds() -> None:
        while not stop.is_set():
            began = time.monotonic()
            try:
                load.round()
            except WireError, OSError:
                load.drop_connections()
            except BaseException as error:  # noqa: BLE001 (raised again in the thread that waits)
                failed.append(error)
                return
            stop.wait(max(0.0, every_s - (time.monotonic() - began)))

    thread = threading.Thread(target=send_rounds, name="known load", daemon=True)
    thread.start()
    try:
        yield stop
    finally:
        stop.set()
        thread.join(60)
        if failed:
            raise failed[0]
