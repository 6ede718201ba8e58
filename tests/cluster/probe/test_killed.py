"""Tests that a process killed during a probe leaves nothing on the broker."""

import multiprocessing
import random
import time

import pytest

from brokers.cluster.probe import flow
from brokers.registry.connections import get_amqp_address
from tests.support.messages.dead_letters import register_test_broker
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(300)]
KILLS = 100


def probe_forever(address, queue_type):
    while True:
        flow.run_probe(address, queue_type)


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_killed_probes_leave_no_objects_behind(broker, vhost, queue_type, monkeypatch):
    monkeypatch.setattr(flow, "_UNUSED_MS", 5_000)
    address = get_amqp_address(register_test_broker(broker), vhost)
    # Fork, so that each process starts probing at once.
    context = multiprocessing.get_context("fork")
    # Time the whole call, because the round's own duration excludes verification and locking.
    began = time.monotonic()
    flow.run_probe(address, queue_type)
    steps = time.monotonic() - began
    for number in range(KILLS):
        one = context.Process(target=probe_forever, args=(address, queue_type), daemon=True)
        one.start()
        time.sleep(random.Random(number).uniform(0, 2 * steps))
        one.kill()
        one.join()

    def list_leftovers():
        queues, bindings = broker.api("GET", f"queues/{vhost}"), broker.api("GET", f"bindings/{vhost}")
        return queues + bindings + broker.api("GET", f"vhosts/{vhost}/connections")

    wait_until(lambda: not list_leftovers(), 90, "what the killed probes left to be gone")
