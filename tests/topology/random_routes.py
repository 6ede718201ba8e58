"""Compares Warren's routing predictions with a real broker, on random topologies and messages.

In every other queue, messages expire at once and are dead-lettered until they stay in a queue or are lost.
"""

import random
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import closing

from brokers.rabbitmq.amqp import frames, properties
from brokers.rabbitmq.amqp.channel import Channel
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Decimal, Field, Table, encode_table
from brokers.registry.models import Broker
from brokers.topology.journey import DeadLetterStep, trace_message
from brokers.topology.reading import fetch_topology
from tests.support.messages.peeks import build_amqp_address, string_field
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout

_TYPES = ("direct", "fanout", "topic", "headers", "headers")
_QUEUES = 6
_KEYS, _DEAD_KEYS = ("a", "a.b", "a.b.c", "", "a..b", "*"), ("b", "c.b")
_PATTERNS = ("a", "a.*", "#", "*.b", "a.#.c", "#.b.#", "", "*", "a.*.b")
# Every field type, with values that are easy to confuse.
_VALUES = (
    *(Field(tag, 1) for tag in "bBsuIilT"),
    *(Field(tag, value) for tag in "fd" for value in (1.0, 1.5)),
    *(Field(tag, value) for tag in "Sx" for value in (b"1", b"true")),
    Field("l", 1000),
    Field("t", True),
    Field("V", None),
    Field("D", Decimal(2, 125)),
    Field("A", (string_field("1"),)),
    Field("F", ((b"k", string_field("1")),)),
)
_EXCHANGE_BIND, _EXCHANGE_BIND_OK = 0x0028001E, 0x0028001F


def find_wrong_routes(
    broker: TestBroker, row: Broker, vhost: str, seeds: range, messages: int
) -> tuple[int, list[str]]:
    """Publish `messages` messages into the topology of each seed.

    Return the number of copies that arrived, and the messages whose routes were mispredicted.
    """
    expected: Counter[tuple[str, bytes]] = Counter()
    with closing(connect(build_amqp_address(broker, vhost), "random routes", timeout=scale_timeout(60))) as connection:
        channel = connection.channel()
        for seed in seeds:
            _declare(channel, seed)
        topology = fetch_topology(row, vhost)
        for seed in seeds:
            for number, (exchange, key, headers) in enumerate(_messages(seed, messages)):
                body = repr((seed, number, exchange, key, headers)).encode()
                encoded = properties.encode_properties(properties.Properties(headers=headers))
                channel.publish(exchange.encode(), key.encode(), encoded, body, mandatory=False)
                journey = trace_message(topology, exchange, key, headers)
                deaths = {(death.queue, death.key): death for death in journey.deaths}
                expected.update((end, body) for queue in journey.queues for end in _ends(deaths, key, (queue,)))
        arrived: Counter[tuple[str, bytes]] = Counter()
        deadline, before = time.monotonic() + scale_timeout(60), -1
        # Repeat until a pass finds nothing, so that extra copies are detected too.
        while arrived.total() != before or (expected - arrived and time.monotonic() < deadline):
            before = arrived.total()
            for queue in (name for name, dying in topology.dead_letter_settings_by_queue.items() if not dying.expires):
                while (delivery := channel.get(queue.encode())) is not None:
                    arrived[queue, bytes(delivery.body)] += 1
    return arrived.total(), sorted({body.decode() for _, body in (arrived - expected) + (expected - arrived)})


def _names(seed: int) -> tuple[list[str], list[str]]:
    return [f"{seed}x{number}" for number in range(len(_TYPES))], [f"{seed}q{number}" for number in range(_QUEUES)]


def _headers(chance: random.Random) -> Table:
    return tuple((name, chance.choice(_VALUES)) for name in (b"k", b"n", b"x-k") if chance.random() < 0.6)


def _declare(channel: Channel, seed: int) -> None:
    def call(method: int, answer: int, names: tuple[str, ...], arguments: Table) -> None:
        shorts = b"".join(frames.encode_shortstr(name.encode()) for name in names)
        channel.call(method, b"\0\0" + shorts + b"\0" + frames.encode_longstr(encode_table(arguments)), answer)

    chance, (exchanges, queues) = random.Random(seed), _names(seed)
    for name, kind in zip(exchanges, _TYPES, strict=True):
        alternate = ((b"alternate-exchange", string_field(chance.choice([*exchanges, "gone"]))),)
        call(frames.EXCHANGE_DECLARE, frames.EXCHANGE_DECLARE_OK, (name, kind), alternate[: chance.randrange(2)])
    for number, name in enumerate(queues):
        expiring = (
            (b"x-message-ttl", Field("I", 0)),
            (b"x-dead-letter-exchange", string_field(chance.choice([*exchanges, "", "gone"]))),
            (b"x-dead-letter-routing-key", string_field(chance.choice([*_DEAD_KEYS, *queues[2:4]]))),
        )
        channel.declare_queue(name.encode(), expiring[: chance.choice((2, 3))] if number % 2 else ())
    for name, kind in zip(exchanges, _TYPES, strict=True):
        for target in chance.sample([*queues, chance.choice(exchanges)], 3):
            names = (target, name, chance.choice(_PATTERNS if kind == "topic" else _KEYS + _DEAD_KEYS))
            match = (b"x-match", string_field(chance.choice(("all", "any", "all-with-x", "any-with-x"))))
            arguments = (*_headers(chance), match) if kind == "headers" else ()
            if target in queues:
                call(frames.QUEUE_BIND, frames.QUEUE_BIND_OK, names, arguments)
            else:
                call(_EXCHANGE_BIND, _EXCHANGE_BIND_OK, names, arguments)


def _messages(seed: int, count: int) -> Iterator[tuple[str, str, Table]]:
    chance, (exchanges, queues) = random.Random(f"messages {seed}"), _names(seed)
    keys = [*_KEYS, *queues[:2]]
    for _ in range(count):
        headers = _headers(chance)
        if chance.random() < 0.3:
            headers += ((chance.choice((b"CC", b"BCC")), Field("A", (string_field(chance.choice(keys)),))),)
        yield chance.choice([*exchanges, ""]), chance.choice(keys), headers


def _ends(deaths: Mapping[tuple[str, str], DeadLetterStep], key: str, path: tuple[str, ...]) -> list[str]:
    """Return the queues where copies of a message end up. A copy that cycles without a reject is dropped."""
    death = deaths[path[-1], key]
    if death.ttl_ms is None:
        return [death.queue]
    return [end for name in death.queues if name not in path for end in _ends(deaths, death.onward_key, (*path, name))]
