"""Compares replay speed with RabbitMQ's shovel.

Messages are persistent, 512 bytes long, and carry the headers of the queue that they expired in. The ledger is enabled,
and SQLite syncs each commit. Versions that have undo keep undo copies, unless you pass `--no-undo`.

The clock starts `--rest` seconds after the last message was dead-lettered. It stops at
the replay's last confirm, or when the shovel's target has all messages.

Runs alternate, and the median of each is reported. With `--latency`, the benchmark instead measures how soon 35 old
messages start to arrive while their queue is growing. With `--scan`, it measures how long grouping the messages takes.
"""

import argparse
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from statistics import median
from typing import Any
from urllib.parse import quote

from django.core.management import call_command
from django.db.models import Max

from benchmarks.support.baseline import (
    add_against_argument,
    call_in_checkout,
    list_importable_checkouts,
)
from benchmarks.support.isolation import set_up_django, working_folder
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker

_SIZE = 512


@dataclass(frozen=True)
class Setup:
    """The queue to replay. `rest_s` is the delay between filling the queue and starting the clock."""

    kind: str
    count: int
    rest_s: float
    target_dead_letters: bool
    runs: int
    latency: bool
    keep_routing_key: bool
    undo: bool
    from_archive: bool
    filtered: bool

    @property
    def to_move(self) -> int:
        return 35 if self.latency else self.count // 2 if self.filtered else self.count


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--messages", type=int, default=60_000)
    parser.add_argument("--kind", choices=["classic", "quorum"], default="classic")
    parser.add_argument("--rest", type=float, default=1.0, help="use 8 for a queue that is already idle")
    parser.add_argument("--target-dead-letters", action="store_true", help="give the target a dead-letter exchange")
    parser.add_argument("--keep-routing-key", action="store_true", help="publish through a replay exchange")
    parser.add_argument("--no-undo", action="store_true", help="keep no undo copies")
    parser.add_argument("--from-archive", action="store_true", help="archive the messages before the clock starts")
    parser.add_argument("--filtered", action="store_true", help="replay every second message; the shovel moves all")
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--latency", action="store_true", help="time the first message of a small replay")
    add_against_argument(parser)
    parser.add_argument("--scan", action="store_true", help="peek at the messages and group them")
    parser.add_argument("--profile", action="store_true", help="print the functions that take most of the time")


def run(options: argparse.Namespace) -> None:
    setup = Setup(
        options.kind,
        options.messages,
        options.rest,
        options.target_dead_letters,
        options.runs,
        options.latency,
        options.keep_routing_key,
        not options.no_undo,
        options.from_archive,
        options.filtered,
    )
    with working_folder("warren-pace-") as folder, ExitStack() as stack:
        checkouts = list_importable_checkouts(options.against, folder)
        set_up_django(folder, "CRITICAL")
        node = OwnBroker(folder / "rabbitmq", plugins=["rabbitmq_shovel"])
        stack.callback(node.stop)
        broker = node.start()
        print(f"RabbitMQ {broker.version}")
        if options.scan:
            call_command("migrate", verbosity=0)
            print(f"{setup.count:,} messages grouped in {_time_scan(broker, setup)[0]:.1f} s")
        else:
            _compare_with_shovel(broker, setup, checkouts, folder, profile=options.profile)


def _compare_with_shovel(
    broker: TestBroker, setup: Setup, checkouts: dict[str, Path], folder: Path, *, profile: bool
) -> None:
    shovel_runs = []
    runs: dict[str, list[tuple[float, float]]] = {label: [] for label in checkouts}
    for _ in range(setup.runs):
        shovel_runs.append(_time_shovel(broker, setup))
        for number, (label, root) in enumerate(checkouts.items()):
            # Each checkout keeps its database, because migrating takes longer than a replay.
            data = str(folder / f"warren-{number}")
            runs[label].append(call_in_checkout(root, _replay_in_child, asdict(broker), asdict(setup), data, profile))
    shovel_s = median(shovel_runs)
    print("Warren         replay, s  shovel, s  ratio  CPU, us/message  ratio of each run")
    for label, results in runs.items():
        seconds, cpu_s = map(median, zip(*results, strict=True))
        ratios = " ".join(f"{theirs / ours:.2f}" for theirs, (ours, _) in zip(shovel_runs, results, strict=True))
        cpu = "" if setup.latency else f"{cpu_s / setup.count * 1e6:.0f}"
        print(f"{label:<14}{seconds:>10.2f}{shovel_s:>11.2f}{shovel_s / seconds:>7.2f}{cpu:>17}  {ratios}", flush=True)


def _replay_in_child(broker: dict[str, Any], setup: dict[str, Any], folder: str, profile: bool) -> tuple[float, float]:
    set_up_django(Path(folder), "CRITICAL")
    call_command("migrate", verbosity=0)
    return _time_replay(TestBroker(**broker), Setup(**setup), profile=profile)


def _time_replay(broker: TestBroker, setup: Setup, *, profile: bool) -> tuple[float, float]:
    """Return a replay's duration and its CPU time, in seconds."""
    from brokers.jobs import worker
    from brokers.jobs.models import Job
    from brokers.messages.jobs.replay import run as _  # noqa: F401 - a worker has imported it before its second job
    from brokers.messages.ledger.replay_job import start_replay
    from brokers.messages.ledger.spec import parse_replay_spec

    row = _get_or_add_broker(broker)

    target = {"kind": "queue", "queue": "back", "keep_routing_key": setup.keep_routing_key}
    after_confirm_s = 0.0

    def start(vhost: str, **params: object) -> Job:
        # These are stored parameters, so that a baseline can ignore the names that it lacks.
        return start_replay(row, parse_replay_spec({"vhost": vhost, "queue": "dead", **params}), "")

    def run_replay(vhost: str) -> None:
        nonlocal after_confirm_s
        select = {"text": "chosen"} if setup.filtered else {}
        source = dict.fromkeys(("from_archive", "inbox"), setup.from_archive)
        job = start(
            vhost, kind="replay", target=target, first=setup.to_move, select=select, keeps_undo=setup.undo, **source
        )
        lease = worker._acquire_job_lease(job.pk)  # noqa: SLF001 - a worker of its own would be another process to measure
        assert lease is not None
        _run_profiled(lambda: worker.run_job(job.pk, lease, threading.Event()), on=profile)
        job.refresh_from_db()
        assert job.counts["sent"] == setup.to_move, vars(job)
        if job.params.get("keeps_undo"):
            from brokers.messages.store.undo_copies import summarize_undo_copies

            assert summarize_undo_copies(job.pk).count == setup.to_move
        after_confirm_s = time.time() - job.ledger.aggregate(last=Max("settled_ms"))["last"] / 1000

    def archive(vhost: str) -> None:
        worker.run_job_now(start(vhost, kind="archive", target={"kind": "inbox"}).pk)

    seconds, cpu_s = _time_on_filled_queue(broker, setup, run_replay, archive if setup.from_archive else None)
    return (seconds if setup.latency else seconds - after_confirm_s), cpu_s


def _time_scan(broker: TestBroker, setup: Setup) -> tuple[float, float]:
    from brokers.messages.reading.peek.filtering import PeekFilter, peek_and_group_messages

    def run_scan(vhost: str) -> None:
        found = peek_and_group_messages(
            _get_or_add_broker(broker), vhost, "dead", setup.count, which=PeekFilter(keep=100)
        )
        assert sum(group.count for group in found.groups) == setup.count, found.peek.fewer

    return _time_on_filled_queue(broker, setup, run_scan)


def _time_shovel(broker: TestBroker, setup: Setup) -> float:
    def run_shovel(vhost: str) -> None:
        address = f"{broker.amqp.rsplit('/', 1)[0]}/{quote(vhost, safe='')}"
        value = {
            "src-protocol": "amqp091", "src-uri": address, "src-queue": "dead", "src-prefetch-count": 1000,
            "src-delete-after": setup.to_move if setup.latency else "queue-length",
            "dest-protocol": "amqp091", "dest-uri": address, "dest-queue": "back",
            "ack-mode": "on-confirm",
        }  # fmt: skip
        broker.api("PUT", f"parameters/shovel/{quote(vhost, safe='')}/move", {"value": value})
        from benchmarks.messages.dead_letters import connect_with_retry

        with connect_with_retry(broker, vhost) as connection:
            channel = connection.channel()
            while channel.fetch_queue_counts(b"back")[0] < (setup.count if setup.filtered else setup.to_move):
                time.sleep(0.02)

    return _time_on_filled_queue(broker, setup, run_shovel)[0]


def _time_on_filled_queue(
    broker: TestBroker, setup: Setup, run: Callable[[str], None], prepare: Callable[[str], None] | None = None
) -> tuple[float, float]:
    """Fill a queue, call `run`, and return the seconds that it took and the CPU seconds of this process."""
    from benchmarks.messages import dead_letters as made
    from brokers.rabbitmq.amqp.fields import Field

    vhost = broker.make_vhost("pace")
    try:
        with made.connect_with_retry(broker, vhost) as connection:
            made.declare_queues(connection, setup.kind)
            arguments = [(b"x-queue-type", Field("S", setup.kind.encode()))]
            if setup.target_dead_letters:
                arguments.append((b"x-dead-letter-exchange", Field("S", b"amq.fanout")))
            connection.channel().declare_queue(b"back", tuple(arguments))
        bodies = made.generate_bodies(setup.count, _SIZE, copies=0)
        if setup.filtered:
            bodies[::2] = [b"chosen" + body for body in bodies[::2]]
        made.expire_into_dead_letter_queue(broker, vhost, bodies, has_ids=setup.filtered)
        if prepare:
            prepare(vhost)
        if setup.latency:
            return _time_first_message(broker, vhost, setup, run), 0.0
        time.sleep(setup.rest_s)
        began, cpu = time.perf_counter(), time.process_time()
        run(vhost)
        return time.perf_counter() - began, time.process_time() - cpu
    finally:
        broker.delete_vhost(vhost)


def _time_first_message(broker: TestBroker, vhost: str, setup: Setup, run: Callable[[str], None]) -> float:
    """Call `run` while the queue grows by about 50 messages a second, and return when the target got a message."""
    from benchmarks.messages import dead_letters as made

    def grow_until_first_message() -> float:
        end = time.perf_counter() + setup.rest_s + 60
        with made.connect_with_retry(broker, vhost) as connection:
            channel = connection.channel()
            while not channel.fetch_queue_counts(b"back")[0]:
                assert time.perf_counter() < end, "No message arrived."
                channel.publish(b"", made.DEAD, made.PERSISTENT, bytes(_SIZE))
                time.sleep(0.02)
            return time.perf_counter()

    with ThreadPoolExecutor(1) as pool:
        arrived = pool.submit(grow_until_first_message)
        time.sleep(setup.rest_s)
        began = time.perf_counter()
        run(vhost)
        return arrived.result() - began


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
