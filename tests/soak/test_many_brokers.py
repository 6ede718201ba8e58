"""Polls many brokers with PostgreSQL and Redis, while both are restarted and each kind of process is killed.

Runs two web, two worker, one jobs and one beat process. The selected versions are real brokers, and the rest are
simulated. No stored poll may be lost or duplicated.
"""

import multiprocessing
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
from functools import partial
from itertools import pairwise
from pathlib import Path

import django
import pytest

from brokers.core.clock import now_ms
from tests.soak.size import IS_FULL, SOAK_MARKS, choose_size
from tests.support.installs.downloads import UNAVAILABLE
from tests.support.rabbitmq.brokers import get_test_broker, list_broker_versions
from tests.support.servers.postgres import make_cluster
from tests.support.servers.services import plain_redis
from tests.support.simulated.cluster import SimulatedCluster
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import free_port

pytestmark = [*SOAK_MARKS, pytest.mark.faults]

BROKERS, QUEUES = choose_size((4, 50), full=(20, 2_500))
# Polls of each broker: to detect its capabilities, without faults, and after each fault.
WARM_UP_POLLS, STEADY_POLLS, RECOVERY_POLLS = choose_size((1, 1, 2), full=(9, 120, 5))
ROOT = Path(__file__).resolve().parents[2]
CADENCE_S = choose_size(5, full=10)
PROCESSES = ("web", "web", "worker", "worker", "jobs", "beat")
# Time allowed for polling to recover after a fault.
RECOVERS_S = 180

# Unix milliseconds by broker ID.
PollTimes = dict[int, list[int]]


class Processes:
    """Runs Warren's processes and Redis, and restarts any that exit, like a service manager."""

    def __init__(self, folder: Path, environment: dict[str, str], redis_port: int) -> None:
        self._folder, self._environment, self._over = folder, environment, False
        redis = ["redis-server", "--port", str(redis_port), "--bind", "127.0.0.1", "--save", "", "--dir", str(folder)]
        self._commands = {"redis": redis}
        for number, name in enumerate(PROCESSES):
            self._commands[f"{name}-{number}"] = [sys.executable, str(ROOT / "manage.py"), "run", name]
        self.running: dict[str, subprocess.Popen[bytes]] = {}
        self._thread = threading.Thread(target=self._restart_exited, daemon=True)
        self._thread.start()

    def kill(self, name: str) -> None:
        """Kill the first process with this name. Redis gets SIGTERM, and the others SIGKILL."""
        found = next(one for key, one in self.running.items() if key.startswith(name))
        found.send_signal(signal.SIGTERM if name == "redis" else signal.SIGKILL)

    def end(self) -> None:
        """Stop all processes."""
        self._over = True
        self._thread.join()
        for one in self.running.values():
            one.terminate()
        for one in self.running.values():
            try:
                one.wait(scale_timeout(10))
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


@pytest.mark.skipif(shutil.which("redis-server") is None, reason=f"{UNAVAILABLE}redis-server is not installed.")
def test_stored_polls_survive_restarts_and_kills(tmp_path: Path) -> None:
    with ExitStack() as stack:
        postgres = make_cluster(durable=True)
        stack.callback(postgres.remove)
        redis_port = free_port()
        environment = os.environ | {
            "DJANGO_SETTINGS_MODULE": "dashboard.settings",
            "WARREN_DATA_DIR": str(tmp_path),
            "WARREN_DATABASE_URL": postgres.create_database(),
            "WARREN_REDIS_URL": f"redis://127.0.0.1:{redis_port}/0",
            "WARREN_HOST": "127.0.0.1",
            "WARREN_ADMIN_PASSWORD": secrets.token_hex(12),
            "WARREN_LOG_LEVEL": "ERROR",
        }
        with plain_redis(redis_port):
            subprocess.run([sys.executable, "manage.py", "prepare"], cwd=ROOT, env=environment, check=True)
        # Django in this process is bound to the test database, so a child queries the installation's.
        child = stack.enter_context(multiprocessing.get_context("spawn").Pool(1))
        child.apply(_set_up_django, (environment,))
        ids = child.apply(_register_brokers, (_prepare_brokers(stack, BROKERS, QUEUES),))
        processes = Processes(tmp_path, environment, redis_port)
        stack.callback(processes.end)

        def read_polls() -> PollTimes:
            return child.apply(_read_stored_polls, (ids,))

        _wait_for_polls(read_polls, WARM_UP_POLLS, "Startup")
        missed = _wait_for_polls(read_polls, STEADY_POLLS, "Without faults")
        faults: dict[str, Callable[[], object]] = {
            "Redis restarted": lambda: processes.kill("redis"),
            "PostgreSQL restarted": lambda: (postgres.stop(), postgres.start()),
            **{f"{name} killed": partial(processes.kill, name) for name in ("worker", "beat", "jobs", "web")},
        }
        for name, trigger in faults.items():
            before = read_polls()
            trigger()
            _wait_for_polls(read_polls, RECOVERY_POLLS, name)
            for broker_id, times in read_polls().items():
                assert set(before[broker_id]) <= set(times), f"{name}: polls were lost."
                assert len(times) == len(set(times)), f"{name}: polls were stored twice."
        if IS_FULL:
            assert not missed


def _prepare_brokers(stack: ExitStack, count: int, queues: int) -> list[tuple[str, str, str]]:
    """Return the URL, username and password of each broker."""
    found, stopped = [], threading.Event()
    stack.callback(stopped.set)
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
        threading.Thread(target=_simulate_traffic, args=(cluster, stopped), daemon=True).start()
        found.append((cluster.url(), "warren", "secret"))
    return found


def _simulate_traffic(cluster: SimulatedCluster, stopped: threading.Event) -> None:
    """Update the metrics of a tenth of the queues every second."""
    queues, node = list(cluster.queues.values()), next(iter(cluster.nodes))
    while not stopped.wait(1):
        for queue in random.sample(queues, len(queues) // 10):
            number = random.randrange(50)
            queue.published[node] += number
            queue.acked[node] += number
            queue.ready = max(0, queue.ready + random.randrange(-5, 6))


def _register_brokers(found: list[tuple[str, str, str]]) -> list[int]:
    from brokers.registry import services
    from brokers.registry.models import Broker
    from brokers.registry.settings import BrokerInput

    made = []
    for number, (url, user, password) in enumerate(found):
        given = BrokerInput(name=f"broker-{number}", management_url=url, username=user, password=password)
        made.append(services.add_broker(given))
    # Raise the budget to keep the requested interval, because simulated brokers respond more slowly than RabbitMQ.
    Broker.objects.update(cadence_s=CADENCE_S, budget_percent=10)
    return [one.pk for one in made]


def _set_up_django(environment: dict[str, str]) -> None:
    os.environ |= environment
    django.setup()


def _read_stored_polls(ids: list[int]) -> PollTimes:
    from django.db import connection, transaction

    from tests.brokers.metrics.series.histories import samples_stored

    connection.close()  # PostgreSQL may have restarted.
    # Compaction moves polls between tables during the read.
    with transaction.atomic():
        with connection.cursor() as cursor:
            cursor.execute("SET TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        return {one: samples_stored(one) for one in ids}


def _wait_for_polls(read_polls: Callable[[], PollTimes], count: int, title: str) -> int:
    """Wait for `count` more polls of every broker, and return the number of polls that were missed meanwhile."""
    since_ms, deadline = now_ms(), time.monotonic() + count * CADENCE_S + RECOVERS_S
    while True:
        polls = [sorted(at for at in times if at > since_ms) for times in read_polls().values()]
        remaining = count - min(map(len, polls))
        if remaining <= 0:
            break
        assert time.monotonic() < deadline, f"{title}: polling stopped."
        time.sleep(1 + (remaining - 1) * CADENCE_S)
    gaps_s = [(later - earlier) / 1000 for times in polls for earlier, later in pairwise([since_ms, *times])]
    # Each poll starts slightly late and the delays add up, so count missed polls per gap.
    missed = sum(max(0, round(gap / CADENCE_S) - 1) for gap in gaps_s)
    print(f"{title}: {len(gaps_s):,} polls, {missed} missed, longest gap {max(gaps_s):.1f} s", flush=True)
    return missed
