"""Compares the probe's latencies with two plain clients.

All clients perform the same steps, taking turns in random order. Each plain client runs twice, and the difference
between its runs shows the noise. A round includes the client's own work, so its CPU time (including closing) is printed
too.
"""

import argparse
import random
import secrets
import time
from collections.abc import Callable
from typing import NamedTuple
from urllib.parse import urlsplit

import amqp
from pika import BasicProperties

from benchmarks.cluster.probe_broker import temporary_vhost
from brokers.cluster.probe import flow
from brokers.cluster.probe.step_statistics import compute_percentile
from brokers.rabbitmq.amqp.address import Address
from tests.support.rabbitmq.brokers import TestBroker


class Times(NamedTuple):
    """The timings of one round, in milliseconds."""

    whole_round: float
    publish_to_confirm: float
    cpu: float


def _time_probe(address: Address, queue_type: str) -> tuple[float, float]:
    result = flow.run_probe(address, queue_type)
    assert not result.failed, result.detail
    return result.took_ms, sum(step.took_ms for step in result.steps if step.step in {"publish", "confirm"})


def _time_pika(broker: TestBroker, vhost: str, queue_type: str) -> tuple[float, float]:
    queue, began = secrets.token_hex(8), time.perf_counter()
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        channel.confirm_delivery()
        channel.queue_declare(queue, durable=True, arguments=_build_queue_arguments(queue_type))
        channel.queue_bind(queue, flow.EXCHANGE, queue)
        published = time.perf_counter()
        channel.basic_publish(flow.EXCHANGE, queue, bytes(flow.SIZE), BasicProperties(delivery_mode=2), mandatory=True)
        confirmed = time.perf_counter()
        channel.basic_ack(next(channel.consume(queue))[0].delivery_tag)
        channel.basic_qos()
        channel.queue_delete(queue)
        return (time.perf_counter() - began) * 1000, (confirmed - published) * 1000


def _time_py_amqp(broker: TestBroker, vhost: str, queue_type: str) -> tuple[float, float]:
    host = urlsplit(broker.amqp).netloc.rpartition("@")[2]
    queue, began = secrets.token_hex(8), time.perf_counter()
    with amqp.Connection(host, broker.username, broker.password, virtual_host=vhost) as connection:
        channel = connection.channel()
        channel.confirm_select()
        channel.queue_declare(queue, durable=True, auto_delete=False, arguments=_build_queue_arguments(queue_type))
        channel.queue_bind(queue, flow.EXCHANGE, queue)
        published = time.perf_counter()
        channel.basic_publish(amqp.Message(bytes(flow.SIZE), delivery_mode=2), flow.EXCHANGE, queue, mandatory=True)
        channel.wait(amqp.spec.Basic.Ack, timeout=10)
        confirmed = time.perf_counter()
        delivered: list[amqp.Message] = []
        channel.basic_consume(queue, callback=delivered.append, on_cancel=lambda _tag: None)
        while not delivered:
            connection.drain_events(timeout=10)
        channel.basic_ack(delivered[0].delivery_tag)
        channel.basic_qos(0, 0, a_global=False)
        channel.queue_delete(queue)
        return (time.perf_counter() - began) * 1000, (confirmed - published) * 1000


def _build_queue_arguments(queue_type: str) -> dict[str, object]:
    return {"x-queue-type": queue_type, "x-expires": 60_000}


def _time_round(client: Callable[[], tuple[float, float]]) -> Times:
    before = time.thread_time()
    return Times(*client(), cpu=(time.thread_time() - before) * 1000)


def compare_clients(broker: TestBroker, address: Address, queue_type: str, seconds: float) -> None:
    """Run the clients in turns for `seconds`, and print their percentiles."""
    plain = {
        "py-amqp": lambda: _time_py_amqp(broker, address.vhost, queue_type),
        "pika": lambda: _time_pika(broker, address.vhost, queue_type),
    }
    clients = {"probe": lambda: _time_probe(address, queue_type), **plain}
    clients |= {f"{name} again": client for name, client in plain.items()}
    rounds: dict[str, list[Times]] = {name: [] for name in clients}
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for name in random.sample(list(clients), len(clients)):
            rounds[name].append(_time_round(clients[name]))
    print(f"{queue_type} queue, {len(rounds['probe'])} rounds each")
    for index, part in enumerate(Times._fields):
        for share in (0.5,) if part == "cpu" else (0.5, 0.99):
            ms = {name: compute_percentile(sorted(row[index] for row in rows), share) for name, rows in rounds.items()}
            beside = (
                f"{name} {ms[name]:.2f} ms: {ms['probe'] / ms[name] - 1:+.0%} "
                f"(against itself {ms[f'{name} again'] / ms[name] - 1:+.0%})"
                for name in plain
            )
            print(f"  {part.replace('_', ' ')}, p{share * 100:.0f}: probe {ms['probe']:.2f} ms", *beside, sep="; ")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seconds", type=int, default=50, help="for each type of queue")


def run(options: argparse.Namespace) -> None:
    with temporary_vhost() as (broker, _, address):
        for queue_type in ("classic", "quorum"):
            compare_clients(broker, address, queue_type, options.seconds)
