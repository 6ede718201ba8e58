"""Measures the queue page, polling and memory with 10,000 queues, compared with the management API."""

from __future__ import annotations

import json
import sqlite3
import statistics
import time
from collections.abc import Iterator
from contextlib import closing
from itertools import cycle, islice, product
from pathlib import Path
from tempfile import TemporaryDirectory

import psutil
import requests

from benchmarks.load import Traffic, fetch_queue_names, many_queues
from benchmarks.results import Result
from tests.support.brokers import TestBroker
from tests.support.dashboard_server import DashboardServer, sign_in, start_dashboard

QUEUES = 10_000
POLLS = 8
# The project's own limits, for values that have no equivalent in the management API.
PAGE_LIMIT_MS = 150.0
POLL_LIMIT_S = 0.5
MEMORY_LIMIT_MB = 600.0

SORTS = (
    *("name", "vhost", "type", "features", "policy", "node", "state"),
    *("ready", "unacked", "total", "consumers", "publish", "deliver", "ack", "redeliver"),
)
FILTERS = ("", "name=queue-00", "name=%5Ebench.*-0%5B0-4%5D&regex=1", "backlog=1", "no_consumers=1", "type=classic")


def run(broker: TestBroker) -> list[Result]:
    """Run the benchmark on a broker that nothing else is using."""
    with (
        many_queues(broker, QUEUES) as vhosts,
        TemporaryDirectory() as folder,
        Traffic(broker, vhosts[0], fetch_queue_names(broker, vhosts[0], 40)),
    ):
        server = start_dashboard(Path(folder) / "var", brokers=(f"{broker.management_url}#bench",))
        try:
            return _measure_server(broker, server)
        finally:
            server.stop()


def _measure_server(broker: TestBroker, server: DashboardServer) -> list[Result]:
    session = sign_in(server)
    broker_id = wait_for_queues(server)
    asked = [*iter_queue_list_urls(server, broker_id)]
    # The first request loads templates and code, so it is reported separately.
    first = time_page_ms(session, asked[0])
    pages = [time_page_ms(session, address) for address in asked]
    official = [_time_official_page_ms(broker, sort, name) for sort, name in islice(_iter_official_queries(), 12)]
    polls, count = _measure_poll_cpu(server)
    whole = [_time_official_list_s(broker) for _ in range(2)]
    median = statistics.median(pages)
    page = "queue page of 50 rows, any sort or filter, from request to last byte"
    theirs = "the official API's page of 100 queues"
    poll = f"a tick: fetch, parse and store {count:,} queues, CPU, median"
    return [
        Result(f"{page}, median", median, "ms", f"{theirs}, median", statistics.median(official)),
        Result(f"{page}, median, held to its limit", median, "ms", "the limit", PAGE_LIMIT_MS),
        Result(f"{page}, slowest", max(pages), "ms", f"{theirs}, slowest", max(official)),
        Result("the first queue page after a start", first, "ms", f"{theirs}, slowest", max(official)),
        Result(poll, statistics.median(polls), "s", "the official API's whole list", statistics.median(whole)),
        Result(f"{poll}, held to its limit", statistics.median(polls), "s", "the limit", POLL_LIMIT_S),
        Result("memory of all processes (PSS)", _measure_memory_mb(server), "MB", "the limit", MEMORY_LIMIT_MB),
    ]


def wait_for_queues(server: DashboardServer) -> int:
    """Return the broker's id when a snapshot has all queues and their definitions are known."""
    session = server.api(server.token())
    end = time.monotonic() + 900
    while time.monotonic() < end:
        brokers = session.get(f"{server.url}/api/v1/brokers", timeout=60).json()["items"]
        if brokers:
            broker_id = int(brokers[0]["id"])
            page = session.get(f"{server.url}/api/v1/brokers/{broker_id}/queues?page_size=1", timeout=60).json()
            if page.get("total", 0) >= QUEUES and page["items"][0].get("type"):
                # Wait for two more polls, so that rates are available.
                time.sleep(12)
                return broker_id
        time.sleep(1)
    raise AssertionError(f"{QUEUES} queues did not appear within 900 s:\n{server.log[-3000:]}")


def iter_queue_list_urls(server: DashboardServer, broker_id: int) -> Iterator[str]:
    """Yield a queue list URL for each combination of sort and filter."""
    for (sort, filtered), minus in zip(product(SORTS, FILTERS), cycle(("", "-", "-")), strict=False):
        yield f"{server.url}/brokers/{broker_id}/queues?sort={minus}{sort}&{filtered}"


def time_page_ms(session: requests.Session, address: str) -> float:
    """Return a queue list's load time, to the last byte. Raises AssertionError if it has no rows."""
    began = time.perf_counter()
    answer = session.get(address, timeout=60)
    ended = time.perf_counter()
    assert answer.status_code == 200, f"{address}: {answer.status_code}"
    assert "data-row=" in answer.text, f"{address} shows no queue"
    return (ended - began) * 1000


def _iter_official_queries() -> Iterator[tuple[str, str]]:
    yield from product(
        ("name", "messages_ready", "messages_unacknowledged", "consumers"), ("", "queue-00", "queue-000")
    )


def _time_official_page_ms(broker: TestBroker, sort: str, name: str) -> float:
    began = time.perf_counter()
    broker.api("GET", f"queues?page=1&page_size=100&sort={sort}&name={name}&use_regex=false")
    return (time.perf_counter() - began) * 1000


def _time_official_list_s(broker: TestBroker) -> float:
    began = time.perf_counter()
    broker.api("GET", "queues")
    return time.perf_counter() - began


def _measure_poll_cpu(server: DashboardServer) -> tuple[list[float], int]:
    """Return the CPU seconds that the collector reports for the next polls, and the queue count.

    A broker of this size is polled every 10 s.
    """
    seen: dict[int, dict[str, object]] = {}
    end = time.monotonic() + 600
    while len(seen) < POLLS:
        assert time.monotonic() < end, f"There were {len(seen)} ticks in ten minutes:\n{server.log[-3000:]}"
        path = server.data_dir / "warren.sqlite3"
        with closing(sqlite3.connect(f"file:{path}?mode=ro", uri=True, timeout=20)) as database:
            (content,) = database.execute("SELECT measures FROM collect_pollstate").fetchone()
        measures = json.loads(content)
        if measures["rows"].get("queue"):
            seen[measures["began_ms"]] = measures
        time.sleep(0.5)
    rows = next(reversed(seen.values()))["rows"]
    assert isinstance(rows, dict)
    return [float(str(one["cpu_s"])) for one in seen.values()], int(rows["queue"])


def _measure_memory_mb(server: DashboardServer) -> float:
    """Return the proportional set size of the supervisor and all its children, in MB: shared pages count once."""
    root = psutil.Process(server.process.pid)
    return sum(one.memory_full_info().pss for one in (root, *root.children(recursive=True))) / 1e6
