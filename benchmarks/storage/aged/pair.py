"""Runs a week-old and a 400-day-old installation side by side, on the same simulated brokers and clock."""

import multiprocessing
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from functools import cache
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path
from typing import Any

from benchmarks.storage.aged.cluster import LASTING_QUEUES, TEMPORARY_QUEUES, ChurningCluster
from benchmarks.support.isolation import set_up_django
from tests.support.servers.postgres import MISSING, Postgres, find_binaries

_DAYS = (7, 400)


@dataclass
class Pair:
    processes: list[ProcessPoolExecutor]
    clusters: list[ChurningCluster]
    now_ms: int = 0

    def call(self, method: str, *arguments: object) -> list[Any]:
        """Call a method of `Installation` on the week-old one, and then on the aged one."""
        return [process.submit(_call, method, *arguments).result() for process in self.processes]

    def advance(self) -> None:
        """Move on to the next poll. Broker 1 is left for the caller to poll."""
        self.now_ms += 5_000
        for cluster in self.clusters:
            cluster.advance(self.now_ms)
        self.call("advance_to", self.now_ms)
        self.call("poll", 2)


@contextmanager
def run_pair(folder: Path, database: str, queues: int, records: int) -> Iterator[Pair]:
    """Start both installations in new processes. Their data is built only if `folder` doesn't have it yet."""
    with ExitStack() as stack:
        processes = []
        for days in _DAYS:
            home = folder / f"{database}-{days}-{queues}-{records}"
            url = stack.enter_context(_run_postgres(home / "pg")) if database == "postgresql" else ""
            # Building in the measured process would leave its memory behind.
            with _start_process(home, url) as builder:
                builder.submit(_call, "build", days, queues, records).result()
            processes.append(stack.enter_context(_start_process(home, url)))
        clusters = [ChurningCluster("busy", LASTING_QUEUES, TEMPORARY_QUEUES), ChurningCluster("quiet", 2, 0)]
        urls = [stack.enter_context(cluster).url() for cluster in clusters]
        # The simulated brokers have no AMQP listener, so Warren gets a port that refuses connections.
        closed = stack.enter_context(socket.socket())
        closed.bind(("127.0.0.1", 0))
        pair = Pair(processes, clusters)
        amqp_url = f"amqp://127.0.0.1:{closed.getsockname()[1]}"
        pair.now_ms = max(pair.call("connect", urls, amqp_url, stack.enter_context(_serve_webhook())))
        yield pair


def _start_process(home: Path, database_url: str) -> ProcessPoolExecutor:
    settings = {"WARREN_DATABASE_URL": database_url, "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"}
    return ProcessPoolExecutor(1, multiprocessing.get_context("spawn"), set_up_django, (home, "ERROR", settings))


@cache
def _get_installation() -> object:
    from benchmarks.storage.aged.installation import Installation

    return Installation()


def _call(method: str, *arguments: object) -> object:
    return getattr(_get_installation(), method)(*arguments)


@contextmanager
def _run_postgres(folder: Path) -> Iterator[str]:
    binaries = find_binaries()
    assert binaries, MISSING
    server = Postgres(folder, binaries)
    try:
        server.start()
        yield server.url("postgres")
    finally:
        server.stop()


class _Webhook(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response_only(204)
        self.end_headers()


@contextmanager
def _serve_webhook() -> Iterator[str]:
    with HTTPServer(("127.0.0.1", 0), _Webhook) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://127.0.0.1:{server.server_port}/"
        finally:
            server.shutdown()
