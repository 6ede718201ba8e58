"""What Warren costs with 30 queues: while nobody is watching, per poll, and per queue page.

CPU time and memory are those of Warren's processes, without a PostgreSQL server. A poll includes its share of all
background work. A page is the first response after a click on a queue, and each request opens a different queue.
"""

import argparse
import time
from collections.abc import Sequence
from contextlib import ExitStack
from urllib.parse import urlencode

import psutil

from benchmarks.support import cpu
from benchmarks.support.baseline import add_against_argument
from benchmarks.support.results import Result
from benchmarks.support.side_by_side import run_side_by_side
from tests.support.servers.postgres import make_cluster
from tests.support.warren.dashboard_server import DashboardServer, sign_in

_QUEUES = 30
_POLL_S = 5
_PAGE_PAUSE_S = 0.5

# Each server's value, by name and unit.
Values = dict[tuple[str, str], list[float]]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)
    parser.add_argument("--database", choices=("sqlite", "postgresql"), default="sqlite")
    parser.add_argument("--warm-up", type=float, default=5, help="minutes of polling before the measurement")
    parser.add_argument("--minutes", type=float, default=5, help="the length of the idle period")


def run(options: argparse.Namespace) -> list[Result]:
    with ExitStack() as stack:
        postgres = make_cluster(durable=True) if options.database == "postgresql" else None
        if postgres:
            stack.callback(postgres.remove)
        broker, servers = stack.enter_context(run_side_by_side(_QUEUES, options.against, postgres))
        time.sleep(options.warm_up * 60)
        values = _measure_idle(servers, options.minutes * 60)
        paths = [f"/brokers/1/queue?{urlencode(queue)}" for queue in broker.api("GET", "queues?columns=vhost,name")]
        values["CPU per queue page", "ms"] = _measure_pages(servers, paths)
    if not options.against:
        print(*(f"{name}: {own:.1f} {unit}" for (name, unit), [own] in values.items()), sep="\n")
    return [
        Result(name, own, unit, options.against, other)
        for (name, unit), (own, *others) in values.items()
        for other in others
    ]


def _measure_idle(servers: Sequence[DashboardServer], seconds: float) -> Values:
    processes = [server.child_pids() | {"supervisor": server.process.pid} for server in servers]

    def read_counters(pids: dict[str, int]) -> tuple[float, float, float]:
        cpu_ms = {name: cpu.read_cpu_seconds(pid) * 1000 for name, pid in pids.items()}
        written = sum(psutil.Process(pid).io_counters().write_bytes for pid in pids.values())
        return sum(cpu_ms.values()), (cpu_ms["worker"] + cpu_ms["jobs"]) * _POLL_S, written / 1000

    before = [read_counters(pids) for pids in processes]
    time.sleep(seconds)
    after = [read_counters(pids) for pids in processes]
    values = {
        key: [(new[index] - old[index]) / seconds for old, new in zip(before, after, strict=True)]
        for index, key in enumerate((("idle CPU", "ms/s"), ("CPU per poll", "ms"), ("disk writes", "kB/s")))
    }
    return values | {("memory", "MB PSS"): [sum(map(cpu.read_proportional_mb, pids.values())) for pids in processes]}


def _measure_pages(servers: Sequence[DashboardServer], paths: Sequence[str]) -> list[float]:
    """The versions take turns, so that both see the same polls and the same load."""
    sessions = [sign_in(server) for server in servers]
    spent_s = [0.0] * len(servers)
    for round_number in range(5):
        for path in paths:
            for index, (server, session) in enumerate(zip(servers, sessions, strict=True)):
                began_s = cpu.read_cpu_seconds(web := server.child_pids()["web"])
                session.get(server.url + path, timeout=60).raise_for_status()
                time.sleep(_PAGE_PAUSE_S / len(servers))
                # The first round loads code and templates.
                spent_s[index] += cpu.read_cpu_seconds(web) - began_s if round_number else 0
    return [1000 * seconds / (4 * len(paths)) for seconds in spent_s]
