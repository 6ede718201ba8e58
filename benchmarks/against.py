"""Compares this version of Warren with another commit: `python -m benchmarks.against COMMIT`.

Both monitor the same broker with 10,000 queues, with a budget that allows a poll every 5 s. Their pages are requested
alternately. Prints a table of CPU time per poll, memory and page load times.
"""

from __future__ import annotations

import argparse
import statistics
import subprocess
import tempfile
import time
from itertools import islice
from pathlib import Path

import requests

from benchmarks import cpu
from benchmarks.load import Traffic, fetch_queue_names, many_queues
from benchmarks.pages import iter_queue_list_urls, time_page_ms, wait_for_queues
from benchmarks.polling_calls import read_poll_stats
from benchmarks.results import Result, format_results
from tests.support.dashboard_server import DashboardServer, sign_in, start_dashboard
from tests.support.own_broker import OwnBroker

QUEUES = 10_000
# Request every nth queue list URL, which covers each sort, and each filter with some of the sorts.
_EVERY = 3
_ROUNDS = 3


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("commit", help="what to compare with: anything that git names")
    parser.add_argument("--seconds", type=int, default=300, help="how long polls are watched")
    asked = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="warren-against-") as name:
        folder = Path(name)
        other = folder / "other"
        subprocess.run(["git", "worktree", "add", "--detach", str(other), asked.commit], check=True)
        node = OwnBroker(folder / "rabbitmq")
        try:
            print(format_results(_compare_versions(node, folder, other, asked.seconds)))
        finally:
            node.stop()
            subprocess.run(["git", "worktree", "remove", "--force", str(other)], check=True)


def _compare_versions(node: OwnBroker, folder: Path, other: Path, seconds: int) -> list[Result]:
    broker = node.start()
    with many_queues(broker, QUEUES) as vhosts, Traffic(broker, vhosts[0], fetch_queue_names(broker, vhosts[0], 40)):
        watched = (f"{broker.management_url}#bench",)
        servers = []
        try:
            for name, root in (("this", None), ("that", other)):
                servers.append(start_dashboard(folder / name, brokers=watched, root=root))
            sessions = [_prepare_server(server) for server in servers]
            polls = _measure_polling(servers, seconds)
            return [*polls, *_measure_pages(servers, sessions)]
        finally:
            for server in servers:
                server.stop()


def _prepare_server(server: DashboardServer) -> tuple[requests.Session, int]:
    """Wait for all queues, lift the polling budget, and return a user session and the broker ID."""
    broker_id = wait_for_queues(server)
    answer = server.api(server.token()).patch(
        f"{server.url}/api/v1/brokers/{broker_id}", json={"budget_percent": 50, "budget_kb_s": 100_000}, timeout=60
    )
    assert answer.ok, answer.text
    return sign_in(server), broker_id


def _measure_polling(servers: list[DashboardServer], seconds: int) -> list[Result]:
    """Return the polling cost of both servers, side by side."""
    time.sleep(60)  # until they poll as often as the new budget allows
    workers = [server.child_pids()["worker"] for server in servers]
    before = [cpu.read_cpu_seconds(pid) for pid in workers]
    seen: list[dict[int, tuple[float, int]]] = [{}, {}]
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for polls, server in zip(seen, servers, strict=True):
            told, _ = read_poll_stats(server.data_dir / "warren.sqlite3")
            polls[told["began_ms"]] = told["cpu_s"], len(told["calls"])
        time.sleep(1)
    spent = [(cpu.read_cpu_seconds(pid) - start) * 1000 for pid, start in zip(workers, before, strict=True)]
    of_poll = [statistics.median(cost for cost, _ in polls.values()) * 1000 for polls in seen]
    return [
        _build_result("polls", *(len(polls) for polls in seen), unit=f"in {seconds} s"),
        _build_result("calls", *(sum(calls for _, calls in polls.values()) for polls in seen), unit=f"in {seconds} s"),
        _build_result("CPU of a poll, from request to stored row, median", *of_poll, unit="ms"),
        _build_result("CPU of the process that polls", *(ms / seconds for ms in spent), unit="ms a second"),
        _build_result("memory of the process that polls", *map(cpu.read_resident_mb, workers), unit="MB"),
    ]


def _measure_pages(servers: list[DashboardServer], sessions: list[tuple[requests.Session, int]]) -> list[Result]:
    """Return the load times of the queue list, alternating between the servers."""
    took: tuple[list[float], list[float]] = [], []
    asked = [
        list(iter_queue_list_urls(server, broker_id)) for server, (_, broker_id) in zip(servers, sessions, strict=True)
    ]
    for number in range(_ROUNDS + 1):
        for pair in islice(zip(*asked, strict=True), None, None, _EVERY):
            for each, address, (session, _) in zip(took, pair, sessions, strict=True):
                ms = time_page_ms(session, address)
                if number:  # the first round reads templates and loads code
                    each.append(ms)
    return [
        _build_result("a page of the list of queues, median", *map(statistics.median, took), unit="ms"),
        _build_result("a page of the list of queues, slowest", *map(max, took), unit="ms"),
    ]


def _build_result(name: str, ours: float, theirs: float, *, unit: str) -> Result:
    return Result(name, ours, unit, "the other commit", theirs)


if __name__ == "__main__":
    main()
