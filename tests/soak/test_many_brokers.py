"""Polls 20 brokers of 2,500 queues each with PostgreSQL and Redis, while processes are killed.

`python -m benchmarks.many_brokers [--minutes 20 --brokers 20 --queues 2500]` runs two web, two worker, one jobs and one
beat process. The brokers in WARREN_TEST_BROKERS are real, and the rest are simulated. It first counts missed polls,
then restarts Redis and PostgreSQL and kills each kind of process. It prints the longest polling gap after each fault,
and whether any stored poll was lost or duplicated.
"""

from __future__ import annotations

import argparse
import os
import random
import secrets
import shutil
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import django

from benchmarks.apart import working_folder
from tests.support.brokers import get_test_broker, list_broker_versions
from tests.support.dashboard_server import free_port
from tests.support.played_cluster import SimulatedCluster
from tests.support.postgres import Postgres, make_cluster

ROOT = Path(__file__).resolve().parents[2]
CADENCE_S = 10
PROCESSES = ("web", "web", "worker", "worker", "jobs", "beat")
# Time allowed for polling to recover after a fault.
RECOVERS_S = 60


class Processes:
    """Runs Warren's processes and Redis, and restarts any that exit, like a service manager."""

    def __init__(self, folder: Path, environment: dict[str, str], redis_port: int) -> None:
        self._folder, self._environment, self._over = folder, environment, False
        redis = ["redis-server", "--port", str(redis_port), "--bind", "127.0.0.1", "--save", "", "--dir", str(folder)]
        self._commands = {"redis": redis}
        for number, name in enumerate(PROCESSES):
            self._commands[f"{name}-{number}"] = [sys.executable, str(ROOT / "manage.py"), "run", name]
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        threading.Thread(target=self._restart_exited, daemon=True).start()

    def kill(self, name: str) -> None:
        """Kill the first process with this name. Redis gets SIGTERM, and the others SIGKILL."""
        found = next(one for key, one in self.running.items() if key.startswith(name))
        found.send_signal(signal.SIGTERM if name == "redis" else signal.SIGKILL)

    def end(self) -> None:
        """Stop all processes."""
        self._over = True
        for one in self.running.values():
            one.terminate()
        for one in self.running.values():
            try:
                one.wait(10)
            except subprocess.TimeoutExpired:
                one.kill()

    def _restart_exited(self) -> None:
        while not self._over:
            for name, command in self._commands.items():
                held = self.running.get(name)
                if held is None or held.poll() is not None:
                    with (self._folder / f"{name}.log").open("ab") as log:
                        environment = self._environment | {"WARREN_PORT": str(free_port())}
                        self.running[name] = subprocess.Popen(
                            command, cwd=ROOT, env=environment, stdin=subprocess.DEVNULL, stdout=log, stderr=log
                        )
            time.sleep(1)


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    for name, usual in (("minutes", 20), ("brokers", 20), ("queues", 2_500)):
        parser.add_argument(f"--{name}", type=int, default=usual)
    asked = parser.parse_args()
    if shutil.which("redis-server") is None:
        sys.exit("Install Debian's redis-server.")
    with working_folder("warren-many-") as folder, ExitStack() as stack:
        postgres = make_cluster(durable=True)
        stack.callback(postgres.remove)
        redis_port = free_port()
        for name in [name for name in os.environ if name.startswith("WARREN_") and not name.startswith("WARREN_TEST_")]:
            del os.environ[name]
        os.environ |= {
            "DJANGO_SETTINGS_MODULE": "dashboard.settings",
            "WARREN_DATA_DIR": str(folder),
            "WARREN_DATABASE_URL": postgres.create_database(),
            "WARREN_REDIS_URL": f"redis://127.0.0.1:{redis_port}/0",
            "WARREN_ADMIN_PASSWORD": secrets.token_hex(12),
            "WARREN_LOG_LEVEL": "ERROR",
        }
        subprocess.run([sys.executable, str(ROOT / "manage.py"), "prepare"], cwd=ROOT, check=True, capture_output=True)
        django.setup()
        ids = _register_brokers(_prepare_brokers(stack, asked.brokers, asked.queues))
        processes = Processes(folder, dict(os.environ), redis_port)
        stack.callback(processes.end)
        return _monitor_with_faults(ids, asked.minutes, postgres, processes)


def _prepare_brokers(stack: ExitStack, count: int, queues: int) -> list[tuple[str, str, str]]:
    """Return the URL, username and password of each broker."""
    found = []
    for one in map(get_test_broker, list_broker_versions()):
        vhost = one.make_vhost("many")
        stack.callback(one.delete_vhost, vhost)
        declared = [{"name": f"queue-{queue}", "durable": True, "auto_delete": False} for queue in range(queues)]
        one.api("POST", f"definitions/{vhost}", {"queues": declared})
        found.append((one.management, one.username, one.password))
    for number in range(count - len(found)):
        cluster = stack.enter_context(SimulatedCluster(f"rabbit@played-{number}", name=f"played-{number}"))
        for queue in range(queues):
            cluster.declare(f"queue-{queue}", vhost=f"tenant-{queue % 10}", ready=random.randrange(500), consumers=1)
        threading.Thread(target=_simulate_traffic, args=(cluster,), daemon=True).start()
        found.append((cluster.url(), "warren", "secret"))
    return found


def _simulate_traffic(cluster: SimulatedCluster) -> None:
    """Update the metrics of a tenth of the queues every second."""
    queues, node = list(cluster.queues.values()), next(iter(cluster.nodes))
    while True:
        for queue in random.sample(queues, len(queues) // 10):
            number = random.randrange(50)
            queue.published[node] += number
            queue.acked[node] += number
            queue.ready = max(0, queue.ready + random.randrange(-5, 6))
        time.sleep(1)


def _register_brokers(found: list[tuple[str, str, str]]) -> list[int]:
    from brokers.registry import services
    from brokers.registry.models import Broker

    made = []
    for number, (url, user, password) in enumerate(found):
        given = services.BrokerInput(name=f"broker-{number}", management_url=url, username=user, password=password)
        made.append(services.add_broker(given))
    # Raise the budget to keep the requested interval, because simulated brokers respond more slowly than RabbitMQ.
    Broker.objects.update(cadence_s=CADENCE_S, budget_percent=10)
    return [one.pk for one in made]


def _monitor_with_faults(ids: list[int], minutes: int, postgres: Postgres, processes: Processes) -> int:
    from django.db import connection, transaction

    from tests.series.histories import samples_stored

    def read_stored_polls() -> dict[int, list[int]]:
        # Compaction moves polls between tables during the read.
        with transaction.atomic():
            with connection.cursor() as cursor:
                cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
            return {one: samples_stored(one) for one in ids}

    def find_longest_gap(since_ms: int) -> float:
        """Return the longest polling gap of any broker since `since_ms`, in seconds."""
        now = time.time_ns() // 1_000_000
        worst = 0
        for times in read_stored_polls().values():
            inside = [since_ms, *(at for at in times if at > since_ms), now]
            worst = max(worst, *(later - sooner for sooner, later in pairwise(inside)))
        return worst / 1000

    time.sleep(90)  # the first polls detect each broker's capabilities
    since_ms = time.time_ns() // 1_000_000
    time.sleep(minutes * 60)
    until_ms = time.time_ns() // 1_000_000
    polls = [[at for at in times if since_ms < at <= until_ms] for times in read_stored_polls().values()]
    # Each poll starts slightly late and the delays add up, so count missed polls per gap.
    pauses = [later - sooner for times in polls for sooner, later in pairwise([since_ms, *times, until_ms])]
    missed = sum(max(0, round(pause / (CADENCE_S * 1000)) - 1) for pause in pauses)
    print(f"{len(ids)} brokers, {minutes} min: {sum(map(len, polls)):,} polls, {missed} missed")
    print(f"  longest pause {find_longest_gap(since_ms):.1f} s", flush=True)
    faults: list[tuple[str, Callable[[], None]]] = [
        ("Redis restarted", lambda: processes.kill("redis")),
        ("PostgreSQL restarted", lambda: (postgres.stop(), postgres.start())[0]),
        *((f"{name} killed", lambda name=name: processes.kill(name)) for name in ("worker", "beat", "jobs", "web")),
    ]
    wrong = 0
    for name, happen in faults:
        before, began_ms = read_stored_polls(), time.time_ns() // 1_000_000
        happen()
        time.sleep(RECOVERS_S)
        _reconnect()
        after = read_stored_polls()
        lost = sum(len(set(times) - set(after[one])) for one, times in before.items())
        doubled = sum(len(times) - len(set(times)) for times in after.values())
        wrong += lost + doubled
        print(
            f"  {name:<22} longest pause {find_longest_gap(began_ms):>5.1f} s   lost {lost}   twice {doubled}",
            flush=True,
        )
    return 1 if missed or wrong else 0


def _reconnect() -> None:
    from django.db import connections

    connections.close_all()


if __name__ == "__main__":
    sys.exit(main())
