"""Measures polling and the problem list on a running Warren with many rules and teams.

Background work includes rules, notifications, problem tracking and the advice and permission checks. Every tenth queue
has messages and no consumers.
"""

import argparse
import json
import statistics
import time
from pathlib import Path

import requests

from benchmarks.alerts.alert_rules import MEASURES
from benchmarks.support.results import Result
from benchmarks.support.side_by_side import measure_polling, run_side_by_side
from tests.support.warren.dashboard_server import DashboardServer, sign_in

EMPTY_PAGE = "/replays"
PAGES = ("/problems", "/problems?owner=none", "/problems?source=alert", "/problems?q=queue-00", "/problems?page=2")


def measure_server(options: argparse.Namespace) -> list[Result]:
    with run_side_by_side(options.queues, options.against) as (_, servers):
        for server in servers:
            _configure_server(server, options)
        polling = measure_polling(servers, options.seconds)
        pages = [_measure_page_times(server) for server in servers]
    if options.against:
        values = polling | {(f"{path}, median", "ms"): [own[path] for own in pages] for path in PAGES}
        return [Result(name, ours, unit, options.against, theirs) for (name, unit), (ours, theirs) in values.items()]
    for (name, unit), (value,) in polling.items():
        print(f"{name}: {value:,.0f} {unit}")
    return [Result(f"{path}, median", pages[0][path], "ms", "an empty list", pages[0][EMPTY_PAGE]) for path in PAGES]


def _configure_server(server: DashboardServer, options: argparse.Namespace) -> None:
    # JSON is YAML. Half of the rules cover all queues, and every 50th fires on some of one team's queues.
    rules = [
        {
            "name": f"Rule {number}",
            "measure": "ready" if number % 50 == 0 else MEASURES[number % len(MEASURES)],
            "object": "" if number % 2 else f"bench.{number % 97:02d}.*",
            "above": 0 if number % 50 == 0 else 100_000 + number,
            "notify_owners": True,
        }
        for number in range(options.rules)
    ]
    file = Path(server.data_dir, "rules.yaml")
    file.write_text(json.dumps(rules))
    server.manage("rules", "apply", str(file), seconds=300)
    api = server.api(server.token())
    for number in range(options.teams):
        team = {"name": f"Team {number}", "queues": [f"bench.{number:02d}.*"]}
        api.post(f"{server.url}/api/v1/teams", json=team, timeout=120).raise_for_status()


def _measure_page_times(server: DashboardServer) -> dict[str, float]:
    session = sign_in(server)
    total = session.get(f"{server.url}/api/v1/problems?page_size=1", timeout=60).json()["total"]
    print(f"Open problems: {total:,}", flush=True)
    times: dict[str, list[float]] = {path: [] for path in (EMPTY_PAGE, *PAGES)}
    for _ in range(8):
        for path, own in times.items():
            own.append(_time_request_ms(session, server.url + path))
            time.sleep(1)
    # The first round loads templates.
    return {path: statistics.median(own[1:]) for path, own in times.items()}


def _time_request_ms(session: requests.Session, url: str) -> float:
    began = time.perf_counter()
    response = session.get(url, timeout=60)
    assert response.ok, f"{url}: {response.status_code}"
    return (time.perf_counter() - began) * 1000
