"""Manages a load test's queue and client processes, and collects the clients' counters."""

import logging
import multiprocessing
import secrets
import subprocess
import sys
from collections.abc import Generator, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from multiprocessing.connection import Connection as Pipe
from pathlib import Path

from brokers.cluster.probe.load.settings import MAX_LENGTH, MAX_LENGTH_BYTES, LoadTestSettings
from brokers.cluster.probe.load.tally import ClientCounters
from brokers.core import clock
from brokers.rabbitmq.amqp.address import Address, build_address_from_url
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.fields import Field
from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.errors import BrokerError

logger = logging.getLogger(__name__)

PREFIX = "warren.load."
_NAME = "Warren: load test"
_UNUSED_MS = 60_000
_ANSWER_S = 60.0
# How long clients have to close their connections after the test.
_CLOSING_S = 2.0


class LoadError(Exception):
    """A load test ended early. The error message gives the reason."""


def generate_load(endpoint: Endpoint, url: str, load: LoadTestSettings) -> Generator[ClientCounters]:
    """Run a load test against an AMQP URL, and yield the clients' combined counters every second.

    Closing the generator stops the clients and deletes the queue. Raises BrokerError or LoadError.
    """
    with (
        _declare_temporary_queue(build_address_from_url(endpoint, url, load.vhost), load) as queue,
        ExitStack() as clients,
    ):
        roles = ["consumer"] * load.consumers + ["producer"] * load.producers
        pipes = [clients.enter_context(_spawn_client()) for _ in roles]
        try:
            for pipe, role in zip(pipes, roles, strict=True):
                pipe.send((role, endpoint, url, queue, load))
            _collect_client_counters(pipes)
            began = clock.monotonic()
            for pipe in pipes:
                pipe.send(began)
            for _ in range(load.seconds):
                yield _collect_client_counters(pipes)
        except (EOFError, ConnectionError) as error:
            raise LoadError("A client process exited unexpectedly. See Warren's log.") from error
        deadline = clock.monotonic() + _CLOSING_S
        for pipe in pipes:
            pipe.poll(max(0.0, deadline - clock.monotonic()))


def _collect_client_counters(pipes: Sequence[Pipe]) -> ClientCounters:
    """Receive each client's counters and return their sum. The CPU time is that of the busiest client."""
    total, busiest_s = ClientCounters(), 0.0
    for pipe in pipes:
        if not pipe.poll(_ANSWER_S):
            raise LoadError(f"A client did not respond within {_ANSWER_S:.0f} s. Try fewer clients.")
        tally: ClientCounters = pipe.recv()
        if tally.error:
            raise LoadError(tally.error)
        total.add(tally)
        busiest_s = max(busiest_s, tally.cpu_s)
    total.cpu_s = busiest_s
    return total


@contextmanager
def _spawn_client() -> Iterator[Pipe]:
    # Don't fork, because the job worker has threads and database connections. A separate process group shields the
    # client from Ctrl-C.
    ours, theirs = multiprocessing.Pipe()
    with ours:
        with theirs:
            process = subprocess.Popen(
                [sys.executable, "-m", "brokers.cluster.probe.load.client"],
                stdin=theirs.fileno(),
                cwd=Path(__file__).parents[4],
                process_group=0,
            )
        try:
            yield ours
        finally:
            process.kill()
            process.wait()


@contextmanager
def _declare_temporary_queue(address: Address, load: LoadTestSettings) -> Iterator[bytes]:
    queue = f"{PREFIX}{secrets.token_hex(8)}"
    # Publishing doesn't count as use, so a queue without consumers would expire during the test.
    expires_ms = _UNUSED_MS + (0 if load.consumers else load.seconds * 1000)
    arguments = (
        (b"x-queue-type", Field("S", load.queue_type.encode())),
        (b"x-max-length", Field("l", MAX_LENGTH)),
        (b"x-max-length-bytes", Field("l", MAX_LENGTH_BYTES)),
        (b"x-overflow", Field("S", b"reject-publish")),
        (b"x-expires", Field("I", expires_ms)),
        # Override any policy, whose dead-letter exchange would otherwise receive the test messages.
        (b"x-dead-letter-exchange", Field("S", b"")),
        (b"x-dead-letter-routing-key", Field("S", f"{queue}.nowhere".encode())),
    )
    with connect(address, _NAME, _ANSWER_S) as connection:
        connection.channel().declare_queue(queue.encode(), arguments)
    try:
        yield queue.encode()
    finally:
        try:
            with connect(address, _NAME, _ANSWER_S) as connection:
                connection.channel().delete_queue(queue.encode(), only_empty=False)
        except BrokerError as error:
            logger.warning("The queue %s is left to expire: %s", queue, error.detail)
