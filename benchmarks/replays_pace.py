"""Compares replay speed with RabbitMQ's shovel.

Messages are persistent, 512 bytes long, and carry the headers of the queue that they expired in. The ledger is enabled,
and SQLite syncs each commit. Both the replay and the shovel are timed from start to finish, `--rest` seconds after the
last message was dead-lettered.

A replay includes two deliberate waits, which are printed separately. It waits until a classic queue reports that it is
idle and has written its messages, and it waits for messages that fail again (only if the target has consumers or a
dead-letter exchange). With `--scan`, the benchmark measures how long grouping the messages takes instead.
"""

from __future__ import annotations

import argparse
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

from django.core.management import call_command

from benchmarks.apart import set_up_django, working_folder
from benchmarks.baseline import (
    add_against_argument,
    call_in_checkout,
    list_checkouts,
)
from tests.support.brokers import TestBroker
from tests.support.own_broker import OwnBroker

_SIZE = 512


@dataclass(frozen=True)
class Setup:
    """The queue to replay. `rest_s` is the delay between filling the queue and starting the clock."""

    kind: str
    count: int
    rest_s: float
    target_dead_letters: bool


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--messages", type=int, default=60_000)
    parser.add_argument("--kind", choices=["classic", "quorum"], default="classic")
    parser.add_argument("--rest", type=float, default=1.0, help="use 8 for a queue that is already idle")
    parser.add_argument("--target-dead-letters", action="store_true", help="give the target a dead-letter exchange")
    add_against_argument(parser)
    parser.add_argument("--scan", action="store_true", help="peek at the messages and group them")
    parser.add_argument("--profile", action="store_true", help="print the functions that take most of the time")


def run(options: argparse.Namespace) -> None:
    setup = Setup(options.kind, options.messages, options.rest, options.target_dead_letters)
    with working_folder("warren-pace-") as folder, ExitStack() as stack:
        checkouts = list_checkouts(options.against, folder)
        set_up_django(folder, "CRITICAL")
        node = OwnBroker(folder / "rabbitmq", plugins=["rabbitmq_shovel"])
        stack.callback(node.stop)
        broker = node.start()
        print(f"RabbitMQ {broker.version}")
        if options.scan:
            call_command("migrate", verbosity=0)
            print(f"{setup.count:,} messages grouped in {_time_scan(broker, setup)[0]:.1f} s")
        else:
            _compare_with_shovel(broker, setup, checkouts, profile=options.profile)


def _compare_with_shovel(broker: TestBroker, setup: Setup, checkouts: dict[str, Path], *, profile: bool) -> None:
    print("Warren       replay /s  shovel /s  ratio  waits, s  ratio without waits  CPU, us/message")
    shovel_s = _time_shovel(broker, setup)
    for label, root in checkouts.items():
        seconds, waits_s, cpu_s = call_in_checkout(root, _replay_in_child, asdict(broker), asdict(setup), profile)
        print(
            f"{label:<12}{setup.count / seconds:>10,.0f}{setup.count / shovel_s:>11,.0f}"
            f"{shovel_s / seconds:>7.2f}{waits_s:>10.1f}{shovel_s / (seconds - waits_s):>21.2f}"
            f"{cpu_s / setup.count * 1e6:>17.0f}",
            flush=True,
        )


def _replay_in_child(broker: dict[str, Any], setup: dict[str, Any], profile: bool) -> tuple[float, float, float]:
    with working_folder("warren-pace-") as folder:
        set_up_django(folder, "CRITICAL")
        call_command("migrate", verbosity=0)
        return _time_replay(TestBroker(**broker), Setup(**setup), profile=profile)


def _time_replay(broker: TestBroker, setup: Setup, *, profile: bool) -> tuple[float, float, float]:
    """Return a replay's duration, the deliberate waits within it, and its CPU time, all in seconds."""
    from brokers.jobs import worker
    from brokers.messages.replay import dead_lettered_again
    from brokers.messages.replay.queue_pass import QueueReplayAttempt
    from brokers.messages.replay.replay_job import start_replay
    from brokers.messages.replay.spec import Spec, Target

    row, waits = _get_or_add_broker(broker), []

    def time_calls(owner: object, name: str) -> None:
        function = getattr(owner, name)

        def timed_call(*arguments: object) -> object:
            began = time.perf_counter()
            result = function(*arguments)
            waits.append(time.perf_counter() - began)
            return result

        setattr(owner, name, timed_call)

    def run_replay(vhost: str) -> None:
        job = start_replay(row, Spec(vhost=vhost, queue="dead", target=Target("queue", queue="back")), "")
        lease = worker._acquire_job_lease(job.pk)  # noqa: SLF001 - a worker of its own would be another process to measure
        assert lease is not None
        _run_profiled(lambda: worker.run_job(job.pk, lease, threading.Event()), on=profile)
        job.refresh_from_db()
        assert job.counts["sent"] == setup.count, (job.counts, job.sentence)

    time_calls(QueueReplayAttempt, "_count_messages_after_disk_write")
    time_calls(dead_lettered_again, "count_messages_that_failed_again")
    seconds, cpu_s = _time_on_filled_queue(broker, setup, run_replay)
    return seconds, sum(waits), cpu_s


def _time_scan(broker: TestBroker, setup: Setup) -> tuple[float, float]:
    from brokers.messages.scan import PeekFilter, peek_and_group_messages

    def run_scan(vhost: str) -> None:
        found = peek_and_group_messages(
            _get_or_add_broker(broker), vhost, "dead", setup.count, which=PeekFilter(keep=100), raise_limit=True
        )
        assert sum(group.count for group in found.groups) == setup.count, found.looked.fewer

    return _time_on_filled_queue(broker, setup, run_scan)


def _time_shovel(broker: TestBroker, setup: Setup) -> float:
    def run_shovel(vhost: str) -> None:
        address = f"{broker.amqp.rsplit('/', 1)[0]}/{quote(vhost, safe='')}"
        value = {
            "src-protocol": "amqp091", "src-uri": address, "src-queue": "dead", "src-prefetch-count": 1000,
            "src-delete-after": "queue-length", "dest-protocol": "amqp091", "dest-uri": address, "dest-queue": "back",
            "ack-mode": "on-confirm",
        }  # fmt: skip
        broker.api("PUT", f"parameters/shovel/{quote(vhost, safe='')}/move", {"value": value})
        from benchmarks.dead_letters import connect_with_retry

        with connect_with_retry(broker, vhost) as connection:
            channel = connection.channel()
            while channel.fetch_queue_counts(b"back")[0] < setup.count:
                time.sleep(0.02)

    return _time_on_filled_queue(broker, setup, run_shovel)[0]


def _time_on_filled_queue(broker: TestBroker, setup: Setup, run: Callable[[str], None]) -> tuple[float, float]:
    """Fill a queue, call `run`, and return the seconds that it took and the CPU seconds of this process."""
    from benchmarks import dead_letters as made
    from brokers.rabbitmq.amqp.fields import Field

    vhost = broker.make_vhost("pace")
    try:
        with made.connect_with_retry(broker, vhost) as connection:
            made.declare_queues(connection, setup.kind)
            arguments = [(b"x-queue-type", Field("S", setup.kind.encode()))]
            if setup.target_dead_letters:
                arguments.append((b"x-dead-letter-exchange", Field("S", b"amq.fanout")))
            connection.channel().declare_queue(b"back", tuple(arguments))
        made.expire_into_dead_letter_queue(broker, vhost, made.generate_bodies(setup.count, _SIZE, copies=0))
        time.sleep(setup.rest_s)
        began, cpu = time.perf_counter(), time.process_time()
        run(vhost)
        return time.perf_counter() - began, time.process_time() - cpu
    finally:
        broker.delete_vhost(vhost)


def _get_or_add_broker(broker: TestBroker) -> Any:
    from brokers.registry import services
    from brokers.registry.models import Broker
    from brokers.registry.services import BrokerInput

    found = Broker.objects.filter(management_url=broker.management).first()
    return found or services.add_broker(
        BrokerInput(
            name=broker.management,
            management_url=broker.management,
            username=broker.username,
            password=broker.password,
        )
    )


def _run_profiled(run: Callable[[], Any], *, on: bool) -> None:
    if not on:
        run()
        return
    import cProfile
    import pstats

    profile = cProfile.Profile()
    profile.runcall(run)
    pstats.Stats(profile, stream=sys.stderr).sort_stats("tottime").print_stats(25)
