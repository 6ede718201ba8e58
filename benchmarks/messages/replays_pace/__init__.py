"""Compares a replay with its default settings to both of RabbitMQ's shovels.

Persistent messages of 1 kB go from a dead-letter queue to a consumer with a prefetch of 100. Warren runs as `up` does,
with undo, protection and masking rules. The clock starts with the request, and stops when the consumer has every
message. Runs alternate, and the median of each is reported. Warren's CPU time includes all of its processes,
but not the later indexing of the undo copies.

With `--fail-after`, the consumer rejects every later message, and the benchmark counts those instead.
"""

import argparse
import math
import time
from contextlib import ExitStack
from pathlib import Path
from statistics import median
from typing import NamedTuple
from urllib.parse import urlsplit

from benchmarks.messages.replays_pace.movers import Shovel, Warren
from benchmarks.messages.replays_pace.scene import set_scene
from benchmarks.support import cpu
from benchmarks.support.baseline import add_against_argument, list_checkouts
from benchmarks.support.isolation import set_up_django, working_folder
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.servers.postgres import make_cluster
from tests.support.warren.dashboard_server import start_dashboard


class Run(NamedTuple):
    seconds: float
    first_s: float
    warren_cpu_s: float
    broker_cpu_s: float
    deliveries: int


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--messages", type=int, default=30_000)
    parser.add_argument("--source", nargs="+", choices=["classic", "quorum", "archive"], default=["classic"])
    parser.add_argument("--protocol", choices=["0-9-1", "1.0"], default="0-9-1", help="how the messages are published")
    parser.add_argument("--postgresql", action="store_true", help="use PostgreSQL instead of SQLite")
    parser.add_argument("--rest", type=float, default=8, help="seconds between filling the queue and the request")
    parser.add_argument("--fail-after", type=int, default=math.inf, metavar="N")
    parser.add_argument("--drop-rejections", action="store_true", help="remove the consumer's dead-letter route")
    parser.add_argument("--runs", type=int, default=3)
    add_against_argument(parser)


def run(options: argparse.Namespace) -> None:
    with working_folder("warren-pace-") as folder, ExitStack() as stack:
        # The AMQP 1.0 test client imports models.
        set_up_django(folder, "CRITICAL")
        broker = stack.enter_context(run_own_broker(VERSIONS[-1], folder / "rabbitmq", plugins=["rabbitmq_shovel"]))
        warrens = _start_warrens(stack, broker, folder, options)
        shovels = {f"{protocol} shovel": Shovel(broker, protocol) for protocol in ("local", "amqp091")}
        movers = warrens if options.fail_after < math.inf else shovels | warrens
        for source in options.source:
            print(f"\nRabbitMQ {broker.version}, {options.messages:,} messages, {source}, AMQP {options.protocol}")
            runs: dict[str, list[Run]] = {label: [] for label in movers}
            for _ in range(options.runs):
                for label, mover in movers.items():
                    runs[label].append(_time_move(broker, mover, source, options))
            if options.fail_after < math.inf:
                _print_rejections(runs, options.fail_after)
            else:
                _print_rates(runs, options.messages, min(median(one.seconds for one in runs[name]) for name in shovels))


def _start_warrens(
    stack: ExitStack, broker: TestBroker, folder: Path, options: argparse.Namespace
) -> dict[str, Warren]:
    postgres = make_cluster(durable=True) if options.postgresql else None
    if postgres:
        stack.callback(postgres.remove)
    warrens = {}
    for number, (label, root) in enumerate(list_checkouts(options.against, folder).items()):
        settings = {"WARREN_DATABASE_URL": postgres.create_database()} if postgres else {}
        urls = (f"{broker.management_url}#pace",)
        server = start_dashboard(folder / f"data-{number}", brokers=urls, environment=settings, root=root)
        stack.callback(server.stop)
        warrens[label] = Warren(server, postgres.postmaster if postgres else None)
    return warrens


def _time_move(broker: TestBroker, mover: Shovel | Warren, source: str, options: argparse.Namespace) -> Run:
    kind = "classic" if source == "archive" else source
    count = options.messages
    pid = cpu.find_listening_pid(urlsplit(broker.management).port or 0)
    with set_scene(
        broker, kind, options.protocol, count, options.fail_after, drops_rejections=options.drop_rejections
    ) as consumer:
        mover.prepare(count if source == "archive" else 0)
        consumer.rest(options.rest)
        warren_before, broker_before = mover.read_cpu_s(), cpu.read_cpu_seconds(pid)
        began = time.monotonic()
        mover.start()
        consumer.consume_until(lambda: len(consumer.seen) == count or mover.has_stopped())
        seconds = time.monotonic() - began
        used = mover.read_cpu_s() - warren_before, cpu.read_cpu_seconds(pid) - broker_before
        consumer.rest(1)
        mover.finish()
    assert options.fail_after < math.inf or consumer.deliveries == len(consumer.seen) == count
    return Run(seconds, (consumer.first_at or math.inf) - began, *used, consumer.deliveries)


def _print_rates(runs: dict[str, list[Run]], count: int, shovel_s: float) -> None:
    print(f"{'':16}messages/s  ratio  first, s  Warren, us  broker, us  seconds of each run")
    for label, own in runs.items():
        seconds, first_s, warren_s, broker_s, _ = map(median, zip(*own, strict=True))
        each = " ".join(f"{one.seconds:.2f}" for one in own)
        used = f"{warren_s / count * 1e6:>12.0f}{broker_s / count * 1e6:>12.0f}"
        print(
            f"{label:<16}{count / seconds:>10,.0f}{shovel_s / seconds:>7.2f}{first_s:>10.2f}{used}  {each}", flush=True
        )


def _print_rejections(runs: dict[str, list[Run]], fail_after: int) -> None:
    print(f"{'':16}rejected before the pause, in each run")
    for label, own in runs.items():
        print(f"{label:<16}{' '.join(str(one.deliveries - fail_after) for one in own)}", flush=True)
