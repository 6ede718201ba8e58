"""Measures the connection list's load time and broker CPU, with 5,000 connections and 20,000 channels.

The broker must be local and otherwise unused. The broker and this process each need a file descriptor per connection.
"""

import argparse
import statistics
import time
from contextlib import ExitStack

import pika

from benchmarks.support import cpu
from benchmarks.support.isolation import set_up_django, working_folder
from tests.support.rabbitmq.brokers import TestBroker, get_test_broker, list_broker_versions
from tests.support.warren.dashboard_server import DashboardServer, sign_in, start_dashboard

_CHANNELS, _CLIENTS, _READINGS, _BUDGET_PERCENT = 4, 250, 3, 2


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--connections", type=int, default=5_000)


def run(options: argparse.Namespace) -> None:
    count = options.connections
    with working_folder("warren-connections-") as folder, ExitStack() as running:
        set_up_django(folder, "ERROR")
        broker = get_test_broker(list_broker_versions()[-1])
        _open_connections(broker, count, running)
        _measure_broker_cpu(broker, count)
        server = start_dashboard(folder / "web", brokers=(broker.management_url,))
        running.callback(server.stop)
        _measure_page_times(server, count)


def _open_connections(broker: TestBroker, count: int, running: ExitStack) -> None:
    parameters = pika.URLParameters(broker.amqp)
    parameters.heartbeat = 0
    for number in range(count):
        parameters.client_properties = {"connection_name": f"service-{number % _CLIENTS}"}
        connection = pika.BlockingConnection(parameters)
        for _ in range(_CHANNELS):
            connection.channel()
        # pika uses four file descriptors per connection, but only the socket is needed to keep it open.
        transport = connection._impl._transport._sock  # noqa: SLF001
        running.enter_context(transport.dup())
        transport.close()
        connection._impl.ioloop.close()  # noqa: SLF001


def _measure_broker_cpu(broker: TestBroker, count: int) -> None:
    from brokers.rabbitmq.endpoint import Endpoint
    from brokers.rabbitmq.management.client import Management
    from brokers.registry.connections import LIST_LIMITS
    from dashboard.common.on_demand import compute_cache_ttl_seconds
    from tests.support.waiting import wait_until

    endpoint = Endpoint(management_url=broker.management, username=broker.username, password=broker.password)
    api, pid = Management(endpoint, LIST_LIMITS), cpu.find_listening_pid(endpoint.port)
    wait_until(lambda: len(api.list_client_channels()) >= count * _CHANNELS, 120, "the broker lists all channels")
    time.sleep(10)
    idle = cpu.measure_idle_cpu(pid, 10)
    began, before = time.monotonic(), cpu.read_cpu_seconds(pid)
    for _ in range(_READINGS):
        objects = len(api.list_connections()) + len(api.list_client_channels())
    spent = (cpu.read_cpu_seconds(pid) - before - idle * (time.monotonic() - began)) / _READINGS
    every = compute_cache_ttl_seconds(objects, _BUDGET_PERCENT)
    print(f"RabbitMQ {broker.version}: {objects:,} connections and channels take it {spent:.2f} s of CPU")
    print(f"  every {every:.0f} s: {100 * spent / every:.2f} % of a core; the budget is {_BUDGET_PERCENT} %")


def _measure_page_times(server: DashboardServer, count: int) -> None:
    from tests.support.waiting import wait_until

    session, url = sign_in(server), f"{server.url}/brokers/1/connections"
    print(f"  first page, while the broker lists them: {session.get(url).elapsed.total_seconds() * 1000:.0f} ms")
    wait_until(lambda: f"{count:,} connections" in session.get(url).text, 120, "the page has all connections")
    for query in ("", "?group=none", "?group=none&sort=-unacked"):
        times = [session.get(url + query).elapsed.total_seconds() * 1000 for _ in range(15)]
        print(f"  {query or 'by client'}: median {statistics.median(times):.0f} ms, most {max(times):.0f} ms")
