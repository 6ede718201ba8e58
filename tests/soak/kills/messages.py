"""Creates real dead letters and reads queues, with a plain AMQP client."""

import json
import random
import time
from collections import Counter
from collections.abc import Mapping
from typing import Any

import pika

from tests.soak.kills.count import PublishedMessage
from tests.soak.kills.plan import Replay
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout

# The default for quorum queues in 4.x.
_DELIVERY_LIMIT = 20


class Queues:
    """One replay's queues. Messages fail in `work`, wait in `dead`, and are replayed to `target`."""

    def __init__(self, number: int) -> None:
        self.exchange, self.work = f"shop-{number}", f"work-{number}"
        self.dead, self.target = f"dead-{number}", f"target-{number}"
        self.expired = f"expired-{number}"


def create_dead_letters(
    broker: TestBroker, vhost: str, queues: Queues, replay: Replay, seed: int
) -> list[PublishedMessage]:
    """Publish and dead-letter messages, and return them once all are in the dead-letter queue."""
    messages = _generate_messages(replay.messages, random.Random(seed))
    arguments: dict[str, Any] = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queues.dead}
    if replay.death == "expired":
        arguments["x-message-ttl"] = 1
    if replay.death == "delivery_limit":
        arguments |= {"x-queue-type": "quorum", "x-delivery-limit": _DELIVERY_LIMIT}
    connection = broker.connect(vhost)
    channel = connection.channel()
    channel.exchange_declare(queues.exchange, "topic", durable=True)
    lasting: dict[str, Any] = {"x-queue-type": replay.queue_type}
    if replay.ttl_s:
        way = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": queues.expired}
        lasting |= way | {"x-message-ttl": replay.ttl_s * 1000}
    channel.queue_declare(queues.expired, durable=True)
    channel.queue_declare(queues.dead, durable=True, arguments=lasting)
    channel.queue_declare(queues.target, durable=True, arguments={"x-queue-type": replay.target_type})
    channel.queue_declare(queues.work, durable=True, arguments=arguments)
    channel.queue_bind(queues.work, queues.exchange, "#")
    for message in messages:
        body = json.dumps({"message": message.name, "pad": ""})
        body = json.dumps({"message": message.name, "pad": "." * (message.size - len(body))})
        properties = pika.BasicProperties(
            delivery_mode=2, message_id=message.message_id, headers={"x-message": message.name, "x-try": 1}
        )
        for _ in range(message.copies):
            channel.basic_publish(queues.exchange, f"order.{message.name}", body.encode(), properties)
    if replay.death != "expired":
        _reject_messages(channel, queues, replay)
    end = time.monotonic() + scale_timeout(30)
    while (died := count_ready(channel, queues.dead) + count_ready(channel, queues.expired)) < replay.messages:
        assert time.monotonic() < end, f"Only {died} of {replay.messages} messages died."
        time.sleep(0.02)
    # Otherwise a killed broker could restore dead-lettered messages to their original queue.
    channel.queue_delete(queues.work)
    channel.queue_bind(queues.target, queues.exchange, "#")
    connection.close()
    return messages


def drain_queue(broker: TestBroker, vhost: str, queue: str) -> Counter[str]:
    """Consume all messages in a queue, and count them by name."""
    found: Counter[str] = Counter()
    connection = broker.connect(vhost)
    channel = connection.channel()
    channel.basic_qos(prefetch_count=500)
    while True:
        # Ack each message separately, because a slow broker may deliver more while the consumer is being canceled.
        for method, properties, body in channel.consume(queue, inactivity_timeout=0.2):
            if method is None:
                break
            found[parse_message_name(body, (properties.headers or {}).get("x-message"))] += 1
            channel.basic_ack(method.delivery_tag)
        channel.cancel()
        if not count_ready(channel, queue):
            break
    connection.close()
    return found


def parse_message_name(body: bytes | str, header: object) -> str:
    """Return the name in a message's body, marked if the header has a different name."""
    name: str = json.loads(body)["message"]
    return name if name == header else f"{name} with the header of {header}"


def count_ready(channel: Any, queue: str) -> int:
    ready: int = channel.queue_declare(queue, passive=True).method.message_count
    return ready


def fetch_queue_counts(broker: TestBroker, vhost: str, queue: str) -> Mapping[str, int]:
    """Return a queue's total, unacked and consumer counts, which may be a few seconds old."""
    told = broker.api("GET", f"queues/{vhost}/{queue}")
    return {name: told.get(name, 0) for name in ("messages", "messages_unacknowledged", "consumers")}


def _generate_messages(count: int, chance: random.Random) -> list[PublishedMessage]:
    """Generate messages. Most have a message ID, and some of the others are exact duplicates."""
    messages: list[PublishedMessage] = []
    left = count
    while left:
        name = f"{len(messages):05d}"
        if chance.random() < 0.6:
            messages.append(PublishedMessage(name, f"id-{name}", chance.randint(50, 2000)))
        else:
            copies = min(left, 2 if chance.random() < 0.1 else 1)
            messages.append(PublishedMessage(name, None, 50 + len(messages), copies))
        left -= messages[-1].copies
    return messages


def _reject_messages(channel: Any, queues: Queues, replay: Replay) -> None:
    """Reject each message once, or until it reaches the delivery limit."""
    again = replay.death == "delivery_limit"
    left = replay.messages * (_DELIVERY_LIMIT + 1 if again else 1)
    channel.basic_qos(prefetch_count=500)
    for method, _, _ in channel.consume(queues.work, inactivity_timeout=scale_timeout(5)):
        assert method is not None, f"{queues.work} delivers nothing more, {left} rejections before the end."
        channel.basic_reject(method.delivery_tag, requeue=again)
        left -= 1
        if not left:
            break
    channel.cancel()
