"""Generates traffic in which the age of each queue's oldest message is always known.

Each message body has a sequence number and a send time. Each queue has one publisher and one consumer with scripted
rates. Some messages are requeued or dead-lettered, and some queues are purged.
"""

import json
import multiprocessing
import random
import time
from collections import deque
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path
from threading import Thread
from typing import Any

import numpy as np
from numpy.typing import NDArray
from pika import BasicProperties

from tests.support.rabbitmq.brokers import TestBroker

# A repeating sequence of (seconds, messages per second).
Script = Sequence[tuple[float, float]]


@dataclass(frozen=True)
class QueueScenario:
    """The scripted traffic of one queue.

    `requeued` and `rejected` are fractions of deliveries, and `purged` lists seconds from the start. `fed_by` is the
    queue that dead-letters its rejected messages into this one.
    """

    name: str
    kind: str
    published: Script = ()
    consumed: Script = ()
    requeued: float = 0.0
    rejected: float = 0.0
    purged: tuple[float, ...] = ()
    prefetch: int = 20
    fed_by: str = ""
    # Set no delivery limit, so that a quorum queue may requeue messages at its tail.
    to_tail: bool = False


@dataclass
class MessageTimes:
    """When each message entered and left its queue, in Unix seconds. `left` is inf if it never left."""

    entered: dict[str, NDArray[np.float64]] = field(default_factory=dict)
    left: dict[str, NDArray[np.float64]] = field(default_factory=dict)

    def age_s(self, queue: str, at_s: float) -> float:
        """Return the age of a queue's oldest message at a given time, or 0 if the queue was empty."""
        entered = self.entered[queue]
        inside = (entered <= at_s) & (self.left[queue] > at_s)
        return at_s - float(entered[inside].min()) if inside.any() else 0.0


def build_queue_scenarios(kind: str, *, short: bool = False) -> list[QueueScenario]:
    """Return the scenarios for a ten-minute run, or for a short run of under a minute."""
    if short:
        return [
            QueueScenario(f"pace-{kind}", kind, [(60, 30)], [(22, 0), (60, 90)], requeued=0.05),
            QueueScenario(f"purge-{kind}", kind, [(60, 20)], [(60, 8)], purged=(26,)),
            QueueScenario(f"reject-{kind}", kind, [(60, 10)], [(60, 8)], rejected=0.3),
            QueueScenario(f"letters-{kind}", kind, fed_by=f"reject-{kind}"),
        ]
    return [
        QueueScenario(f"pace-{kind}", kind, [(600, 30)], [(60, 0), (60, 60), (120, 10), (60, 80), (100, 25), (80, 60)]),
        QueueScenario(
            f"bursts-{kind}",
            kind,
            [(40, 15), (5, 250)],
            [(90, 40), (20, 5), (60, 60)],
            requeued=0.05,
        ),
        QueueScenario(f"purge-{kind}", kind, [(600, 20)], [(600, 10)], purged=(150, 330, 450), requeued=0.02),
        QueueScenario(f"stops-{kind}", kind, [(150, 40), (150, 0)], [(120, 10), (180, 45)]),
        *(
            [QueueScenario(f"tail-{kind}", kind, [(600, 20)], [(60, 5), (60, 30)], requeued=0.05, to_tail=True)]
            if kind == "quorum"
            else []
        ),
        QueueScenario(f"slow-{kind}", kind, [(600, 0.5)], [(600, 0.35)]),
        QueueScenario(f"reject-{kind}", kind, [(600, 10)], [(200, 6), (200, 14)], rejected=0.3),
        QueueScenario(f"letters-{kind}", kind, consumed=[(300, 0), (300, 6)], fed_by=f"reject-{kind}"),
    ]


class AgedLoad:
    """Runs queue scenarios in a separate process. `wait` returns the true message times."""

    def __init__(
        self, broker: TestBroker, vhost: str, queues: Sequence[QueueScenario], seconds: float, folder: Path
    ) -> None:
        self._file = folder / f"{vhost}.npz"
        context = multiprocessing.get_context("spawn")
        self._process = context.Process(target=_run_scenarios, args=(broker, vhost, list(queues), seconds, self._file))
        declare_scenario_queues(broker, vhost, queues)

    def start(self) -> None:
        self._process.start()

    def wait(self, seconds: float) -> MessageTimes:
        """Wait for the scenarios, and return the message times. Raises AssertionError if they failed."""
        self._process.join(seconds)
        if self._process.is_alive():
            self._process.terminate()
        assert self._process.exitcode == 0, f"the load ended with {self._process.exitcode}"
        found = MessageTimes()
        with np.load(self._file) as stored:
            for name in stored.files:
                queue, what = name.rsplit("|", 1)
                (found.entered if what == "entered" else found.left)[queue] = stored[name]
        return found

    def end(self) -> None:
        """Terminate the load early."""
        if self._process.is_alive():
            self._process.terminate()
            self._process.join(10)


def declare_scenario_queues(broker: TestBroker, vhost: str, queues: Sequence[QueueScenario]) -> None:
    fed = {one.fed_by: one.name for one in queues if one.fed_by}
    connection = broker.connect(vhost)
    channel = connection.channel()
    for one in queues:
        arguments: dict[str, Any] = {"x-queue-type": one.kind}
        if one.kind == "quorum" and one.requeued and not one.to_tail:
            # Without a delivery limit (the default in 3.10), a quorum queue requeues messages at its tail.
            arguments["x-delivery-limit"] = 100
        if one.name in fed:
            arguments |= {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": fed[one.name]}
        channel.queue_declare(one.name, durable=True, arguments=arguments)
    connection.close()


class _MessageLog:
    """The entry time, exit time and delivery state of each message in one queue."""

    def __init__(self) -> None:
        self.entered: list[float] = []
        self.left: list[float] = []
        self.held: set[int] = set()
        self.number: dict[Any, int] = {}

    def record_entry(self, key: Any, at: float) -> None:
        self.number[key] = len(self.entered)
        self.entered.append(at)
        self.left.append(float("inf"))


def _run_scenarios(broker: TestBroker, vhost: str, queues: Sequence[QueueScenario], seconds: float, file: Path) -> None:
    books = {one.name: _MessageLog() for one in queues}
    fed = {one.fed_by: one.name for one in queues if one.fed_by}
    failed: list[BaseException] = []

    def run_and_record_errors(one: QueueScenario) -> None:
        try:
            _run_scenario(broker, vhost, one, books, fed.get(one.name), begins, seconds)
        except BaseException as error:
            failed.append(error)
            raise

    begins = time.time() + 0.5
    threads = [Thread(target=run_and_record_errors, args=(one,)) for one in queues]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    arrays = {}
    for name, book in books.items():
        arrays[f"{name}|entered"], arrays[f"{name}|left"] = np.array(book.entered), np.array(book.left)
    np.savez(file, **arrays)
    if failed:
        raise SystemExit(1)


def _get_scripted_rate(script: Script, at: float) -> float:
    if not script:
        return 0.0
    at %= sum(seconds for seconds, _ in script)
    for seconds, pace in script:
        if at < seconds:
            return pace
        at -= seconds
    return 0.0


def _run_scenario(
    broker: TestBroker,
    vhost: str,
    one: QueueScenario,
    books: dict[str, _MessageLog],
    messages: str | None,
    begins: float,
    seconds: float,
) -> None:
    chance = random.Random(one.name)
    book = books[one.name]
    connection = broker.connect(vhost)
    channel = connection.channel()
    channel.basic_qos(prefetch_count=one.prefetch)
    waiting: deque[tuple[int, Any]] = deque()

    def handle_delivery(_channel: Any, method: Any, _properties: Any, body: bytes) -> None:
        key = (one.fed_by or one.name, json.loads(body)["number"])
        place = book.number[key]
        book.held.add(place)
        waiting.append((method.delivery_tag, key))

    if one.consumed:
        channel.basic_consume(one.name, handle_delivery)
    purges = deque(one.purged)
    sent, to_send, to_take, last = 0, 0.0, 0.0, begins
    time.sleep(max(0.0, begins - time.time()))
    while (now := time.time()) < begins + seconds:
        to_send += _get_scripted_rate(one.published, now - begins) * (now - last)
        to_take = min(to_take + _get_scripted_rate(one.consumed, now - begins) * (now - last), 50.0)
        last = now
        while to_send >= 1.0:
            to_send -= 1.0
            at = time.time()
            book.record_entry((one.name, sent), at)
            body = json.dumps({"number": sent, "sent": at}).encode()
            channel.basic_publish("", one.name, body, BasicProperties(delivery_mode=2))
            sent += 1
        while to_take >= 1.0 and waiting:
            to_take -= 1.0
            tag, key = waiting.popleft()
            place = book.number[key]
            chosen = chance.random()
            if chosen < one.requeued:
                book.held.discard(place)
                channel.basic_nack(tag, requeue=True)
            elif chosen < one.requeued + one.rejected and messages is not None:
                book.left[place] = time.time()
                books[messages].record_entry(key, book.left[place])
                channel.basic_reject(tag, requeue=False)
            else:
                book.left[place] = time.time()
                channel.basic_ack(tag)
        if purges and now - begins >= purges[0]:
            purges.popleft()
            _purge_and_record(channel, one.name, book, connection)
        connection.process_data_events(0.02)
    connection.close()


def _purge_and_record(channel: Any, queue: str, book: _MessageLog, connection: Any) -> None:
    """Purge the queue, and mark every message that wasn't delivered to the consumer as gone."""
    connection.process_data_events(0)
    before = len(book.entered)
    channel.queue_purge(queue)
    at = time.time()
    # Receive any messages that were delivered during the purge.
    connection.process_data_events(0.3)
    for place in range(before):
        if book.left[place] == float("inf") and place not in book.held:
            book.left[place] = at
