"""The probe's percentiles beside pika's for the same steps: `python -m benchmarks.probe_agreement [VERSION]`.

The clients take turns in random order. Pika runs twice: how far it differs from itself is the noise of the run.
"""

from __future__ import annotations

import argparse
import random
import secrets
import time

from pika import BasicProperties

from benchmarks.probe_broker import own_vhost
from brokers.probe import flow
from brokers.probe.step_statistics import percentile
from brokers.rabbitmq.amqp.address import Address
from tests.support.brokers import TestBroker


def _by_probe(address: Address, queue_type: str) -> tuple[float, float]:
    result = flow.run(address, queue_type)
    assert not result.failed, result.sentence
    return result.took_ms, sum(step.took_ms for step in result.steps if step.step in {"publish", "confirm"})


def _by_pika(broker: TestBroker, vhost: str, queue_type: str) -> tuple[float, float]:
    queue, began = secrets.token_hex(8), time.perf_counter()
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(queue, durable=True, arguments={"x-queue-type": queue_type, "x-expires": 60_000})
        channel.queue_bind(queue, flow.EXCHANGE, queue)
        published = time.perf_counter()
        channel.basic_publish(flow.EXCHANGE, queue, bytes(flow.SIZE), BasicProperties(delivery_mode=2), mandatory=True)
        confirmed = time.perf_counter()
        channel.basic_ack(next(channel.consume(queue))[0].delivery_tag)
        channel.basic_qos()
        channel.queue_delete(queue)
        return (time.perf_counter() - began) * 1000, (confirmed - published) * 1000


def compare(broker: TestBroker, address: Address, queue_type: str, seconds: float) -> None:
    """Let the clients take turns for so long, and print their percentiles."""
    rounds: dict[str, list[tuple[float, float]]] = {"probe": [], "pika": [], "pika again": []}
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for name in random.sample(list(rounds), 3):
            times = _by_probe(address, queue_type) if name == "probe" else _by_pika(broker, address.vhost, queue_type)
            rounds[name].append(times)
    print(f"{queue_type} queue, {len(rounds['probe'])} rounds each")
    for index, part in enumerate(("whole round", "publish to confirm")):
        for share in (0.5, 0.99):
            probe, pika, again = (percentile(sorted(row[index] for row in rows), share) for rows in rounds.values())
            print(
                f"  {part}, p{share * 100:.0f}: probe {probe:.2f} ms, pika {pika:.2f} ms: {probe / pika - 1:+.0%} "
                f"(pika against itself: {again / pika - 1:+.0%})",
                flush=True,
            )


def main() -> None:
    """Compare on both types of queue."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version", nargs="?")
    parser.add_argument("--seconds", type=int, default=50, help="for each type of queue")
    options = parser.parse_args()
    with own_vhost(options.version) as (broker, _, address):
        for queue_type in ("classic", "quorum"):
            compare(broker, address, queue_type, options.seconds)


if __name__ == "__main__":
    main()
