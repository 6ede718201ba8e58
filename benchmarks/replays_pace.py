"""Compares replay speed with RabbitMQ's shovel, at this commit and another.

    WARREN_TEST_BROKERS=… python -m benchmarks.replays_pace --kind classic

Messages are persistent, 512 bytes long, and carry the headers of the queue that they expired in. The ledger is enabled,
and SQLite syncs each commit. Brokers need the rabbitmq_shovel plugin. Both the replay and the shovel are timed from
start to finish, `--rest` seconds after the last message was dead-lettered.

A replay includes two deliberate waits, which are printed separately. It waits until a classic queue reports that it is
idle and has written its messages, and it waits for messages that fail again (only if the target has consumers or a
dead-letter exchange). With `--scan`, the benchmark measures how long grouping the messages takes instead.
"""

from __future__ import annotations

import argparse
import json
import os
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path
from typing import Any
from urllib.parse import quote

import django
from django.core.management import call_command

from benchmarks.baseline import BEFORE, ROOT, check_out, run_module
from tests.support.brokers import TestBroker, choose_source, get_test_broker, list_broker_versions

_SIZE = 512


@dataclass(frozen=True)
class Setup:
    """The queue to replay. `rest_s` is the delay between filling the queue and starting the clock."""

    kind: str
    count: int
    rest_s: float
    target_dead_letters: bool


def main() -> int:
    """Measure each available RabbitMQ version."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--messages", "--letters", type=int, default=60_000)
    parser.add_argument("--kind", choices=["classic", "quorum"], default="classic")
    parser.add_argument("--rest", type=float, default=1.0, help="use 8 for a queue that is already idle")
    parser.add_argument("--target-dead-letters", action="store_true", help="give the target a dead-letter exchange")
    parser.add_argument("--against", default=BEFORE, metavar="COMMIT")
    parser.add_argument("--scan", action="store_true", help="peek at the messages and group them")
    parser.add_argument("--profile", action="store_true", help="print the functions that take most of the time")
    parser.add_argument("--child", help=argparse.SUPPRESS)
    options = parser.parse_args()
    setup = Setup(options.kind, options.messages, options.rest, options.target_dead_letters)
    choose_source()
    with tempfile.TemporaryDirectory(prefix="warren-pace-") as name:
        _set_up_django(Path(name), migrate=bool(options.child or options.scan))
        if options.child:
            print(json.dumps(_time_replay(get_test_broker(options.child), setup, profile=options.profile)))
        elif options.scan:
            for version in list_broker_versions():
                seconds, _ = _time_scan(get_test_broker(version), setup)
                print(f"{version:<9}{setup.count:,} messages grouped in {seconds:.1f} s", flush=True)
        else:
            _compare_with_shovel(
                setup, {options.against: check_out(options.against, Path(name) / "code"), "this commit": ROOT}
            )
    return 0


def _compare_with_shovel(setup: Setup, checkouts: dict[str, Path]) -> None:
    print("version  commit       replay /s  shovel /s  ratio  waits, s  ratio without waits  CPU, us/message")
    for version in list_broker_versions():
        shovel_s = _time_shovel(get_test_broker(version), setup)
        for label, root in checkouts.items():
            seconds, waits_s, cpu_s = run_module(root, "benchmarks.replays_pace", *sys.argv[1:], "--child", version)
            print(
                f"{version:<9}{label:<12}{setup.count / seconds:>10,.0f}{setup.count / shovel_s:>11,.0f}"
                f"{shovel_s / seconds:>7.2f}{waits_s:>10.1f}{shovel_s / (seconds - waits_s):>21.2f}"
                f"{cpu_s / setup.count * 1e6:>17.0f}",
                flush=True,
            )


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


def _set_up_django(folder: Path, *, migrate: bool) -> None:
    for name in [name for name in os.environ if name.startswith("WARREN_") and not name.startswith("WARREN_TEST_")]:
        del os.environ[name]
    os.environ |= {
        "DJANGO_SETTINGS_MODULE": "dashboard.settings",
        "WARREN_DATA_DIR": str(folder),
        "WARREN_LOG_LEVEL": "CRITICAL",
    }
    django.setup()
    if migrate:
        call_command("migrate", verbosity=0, interactive=False)


def _run_profiled(run: Callable[[], Any], *, on: bool) -> None:
    if not on:
        run()
        return
    import cProfile
    import pstats

    profile = cProfile.Profile()
    profile.runcall(run)
    pstats.Stats(profile, stream=sys.stderr).sort_stats("tottime").print_stats(25)


if __name__ == "__main__":
    sys.exit(main())
