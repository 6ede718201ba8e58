"""Runs Warren behind nginx, PgBouncer and Redis Sentinel with TLS, and counts errors and missed polls."""

import json
import signal
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from itertools import pairwise
from typing import NamedTuple

import psycopg
import pytest

from tests.soak.size import IS_FULL, SOAK_MARKS, choose_size
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.servers import services
from tests.support.servers.postgres import Postgres
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import DashboardServer, sign_in

pytestmark = [*SOAK_MARKS, pytest.mark.faults]

MINUTES = choose_size(0.4, full=10)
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
    end = time.monotonic() + scale_timeout(180)
    while not condition():
        assert time.monotonic() < end, error
        time.sleep(1)


class Installation(NamedTuple):
    server: DashboardServer
    group: services.SentinelGroup
    polls: Polls


@pytest.fixture(scope="module")
def installation(postgres: Postgres, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Installation]:
    folder = tmp_path_factory.mktemp("infrastructure")
    # Other tests on a shared broker would cause warnings in the log.
    node = OwnBroker(folder / "rabbitmq")
    with (
        ExitStack() as stack,
        services.pgbouncer(postgres) as database_url,
        services.sentinel_group(services.write_certificates(folder / "tls"), replicas=2) as group,
    ):
        stack.callback(node.stop)
        broker = node.start()
        settings = {**group.settings, "WARREN_DATABASE_URL": database_url, "WARREN_LOG_FORMAT": "json"}
        with services.behind_nginx(folder / "data", f"{broker.management_url}#shop", "/warren", **settings) as server:
            polls = Polls(postgres.url(database_url.rpartition("/")[2]))
            try:
                wait_until(lambda: len(polls.read()) >= 3, "Polling didn't start.")
                yield Installation(server, group, polls)
            finally:
                (folder / "warren.log").write_text(server.log)


def test_pages_and_polls_work_behind_pgbouncer(installation: Installation) -> None:
    server, _, polls = installation
    sessions = [sign_in(server) for _ in range(3)]
    start, log_start = time.time(), len(server.lines)

    def browse(number: int) -> Counter[int]:
        statuses: Counter[int] = Counter()
        while time.time() < start + MINUTES * 60:
            page = PAGES[(number + statuses.total()) % len(PAGES)]
            statuses[sessions[number].get(server.url + page, timeout=scale_timeout(60)).status_code] += 1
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
    print(f"PgBouncer, {MINUTES:g} minutes: responses by status {dict(statuses)}")
    print(
        f"{len(gaps) - 1} polls, {missed} missed; longest gap {max(gaps)[0]:.1f} s at an interval of {max(gaps)[1]:g} s"
    )
    assert set(statuses) == {200}
    assert errors == []
    assert len(gaps) > 1
    if IS_FULL:
        assert not missed


def test_polling_resumes_after_sentinel_failovers(installation: Installation) -> None:
    server, group, polls = installation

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
    for name, trigger in events.items():
        old, start = group.master(), time.time()
        trigger()
        wait_until(lambda old=old: group.master() is not old, f"{name}: Sentinel didn't promote a replica.")
        _wait_for_regular_polls(polls, f"{name}: polling didn't resume.")
        print(f"{name}: longest gap {max(polls.list_gaps_since(start))[0]:.1f} s")
    print(server.manage("doctor", seconds=120))


def _wait_for_regular_polls(polls: Polls, error: str) -> None:
    """Wait for enough polls to outlast the old master, which Sentinel demotes only after about ten seconds."""
    start = time.time()

    def is_regular() -> bool:
        gaps = polls.list_gaps_since(start)
        return len(gaps) > choose_size(4, full=8) and all(gap < MISSED * interval for gap, interval in gaps[-3:])

    wait_until(is_regular, error)
