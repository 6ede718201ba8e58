"""A process that is killed amid a probe: nothing of it stays on the broker."""

import multiprocessing
import random
import time

import pytest

from brokers.probe import flow
from brokers.registry.connections import amqp_address
from tests.support.collected import wait_until
from tests.support.letters import watched

pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(300)]
KILLS = 100


def probe_on(address, queue_type):
    """Send one message after the other until the process is killed."""
    while True:
        flow.run(address, queue_type)


@pytest.mark.parametrize("queue_type", ["classic", "quorum"])
def test_no_queue_connection_or_binding_stays(broker, vhost, queue_type, monkeypatch):
    monkeypatch.setattr(flow, "_UNUSED_MS", 5_000)
    address = amqp_address(watched(broker), vhost)
    # Forked, so that a process probes at once.
    context = multiprocessing.get_context("fork")
    # Not the round's own time, which leaves out the verification and the lock.
    began = time.monotonic()
    flow.run(address, queue_type)
    steps = time.monotonic() - began
    for number in range(KILLS):
        one = context.Process(target=probe_on, args=(address, queue_type), daemon=True)
        one.start()
        time.sleep(random.Random(number).uniform(0, 2 * steps))
        one.kill()
        one.join()

    def left():
        queues, bindings = broker.api("GET", f"queues/{vhost}"), broker.api("GET", f"bindings/{vhost}")
        return queues + bindings + broker.api("GET", f"vhosts/{vhost}/connections")

    wait_until(lambda: not left(), 90, "what the killed probes left to be gone")
