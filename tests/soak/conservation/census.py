"""Lists the messages in the dead-letter queues and in the archive, without using Warren's code."""

from collections.abc import Iterable
from dataclasses import dataclass

import pika
from pika.adapters.blocking_connection import BlockingChannel

from tests.soak.conservation.scenario import build_body
from tests.soak.conservation.stored_content import UNDO, read_stored_content
from tests.soak.kills.messages import count_ready
from tests.soak.kills.warren import Warren
from tests.support.waiting import wait_until

# The test's own messages start with this, and are not counted.
MARKER = b"marker"
# A message's number, and a work queue.
Copy = tuple[int, str]


@dataclass(frozen=True)
class Stored:
    """A message that failed in the queue `owner`, after arriving through `exchange` from the replay `sent_by`."""

    number: int
    owner: str
    exchange: str
    sent_by: str
    dlq: str
    # "queue", or the row's place in the archive, such as "here" or "copy".
    place: str

    @property
    def copy(self) -> Copy:
        return self.number, self.owner


def parse_number(body: bytes) -> int:
    number = int(body.split()[1])
    assert body == build_body(number), f"The body has changed: {body!r}"
    return number


def publish_marker(channel: BlockingChannel, queue: str, body: bytes = MARKER) -> None:
    """Publish a marker. To confirm it, a classic queue also writes its earlier messages to disk."""
    channel.basic_publish("", queue, body, pika.BasicProperties(delivery_mode=2))


def take_census(channel: BlockingChannel, warren: Warren, vhost: str, dlqs: Iterable[str]) -> list[Stored]:
    found = [message for dlq in dlqs for message in _peek(channel, dlq)]
    for one in read_stored_content(warren, vhost):
        # Every replayed message has an undo copy, so counting those would hide any loss.
        if one.place != UNDO and not one.body.startswith(MARKER):
            properties = pika.BasicProperties().decode(one.properties)
            found.append(_identify(properties, one.body, one.queue, one.place))
    return found


def _peek(channel: BlockingChannel, dlq: str) -> list[Stored]:
    """Read and requeue all messages. A nack uses up no redelivery on 3.10 and 4.3."""
    found = []
    while (delivery := channel.basic_get(dlq))[0]:
        method, properties, body = delivery
        if body.startswith(MARKER):
            channel.basic_ack(method.delivery_tag)
        else:
            found.append(_identify(properties, body, dlq, "queue"))
    channel.basic_nack(0, multiple=True)
    wait_until(lambda: count_ready(channel, dlq) >= len(found), 60, f"{dlq} has its messages back")
    return found


def _identify(properties: pika.BasicProperties, body: bytes, dlq: str, place: str) -> Stored:
    headers = properties.headers
    if "x-exception-message" in headers:
        owner = headers["x-exception-message"].split()[-1]
        exchange = headers["x-original-exchange"]
    else:
        death = next(death for death in headers["x-death"] if death["reason"] == "rejected")
        owner = death["queue"]
        exchange = death["exchange"]
    return Stored(parse_number(body), owner, exchange, headers.get("x-warren-replay", ""), dlq, place)
