"""Memory of all processes (PSS) with 10,000 queues on a real broker.

Measures while Warren only polls, and then while a user opens the main pages. Each value is the median of one minute.
"""

import argparse
import statistics
import time
from collections import defaultdict
from collections.abc import Sequence
from urllib.parse import urlencode

from benchmarks.support import cpu
from benchmarks.support.baseline import add_against_argument
from benchmarks.support.results import Result
from benchmarks.support.side_by_side import run_side_by_side
from tests.support.warren.dashboard_server import DashboardServer, sign_in

_SAMPLES, _PAUSE_S = 15, 4


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=10_000)
    parser.add_argument("--minutes", type=float, default=12, help="warm-up; most caches are full after 10 minutes")
    add_against_argument(parser)


def run(options: argparse.Namespace) -> list[Result]:
    results = []
    with run_side_by_side(options.queues, options.against) as (broker, servers):
        (queue,) = broker.api("GET", "queues?page=1&page_size=1&columns=vhost,name")["items"]
        pages = ("/", "/brokers/1/queues", f"/brokers/1/queue?{urlencode(queue)}", "/charts?broker=1")
        time.sleep(options.minutes * 60)
        for name, paths in (("memory while polling", ()), ("memory with a user", pages)):
            ours, *others = _measure_memory(servers, paths)
            for label, memory in zip(("this version", options.against), (ours, *others), strict=False):
                print(f"{name}, {label}:", ", ".join(f"{part} {mb:.0f}" for part, mb in memory.items()), flush=True)
            results += [Result(name, ours["total"], "MB PSS", options.against, other["total"]) for other in others]
    return results


def _measure_memory(servers: Sequence[DashboardServer], paths: Sequence[str]) -> list[dict[str, float]]:
    """Return each server's megabytes by process, while requesting the paths repeatedly."""
    sessions = [sign_in(server) for server in servers]
    samples: list[dict[str, list[float]]] = [defaultdict(list) for _ in servers]
    for _ in range(_SAMPLES):
        for server, session, own in zip(servers, sessions, samples, strict=True):
            for path in paths:
                session.get(server.url + path, timeout=60).raise_for_status()
            pids = server.child_pids() | {"supervisor": server.process.pid}
            memory = {name: cpu.read_proportional_mb(pid) for name, pid in pids.items()}
            for name, mb in (memory | {"total": sum(memory.values())}).items():
                own[name].append(mb)
        time.sleep(_PAUSE_S)
    return [{name: statistics.median(values) for name, values in own.items()} for own in samples]
