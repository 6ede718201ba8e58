"""The cost of polling and of the problem list with 10,000 queues, 500 rules and 100 teams.

`python -m benchmarks.problem_list [--against COMMIT]` starts its own RabbitMQ, which this version and the commit
monitor side by side with the same rules. A poll's cost is the CPU of all background processes divided by the number of
polls, so it includes rules, notifications, problem tracking and the advice and permission checks. Every tenth queue has
messages and no consumers. Exits with 1 if the ratio is over 1.2, or if a median page time is over 150 ms.
"""

from __future__ import annotations

import argparse
import io
import json
import statistics
import subprocess
import sys
import tarfile
import time
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import requests

from benchmarks import cpu
from benchmarks.alert_rules import MEASURES
from benchmarks.apart import working_folder
from benchmarks.load import Traffic, fetch_queue_names, many_queues
from benchmarks.polling_calls import read_poll_stats
from benchmarks.results import Result, format_results
from tests.support.dashboard_server import DashboardServer, sign_in, start_dashboard
from tests.support.own_broker import OwnBroker

MOST_RATIO, MOST_MS = 1.2, 150.0
PAGES = ("/problems", "/problems?owner=none", "/problems?source=alert", "/problems?q=queue-00", "/problems?page=2")


def main() -> int:
    """Print the results, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT", default="5bc6b26d")
    for name, default in (("queues", 10_000), ("rules", 500), ("teams", 100), ("seconds", 600)):
        parser.add_argument(f"--{name}", type=int, default=default)
    options = parser.parse_args()
    with working_folder("warren-problems-") as folder, ExitStack() as stack:
        archive = subprocess.run(["git", "archive", options.against], check=True, capture_output=True).stdout
        with tarfile.open(fileobj=io.BytesIO(archive)) as files:
            files.extractall(folder / "other")
        node = OwnBroker(folder / "rabbitmq")
        broker = node.start()
        stack.callback(node.kill)
        vhosts = stack.enter_context(many_queues(broker, options.queues))
        stack.enter_context(Traffic(broker, vhosts[0], fetch_queue_names(broker, vhosts[0], 40)))
        servers = []
        for name, root in (("this", None), ("that", folder / "other")):
            servers.append(start_dashboard(folder / name, brokers=(f"{broker.management_url}#bench",), root=root))
            stack.callback(servers[-1].stop)
            _configure_server(servers[-1], options, is_baseline=root is not None)
        time.sleep(min(90, options.seconds))  # Rules fire, and polling speeds up to its new budget.
        ours, baseline = _measure_cpu_per_poll(servers, options.seconds)
        poll = Result("CPU per poll", ours, "ms", options.against, baseline)
        servers[1].stop()
        pages = _measure_page_times(servers[0])
        print(format_results([poll, *pages]), flush=True)
    return int(poll.ratio > MOST_RATIO or any(page.ratio > 1 for page in pages))


def _configure_server(server: DashboardServer, options: argparse.Namespace, *, is_baseline: bool) -> None:
    api = server.api(server.token())

    def call_api(method: str, path: str, body: Any = None) -> Any:
        response = api.request(method, f"{server.url}/api/v1/{path}", json=body, timeout=120)
        assert response.ok, response.text
        return response.json()

    call_api("PATCH", "brokers/1", {"budget_percent": 50, "budget_kb_s": 100_000})
    while call_api("GET", "brokers/1/queues?page_size=1")["total"] < options.queues:
        time.sleep(2)
    # JSON is YAML. Half of the rules cover all queues, and every 50th fires on some of one team's queues.
    rules = [
        {
            "name": f"Rule {number}",
            "measure": "ready" if number % 50 == 0 else MEASURES[number % len(MEASURES)],
            "object": "" if number % 2 else f"bench.{number % 97:02d}.*",
            "above": 0 if number % 50 == 0 else 100_000 + number,
            **({} if is_baseline else {"notify_owners": True}),
        }
        for number in range(options.rules)
    ]
    file = Path(server.data_dir, "rules.yaml")
    file.write_text(json.dumps(rules))
    server.manage("rules", "apply", str(file), seconds=300)
    for number in range(0 if is_baseline else options.teams):
        call_api("POST", "teams", {"name": f"Team {number}", "queues": [f"bench.{number:02d}.*"]})


def _measure_cpu_per_poll(servers: list[DashboardServer], seconds: int) -> list[float]:
    pids = [[pid for name, pid in server.child_pids().items() if name != "web"] for server in servers]
    before = [sum(map(cpu.read_cpu_seconds, own)) for own in pids]
    polls: list[set[int]] = [set() for _ in servers]
    end = time.monotonic() + seconds
    while time.monotonic() < end:
        for seen, server in zip(polls, servers, strict=True):
            seen.add(read_poll_stats(server.data_dir / "warren.sqlite3")[0]["began_ms"])
        time.sleep(1)
    print(f"Polls in {seconds} s: {len(polls[0]) - 1}, baseline {len(polls[1]) - 1}", flush=True)
    return [
        1000 * (sum(map(cpu.read_cpu_seconds, own)) - start) / (len(seen) - 1)
        for own, start, seen in zip(pids, before, polls, strict=True)
    ]


def _measure_page_times(server: DashboardServer) -> list[Result]:
    session = sign_in(server)
    total = session.get(f"{server.url}/api/v1/problems?page_size=1", timeout=60).json()["total"]
    print(f"Open problems: {total:,}", flush=True)
    times: dict[str, list[float]] = {path: [] for path in PAGES}
    for _ in range(8):
        for path, own in times.items():
            own.append(_time_request_ms(session, server.url + path))
            time.sleep(1)
    # The first round loads templates.
    return [
        Result(f"{path}, median", statistics.median(own[1:]), "ms", "the limit", MOST_MS) for path, own in times.items()
    ]


def _time_request_ms(session: requests.Session, url: str) -> float:
    began = time.perf_counter()
    response = session.get(url, timeout=60)
    assert response.ok, f"{url}: {response.status_code}"
    return (time.perf_counter() - began) * 1000


if __name__ == "__main__":
    sys.exit(main())
