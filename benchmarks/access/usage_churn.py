"""Measures the event listener's storage, poll delays, broker CPU and queue expiry under connection churn.

Starts its own RabbitMQ from conda-forge, and Warren. Each connection has a unique name and publishes one message, and
every tenth declares a uniquely named queue. The baseline is the same churn with Warren polling and the plugin disabled.
Waiting for the queue to expire takes another ten minutes.
"""

import argparse
import itertools
import socket
import sqlite3
import struct
import subprocess
import threading
import time
import uuid
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from urllib.parse import urlsplit

import psutil

from benchmarks.support import cpu
from benchmarks.support.isolation import working_folder
from brokers.access.usage.queue_limits import EXPIRES_MS, MAX_LENGTH
from brokers.rabbitmq.amqp import frames as f
from brokers.rabbitmq.amqp.fields import Field, encode_table
from dashboard.core.config.data_folder import DATABASE
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.warren.dashboard_server import DashboardServer, start_dashboard

_THREADS, _NAME = 24, "churn"
_CONFIG = "log.exchange = true\nlog.exchange.level = warning"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--minutes", type=float, default=10)
    parser.add_argument("--rate", type=int, default=200, help="new connections per second")
    parser.add_argument("--version", default="4.2")
    parser.add_argument("--skip-expiry", action="store_true")


def run(options: argparse.Namespace) -> None:
    with (
        working_folder("warren-usage-") as folder,
        run_own_broker(options.version, folder / "node", config=_CONFIG) as broker,
    ):
        broker.api("PUT", "users/job", {"password": "job", "tags": ""})
        broker.api("PUT", "permissions/%2F/job", dict.fromkeys(("configure", "write", "read"), ".*"))
        server = start_dashboard(folder / "web", brokers=(f"{broker.management_url}#{_NAME}",), wait=False)
        try:
            server.wait_for(seconds=600)
            _wait_until(lambda: _list_poll_times(server), 180, "the first poll")
            _compare_with_listener(broker, server, options.minutes * 60, options.rate)
            ((queue,),) = _query_database(server, "SELECT queue FROM usage_usagestate")
        finally:
            server.stop()
        _check_queue_without_warren(broker, str(queue), options.rate, wait=not options.skip_expiry)


def _compare_with_listener(broker: TestBroker, server: DashboardServer, seconds: float, rate: int) -> None:
    _, before = _measure_phase("Plugin disabled", broker, server, min(seconds, 120), rate)
    _enable_plugin(broker)
    api, url = server.api(server.token(seconds=180)), f"{server.url}/api/v1/brokers/{_NAME}/usage"
    _wait_until(lambda: api.put(url, json={"listening": True}).ok, 60, "enabling")

    def fetch_source_statuses() -> set[str]:
        return {source["status"] for source in api.get(url).json()["sources"]}

    _wait_until(lambda: fetch_source_statuses() == {"collecting"}, 180, "all sources", lambda: api.get(url).text)
    opened, after = _measure_phase("Listener enabled", broker, server, seconds, rate)
    print(f"Broker's extra CPU: {after - before:+.2f} ms per connection ({after / before - 1:+.0%})")

    def count_operations(operation: str) -> int:
        sql = "SELECT coalesce(sum(count), 0) FROM usage_observation WHERE user = 'job' AND operation = ?"
        return int(_query_database(server, sql, operation)[0][0])

    _wait_until(lambda: count_operations("connect") >= opened, 120, "all connections", lambda: api.get(url).text)
    time.sleep(10)
    gaps = sum(len(source["gaps"]) for source in api.get(url).json()["sources"])
    sampled = 1 - count_operations("unsampled_channel") / opened
    print(
        f"Recorded {count_operations('connect'):,} of {opened:,} connections, {sampled:.0%} with their publish; "
        f"{gaps} gaps"
    )


def _measure_phase(
    title: str, broker: TestBroker, server: DashboardServer, seconds: float, rate: int
) -> tuple[int, float]:
    """Return the connections opened, and the broker's CPU milliseconds for each."""
    node, warren = cpu.find_listening_pid(_get_amqp_port(broker)), list(server.child_pids().values())
    began_ms, node_s, warren_s = time.time() * 1000, cpu.read_cpu_seconds(node), sum(map(cpu.read_cpu_seconds, warren))
    opened, rows, polled = 0, [], set()
    for _ in range(4):
        ends = time.monotonic() + seconds / 4
        opened += _churn_connections(broker, rate, lambda ends=ends: time.monotonic() < ends)
        polled.update(_list_poll_times(server))
        tables = ("observation", "coveredperiod", "changeevent")
        rows.append(sum(int(_query_database(server, f"SELECT count(*) FROM usage_{one}")[0][0]) for one in tables))
    ended_ms = time.time() * 1000
    node_s, warren_s = cpu.read_cpu_seconds(node) - node_s, sum(map(cpu.read_cpu_seconds, warren)) - warren_s
    polls = sorted(at for at in polled if at >= began_ms)
    longest = max(later - earlier for earlier, later in itertools.pairwise([began_ms, *polls, ended_ms]))
    took = (ended_ms - began_ms) / 1000
    print(
        f"{title}: {opened / took:.0f} connections/s for {took:.0f} s; broker {node_s / took:.0%} of a core, "
        f"Warren {warren_s / took:.0%}; {len(polls)} polls, longest interval {longest / 1000:.1f} s; "
        f"usage rows after each quarter {rows}",
        flush=True,
    )
    return opened, node_s * 1000 / opened


def _check_queue_without_warren(broker: TestBroker, queue: str, rate: int, *, wait: bool) -> None:
    """Use only HTTP to watch the queue, because a passive declaration would reset its expiry."""
    stopped = time.monotonic()

    def fetch_queue_length() -> int | None:
        found = broker.api("GET", f"queues/%2F/{queue}", expect=(404,))
        return None if found is None else int(found.get("messages", 0))

    # Each connection causes at least four events.
    remaining = itertools.count(MAX_LENGTH * 3 // 8, -1)
    opened = _churn_connections(broker, rate, lambda: next(remaining) > 0)
    time.sleep(12)
    held = fetch_queue_length()
    print(f"Warren stopped: after {4 * opened:,} more events, the queue holds {held:,} of {MAX_LENGTH:,}", flush=True)
    if wait:
        _wait_until(lambda: fetch_queue_length() is None, EXPIRES_MS / 1000 + 60, "the queue's expiry")
        print(f"RabbitMQ deleted the queue {time.monotonic() - stopped:.0f} s after Warren stopped")


def _enable_plugin(broker: TestBroker) -> None:
    """Run rabbitmq-plugins with the node's own environment, which has its name, cookie and paths."""
    environment = psutil.Process(cpu.find_listening_pid(_get_amqp_port(broker))).environ()
    command = ["rabbitmq-plugins", "--quiet", "enable", "rabbitmq_event_exchange"]
    subprocess.run(command, env=environment | {"LANG": "C.UTF-8"}, check=True, stdout=subprocess.DEVNULL)


def _churn_connections(broker: TestBroker, rate: int, keep_going: Callable[[], bool]) -> int:
    began, numbers, lock = time.monotonic(), itertools.count(), threading.Lock()

    def open_connections() -> int:
        opened = 0
        while keep_going():
            with lock:
                number = next(numbers)
            time.sleep(max(0.0, began + number / rate - time.monotonic()))
            _connect_and_publish(_get_amqp_port(broker), declare=number % 10 == 0)
            opened += 1
        return opened

    with ThreadPoolExecutor(_THREADS) as pool:
        return sum(future.result() for future in [pool.submit(open_connections) for _ in range(_THREADS)])


def _connect_and_publish(port: int, *, declare: bool) -> None:
    """Speak AMQP directly: a client library would use more CPU than the broker."""
    name = encode_table(((b"connection_name", Field("S", f"job {uuid.uuid4()}".encode())),))
    sign_in = (
        f.encode_longstr(name)
        + f.encode_shortstr(b"PLAIN")
        + f.encode_longstr(b"\0job\0job")
        + f.encode_shortstr(b"en_US")
    )
    tune = f.build_method_frame(0, f.CONNECTION_TUNE_OK, struct.pack(">HIH", 10, 131072, 0))
    queue = b"\0\0" + f.encode_shortstr(f"reply.{uuid.uuid4()}".encode()) + b"\x04" + f.encode_longstr(b"")
    requests = [
        f.PROTOCOL,
        f.build_method_frame(0, f.CONNECTION_START_OK, sign_in),
        tune + f.build_method_frame(0, f.CONNECTION_OPEN, f.encode_shortstr(b"/") + b"\0\0"),
        f.build_method_frame(1, f.CHANNEL_OPEN, b"\0"),
        *([f.build_method_frame(1, f.QUEUE_DECLARE, queue)] if declare else []),
        f.build_publish_frames(1, b"amq.topic", b"job", b"\0\0", b"done", 131072, 0)
        + f.build_method_frame(0, f.CONNECTION_CLOSE, b"\x00\xc8\0\0\0\0\0"),
    ]
    with socket.create_connection(("127.0.0.1", port), 60) as connection, connection.makefile("rb") as replies:
        for request in requests:
            connection.sendall(request)
            replies.read(int.from_bytes(replies.read(7)[3:], "big") + 1)


def _wait_until(condition: Callable[[], object], seconds: float, what: str, details: Callable[[], str] = str) -> None:
    deadline = time.monotonic() + seconds
    while not condition():
        assert time.monotonic() < deadline, f"Timed out waiting for {what}. {details()}"
        time.sleep(2)


def _list_poll_times(server: DashboardServer) -> list[int]:
    """Return when each snapshot was taken. Older ones are moved into blocks, so call this during the run."""
    return [int(at_ms) for (at_ms,) in _query_database(server, "SELECT at_ms FROM series_snapshot")]


def _get_amqp_port(broker: TestBroker) -> int:
    return urlsplit(broker.amqp).port or 5672


def _query_database(server: DashboardServer, sql: str, *parameters: str) -> list[tuple[int | str, ...]]:
    with closing(sqlite3.connect(f"file:{Path(server.data_dir) / DATABASE}?mode=ro", uri=True, timeout=30)) as database:
        return database.execute(sql, parameters).fetchall()
