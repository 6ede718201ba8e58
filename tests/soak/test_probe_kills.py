"""Kills running probes, and checks that they leave nothing on the broker."""

import itertools
import multiprocessing
import random
import time
from multiprocessing.connection import Connection

import pytest

from brokers.cluster.probe import flow
from brokers.rabbitmq.amqp.address import Address, build_address_from_url
from brokers.rabbitmq.endpoint import Endpoint
from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.rabbitmq.brokers import TestBroker

pytestmark = [*SOAK_MARKS, pytest.mark.faults, pytest.mark.amqp10]

KILLS = choose_size(40, full=300)
WAIT_S = 150


def _probe_forever(address: Address, queue_type: str, protocol: str, parent: Connection) -> None:
    parent.send("started")
    while True:
        flow.run_probe(address, queue_type, protocol=protocol)


def _time_round_ms(address: Address, queue_type: str, protocol: str) -> float:
    """Time a whole round, including the verification and the lock."""
    began = time.monotonic()
    flow.run_probe(address, queue_type, protocol=protocol)
    return (time.monotonic() - began) * 1000


def test_killed_probes_leave_nothing_behind(any_broker: TestBroker, vhost: str) -> None:
    broker = any_broker
    address = build_address_from_url(Endpoint(broker.management, broker.username, broker.password), broker.amqp, vhost)
    protocols = flow.PROTOCOLS if broker.release >= (4,) else flow.PROTOCOLS[:1]
    kinds = list(itertools.product(("classic", "quorum"), protocols))
    round_ms = {kind: _time_round_ms(address, *kind) for kind in kinds}
    ours, theirs = multiprocessing.Pipe()
    for kind in itertools.islice(itertools.cycle(kinds), KILLS):
        process = multiprocessing.get_context("fork").Process(target=_probe_forever, args=(address, *kind, theirs))
        process.start()
        ours.recv()
        time.sleep(random.uniform(0, 1.5 * round_ms[kind] / 1000))
        process.kill()
        process.join()
    killed = time.monotonic()
    print(f"{KILLS} kills left {len(broker.api('GET', f'queues/{vhost}'))} queues.")
    for path in (f"queues/{vhost}", f"bindings/{vhost}", f"vhosts/{vhost}/connections"):
        while left := broker.api("GET", path):
            assert time.monotonic() < killed + WAIT_S, f"{path}: {left[:3]}"
            time.sleep(2)
    print(f"Nothing was left after {time.monotonic() - killed:.0f} s.")
