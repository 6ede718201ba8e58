"""Runs Warren, and optionally a baseline version, on one dedicated broker with many queues and some traffic."""

import statistics
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from typing import Any

from benchmarks.monitoring.polling_calls import read_poll_stats
from benchmarks.support import cpu
from benchmarks.support.baseline import list_checkouts
from benchmarks.support.isolation import working_folder
from benchmarks.support.load import Traffic, declare_queues, fetch_queue_names, fill_queues
from benchmarks.support.simulated_brokers import wait_for_brokers
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.servers.postgres import Postgres
from tests.support.warren.dashboard_server import DashboardServer, start_dashboard

LOCAL_WEBHOOKS = {"WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"}


@contextmanager
def run_side_by_side(
    queues: int, against: str | None, postgres: Postgres | None = None
) -> Iterator[tuple[TestBroker, list[DashboardServer]]]:
    """Yield the broker and the servers, this version first, once they have rates for all queues."""
    with working_folder("warren-bench-") as folder, ExitStack() as stack:
        checkouts = list_checkouts(against, folder)
        node = OwnBroker(folder / "rabbitmq")
        stack.callback(node.kill)
        broker = node.start()
        vhosts = declare_queues(broker, queues)
        fill_queues(broker, vhosts, queues)
        stack.enter_context(Traffic(broker, vhosts[0], fetch_queue_names(broker, vhosts[0], 40)))
        servers, urls = [], (f"{broker.management_url}#bench",)
        for number, root in enumerate(checkouts.values()):
            data_dir = folder / f"data-{number}"
            settings = LOCAL_WEBHOOKS | ({"WARREN_DATABASE_URL": postgres.create_database()} if postgres else {})
            servers.append(start_dashboard(data_dir, brokers=urls, environment=settings, root=root, wait=False))
            stack.callback(servers[-1].stop)
            servers[-1].wait_for(seconds=600)
        for server in servers:
            wait_for_brokers(server, 1, queues)
        time.sleep(12)  # Rates need two polls.
        yield broker, servers


def measure_polling(servers: list[DashboardServer], seconds: int) -> dict[tuple[str, str], list[float]]:
    """Lift the polling budgets, and return each server's polling cost, by name and unit."""
    lift_budgets(servers, seconds)
    return measure_polls(servers, seconds)


def lift_budgets(servers: list[DashboardServer], seconds: int) -> None:
    for server in servers:
        budget = {"budget_percent": 50, "budget_kb_s": 100_000}
        server.api(server.token()).patch(f"{server.url}/api/v1/brokers/1", json=budget, timeout=60).raise_for_status()
    time.sleep(min(90, seconds))  # Polling speeds up to its new budget.


def measure_polls(servers: list[DashboardServer], seconds: int) -> dict[tuple[str, str], list[float]]:
    before = [_read_background_cpu_s(server) for server in servers]
    seen: list[dict[int, dict[str, Any]]] = [{} for _ in servers]
    end = time.monotonic() + seconds
    while time.monotonic() < end or min(map(len, seen)) < 2:
        assert time.monotonic() < end + 120, "Polling stopped."
        for own, server in zip(seen, servers, strict=True):
            poll, _ = read_poll_stats(server.data_dir / "warren.sqlite3")
            own[poll["began_ms"]] = poll
        time.sleep(1)
    rows = []
    for server, start_s, own in zip(servers, before, seen, strict=True):
        _, *polls = own.values()  # The first poll ended before the measurement.
        spent_s = _read_background_cpu_s(server) - start_s
        rows.append(
            {
                ("polls", ""): len(polls),
                ("requests", ""): sum(len(poll["calls"]) for poll in polls),
                ("CPU per poll, median", "ms"): 1000 * statistics.median(poll["cpu_s"] for poll in polls),
                ("CPU per poll, with all background work", "ms"): 1000 * spent_s / len(polls),
                ("worker memory", "MB"): cpu.read_resident_mb(server.child_pids()["worker"]),
            }
        )
    return {key: [row[key] for row in rows] for key in rows[0]}


def _read_background_cpu_s(server: DashboardServer) -> float:
    return sum(cpu.read_cpu_seconds(pid) for name, pid in server.child_pids().items() if name != "web")
