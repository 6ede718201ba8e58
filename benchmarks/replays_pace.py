"""A replay beside the broker's own shovel, on the same queues, one after the other.

    WARREN_TEST_BROKERS=… python -m benchmarks.replays_pace --letters 100000

Letters of 512 bytes, persistent, with the death headers of the queue that they expired in; the ledger is on, and SQLite
waits for the disk at each commit. Brokers need the plugin rabbitmq_shovel. Prints letters a second, their ratio, and
where the replay spent its time. With `--scan` it measures how long grouping them takes instead.
"""

from __future__ import annotations

import argparse
import os
import resource
import sys
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any
from urllib.parse import quote

import django

from tests.support.brokers import TestBroker, broker_of, choose_source, versions

_SIZE = 512


def main() -> int:
    """Measure each version there is."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--letters", type=int, default=100_000)
    parser.add_argument("--kind", choices=["classic", "quorum"], default="classic")
    parser.add_argument("--scan", action="store_true", help="look at the letters and group them")
    parser.add_argument("--profile", action="store_true", help="print the functions that take most of the time")
    asked = parser.parse_args()
    choose_source()
    _set_up(Path(tempfile.mkdtemp(prefix="warren-pace-")))
    from django.core.management import call_command

    call_command("migrate", verbosity=0, interactive=False)
    if asked.scan:
        for version in versions():
            a_second, _ = _scan(broker_of(version), asked.kind, asked.letters)
            print(f"{version:<9}{asked.letters:,} letters grouped in {asked.letters / a_second:.1f} s", flush=True)
        return 0
    print(f"{'version':<9}{'replay /s':>10}{'shovel /s':>10}{'ratio':>7}{'CPU, us a letter':>18}{'memory, MB':>12}")
    for version in versions():
        broker = broker_of(version)
        ours, cpu = _replay(broker, asked.kind, asked.letters, profile=asked.profile)
        theirs = _shovel(broker, asked.kind, asked.letters)
        memory = resource.getrusage(resource.RUSAGE_SELF).ru_maxrss / 1024
        print(f"{version:<9}{ours:>10,.0f}{theirs:>10,.0f}{ours / theirs:>7.2f}{cpu:>18.0f}{memory:>12.0f}", flush=True)
    return 0


def _replay(broker: TestBroker, kind: str, letters: int, *, profile: bool) -> tuple[float, float]:
    from brokers.jobs import worker
    from brokers.messages.replay.replay_job import start
    from brokers.messages.replay.spec import Spec, Target

    def run(vhost: str) -> None:
        job = start(_row(broker), Spec(vhost=vhost, queue="dead", target=Target("queue", queue="back")), "")
        lease = worker._take(job.pk)  # noqa: SLF001 - a worker of its own would be another process to measure
        assert lease is not None
        _profiled(lambda: worker.run(job.pk, lease, threading.Event()), on=profile)
        job.refresh_from_db()
        assert job.counts["sent"] == letters, (job.counts, job.sentence)

    return _timed(broker, kind, letters, run)


def _scan(broker: TestBroker, kind: str, letters: int) -> tuple[float, float]:
    from brokers.messages.scan import WantedLetters, scan

    def run(vhost: str) -> None:
        found = scan(_row(broker), vhost, "dead", letters, which=WantedLetters(keep=100), raise_limit=True)
        assert sum(group.count for group in found.groups) == letters, found.looked.fewer

    return _timed(broker, kind, letters, run)


def _shovel(broker: TestBroker, kind: str, letters: int) -> float:
    def run(vhost: str) -> None:
        address = f"{broker.amqp.rsplit('/', 1)[0]}/{quote(vhost, safe='')}"
        value = {
            "src-protocol": "amqp091", "src-uri": address, "src-queue": "dead", "src-prefetch-count": 1000,
            "src-delete-after": "queue-length", "dest-protocol": "amqp091", "dest-uri": address, "dest-queue": "back",
            "ack-mode": "on-confirm",
        }  # fmt: skip
        broker.api("PUT", f"parameters/shovel/{quote(vhost, safe='')}/move", {"value": value})
        from benchmarks.replays.letters import patient

        with patient(broker, vhost) as connection:
            channel = connection.channel()
            while channel.count(b"back")[0] < letters:
                time.sleep(0.02)

    return _timed(broker, kind, letters, run)[0]


def _timed(broker: TestBroker, kind: str, letters: int, run: Callable[[str], None]) -> tuple[float, float]:
    """Fill a queue, run, and return letters a second and CPU of this process in microseconds a letter."""
    from benchmarks.replays import letters as made
    from brokers.rabbitmq.amqp.fields import Field

    vhost = broker.make_vhost("pace")
    try:
        with made.patient(broker, vhost) as connection:
            made.declare(connection, kind)
            connection.channel().declare(b"back", ((b"x-queue-type", Field("S", kind.encode())),))
        made.die(broker, vhost, made.made(letters, _SIZE, copies=0))
        time.sleep(1)
        began, cpu = time.perf_counter(), time.process_time()
        run(vhost)
        seconds = time.perf_counter() - began
        return letters / seconds, (time.process_time() - cpu) / letters * 1e6
    finally:
        broker.delete_vhost(vhost)


def _row(broker: TestBroker) -> Any:
    from brokers.registry import services
    from brokers.registry.models import Broker
    from brokers.registry.services import BrokerInput

    found = Broker.objects.filter(management_url=broker.management).first()
    return found or services.add(
        BrokerInput(
            name=broker.management,
            management_url=broker.management,
            username=broker.username,
            password=broker.password,
        )
    )


def _set_up(folder: Path) -> None:
    for name in [name for name in os.environ if name.startswith("WARREN_") and not name.startswith("WARREN_TEST_")]:
        del os.environ[name]
    os.environ |= {
        "DJANGO_SETTINGS_MODULE": "dashboard.settings",
        "WARREN_DATA_DIR": str(folder),
        "WARREN_LOG_LEVEL": "CRITICAL",
    }
    django.setup()


def _profiled(run: Callable[[], Any], *, on: bool) -> None:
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
