"""Runs Warren behind nginx, PgBouncer and Redis Sentinel with TLS, and counts errors and missed polls.

`pgbouncer` loads pages for --minutes while a real broker is polled. `sentinel` replaces the Redis master in three ways
and reports the longest gap between polls. Set WARREN_TEST_BROKERS (see CONTRIBUTING.md) to choose the broker.
"""

from __future__ import annotations

import argparse
import json
import os
import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import pairwise
from pathlib import Path

import psycopg

from tests.support import brokers, services
from tests.support.dashboard_server import DashboardServer, sign_in
from tests.support.postgres import make_cluster

PAGES = (
    "/",
    "/queues",
    "/problems",
    "/timeline",
    "/brokers/1",
    "/dead-letters",
    "/replays",
    "/api/v1/brokers/1/queues",
)
# A poll counts as missed if the gap to the next one is at least this many scrape intervals.
MISSED = 1.75


class Polls:
    """Collects poll times as they are stored, because snapshots are compacted after ten minutes."""

    def __init__(self, database_url: str) -> None:
        self._url = database_url
        self.intervals: dict[float, float] = {}

    def read(self) -> list[float]:
        with psycopg.connect(self._url, autocommit=True) as connection:
            rows = connection.execute("SELECT at_ms, cadence_ms FROM series_snapshot").fetchall()
        self.intervals |= {at_ms / 1000: cadence_ms / 1000 for at_ms, cadence_ms in rows}
        return sorted(self.intervals)

    def list_gaps_since(self, start: float) -> list[tuple[float, float]]:
        """Return each gap and its scrape interval, including the open gap since the last poll."""
        pairs = pairwise([*self.read(), time.time()])
        return [(after - before, self.intervals[before]) for before, after in pairs if after > start]


def wait_until(condition: Callable[[], bool], error: str) -> None:
    end = time.monotonic() + 180
    while not condition():
        if time.monotonic() > end:
            sys.exit(error)
        time.sleep(1)


def load_pages(server: DashboardServer, polls: Polls, minutes: float) -> bool:
    sessions = [sign_in(server) for _ in range(3)]
    start, log_start = time.time(), len(server.lines)

    def browse(number: int) -> Counter[int]:
        statuses: Counter[int] = Counter()
        while time.time() < start + minutes * 60:
            page = PAGES[(number + statuses.total()) % len(PAGES)]
            statuses[sessions[number].get(server.url + page, timeout=60).status_code] += 1
            if number == 0:
                polls.read()
            time.sleep(3)
        return statuses

    with ThreadPoolExecutor(len(sessions)) as pool:
        statuses = sum(pool.map(browse, range(len(sessions))), Counter[int]())
    gaps = polls.list_gaps_since(start)
    missed = sum(gap >= MISSED * interval for gap, interval in gaps)
    records = [json.loads(line) for line in server.lines[log_start:]]
    errors = [record for record in records if record["level"] in {"WARNING", "ERROR", "CRITICAL"}]
    print(f"PgBouncer, {minutes:g} minutes: responses by status {dict(statuses)}")
    print(
        f"{len(gaps) - 1} polls, {missed} missed; longest gap {max(gaps)[0]:.1f} s at an interval of {max(gaps)[1]:g} s"
    )
    print(f"{len(errors)} warnings and errors in the log", *errors[:5], sep="\n")
    return set(statuses) == {200} and not missed and not errors


def fail_over(group: services.SentinelGroup, polls: Polls) -> bool:
    def request_failover() -> None:
        with group.client() as client:
            client.sentinel_failover(services.MASTER)

    def kill_master() -> None:
        group.master().process.kill()
        group.sentinels[0].process.kill()

    events: dict[str, Callable[[], None]] = {
        "SENTINEL FAILOVER": request_failover,
        "Master frozen, with its connections open": lambda: group.master().process.send_signal(signal.SIGSTOP),
        "Master and one Sentinel killed": kill_master,
    }
    wait_until(group.is_ready, "Sentinel has no replica.")
    survived = True
    for name, trigger in events.items():
        old, start = group.master(), time.time()
        trigger()
        time.sleep(50)
        gaps = polls.list_gaps_since(start)
        resumed = group.master() is not old and all(gap < MISSED * interval for gap, interval in gaps[-3:])
        print(f"{name}: longest gap {max(gaps)[0]:.1f} s; polling {'resumed' if resumed else 'DID NOT RESUME'}")
        survived &= resumed
    return survived


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--parts", nargs="+", choices=["pgbouncer", "sentinel"], default=["pgbouncer", "sentinel"])
    parser.add_argument("--log", type=Path, help="save Warren's log to this file")
    options = parser.parse_args()
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        os.environ[brokers.RUN_DIR] = str(folder)
        brokers.choose_source()
        stack.callback(brokers.stop_session_brokers, folder)
        broker = brokers.get_test_broker(brokers.list_broker_versions()[-1])
        postgres = make_cluster()
        stack.callback(postgres.remove)
        database_url = stack.enter_context(services.pgbouncer(postgres))
        group = stack.enter_context(services.sentinel_group(services.write_certificates(folder / "tls"), replicas=2))
        settings = {**group.settings, "WARREN_DATABASE_URL": database_url, "WARREN_LOG_FORMAT": "json"}
        server = stack.enter_context(
            services.behind_nginx(folder / "data", f"{broker.management_url}#shop", "/warren", **settings)
        )
        if options.log:
            stack.callback(lambda: options.log.write_text(server.log))
        polls = Polls(postgres.url(database_url.rpartition("/")[2]))
        wait_until(lambda: len(polls.read()) >= 3, "Polling didn't start. Use --log to see why.")
        passed = "pgbouncer" not in options.parts or load_pages(server, polls, options.minutes)
        passed &= "sentinel" not in options.parts or fail_over(group, polls)
        print(server.manage("doctor", seconds=120))
    sys.exit(0 if passed else 1)


if __name__ == "__main__":
    main()
