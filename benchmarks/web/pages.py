"""Measures the queue list, polling and memory with 10,000 queues, compared with the management API.

With --against, the baseline is that version instead. Both monitor the same broker, and their pages are requested
alternately.
"""

import argparse
import json
import sqlite3
import statistics
import time
from collections.abc import Iterator
from contextlib import closing
from itertools import cycle, islice, product

import psutil
import requests

from benchmarks.support.baseline import add_against_argument
from benchmarks.support.results import Result
from benchmarks.support.side_by_side import measure_polling, run_side_by_side
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.warren.dashboard_server import DashboardServer, sign_in

POLLS = 8

SORTS = (
    *("name", "vhost", "type", "features", "policy", "node", "state"),
    *("ready", "unacked", "total", "consumers", "publish", "deliver", "ack", "redeliver"),
)
FILTERS = ("", "name=queue-00", "name=%5Ebench.*-0%5B0-4%5D&regex=1", "backlog=1", "no_consumers=1", "type=classic")


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=10_000)
    parser.add_argument("--seconds", type=int, default=300, help="of polling, with --against")
    add_against_argument(parser)


def run(options: argparse.Namespace) -> list[Result]:
    with run_side_by_side(options.queues, options.against) as (broker, servers):
        if not options.against:
            return _measure_server(broker, servers[0])
        values = measure_polling(servers, options.seconds) | _time_pages_alternately(servers)
    return [Result(name, ours, unit, options.against, theirs) for (name, unit), (ours, theirs) in values.items()]


def _time_pages_alternately(servers: list[DashboardServer]) -> dict[tuple[str, str], list[float]]:
    sessions = [sign_in(server) for server in servers]
    times: list[list[float]] = [[] for _ in servers]
    for number in range(4):
        # Every third URL covers each sort.
        for urls in islice(zip(*map(iter_queue_list_urls, servers), strict=True), None, None, 3):
            for own, url, session in zip(times, urls, sessions, strict=True):
                ms = time_page_ms(session, url)
                if number:  # The first round loads templates and code.
                    own.append(ms)
    return {
        ("queue list, median", "ms"): [*map(statistics.median, times)],
        ("queue list, slowest", "ms"): [*map(max, times)],
    }


def _measure_server(broker: TestBroker, server: DashboardServer) -> list[Result]:
    session = sign_in(server)
    asked = [*iter_queue_list_urls(server)]
    # The first request loads templates and code, so it is reported separately.
    first = time_page_ms(session, asked[0])
    pages = [time_page_ms(session, address) for address in asked]
    official = [_time_official_page_ms(broker, sort, name) for sort, name in islice(_iter_official_queries(), 12)]
    polls, count = _measure_poll_cpu(server)
    whole = [_time_official_list_s(broker) for _ in range(2)]
    median = statistics.median(pages)
    page = "queue page of 50 rows, any sort or filter, from request to last byte"
    theirs = "the official API's page of 100 queues"
    poll = f"a poll: fetch, parse and store {count:,} queues, CPU, median"
    print(f"Memory of all processes (PSS): {_measure_memory_mb(server):.0f} MB")
    return [
        Result(f"{page}, median", median, "ms", f"{theirs}, median", statistics.median(official)),
        Result(f"{page}, slowest", max(pages), "ms", f"{theirs}, slowest", max(official)),
        Result("the first queue page after a start", first, "ms", f"{theirs}, slowest", max(official)),
        Result(poll, statistics.median(polls), "s", "the official API's whole list", statistics.median(whole)),
    ]


def iter_queue_list_urls(server: DashboardServer) -> Iterator[str]:
    """Yield a queue list URL for each combination of sort and filter."""
    for (sort, filtered), minus in zip(product(SORTS, FILTERS), cycle(("", "-", "-")), strict=False):
        yield f"{server.url}/brokers/1/queues?sort={minus}{sort}&{filtered}"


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
        assert time.monotonic() < end, f"There were {len(seen)} polls in ten minutes:\n{server.log[-3000:]}"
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
