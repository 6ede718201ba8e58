"""Compares the broker CPU cost of monitoring with that of the official UI's sorted queue page.

Each of Warren's requests is repeated, and its CPU time is weighted by its frequency in the poll schedule. The page,
sorted by ready messages, is left open for a while. Both measure the broker process's CPU time above idle, so the broker
must be local and otherwise unused.
"""

import argparse
import time
from contextlib import nullcontext
from pathlib import Path
from urllib.parse import urljoin

from benchmarks.monitoring.request_cost import RequestMeter
from benchmarks.support import cpu
from benchmarks.support.isolation import set_up_django, working_folder
from benchmarks.support.load import many_queues
from tests.support.rabbitmq.brokers import TestBroker, choose_source, get_test_broker, list_broker_versions

# The request that the official UI sends every 5 s when sorted by backlog.
_PAGE = "queues?page=1&page_size=100&name=&use_regex=false&pagination=true&sort=messages_ready&sort_reverse=true"
_OPEN_S = 40


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=10_000, help="0: those that the broker has already")


def run(options: argparse.Namespace) -> None:
    choose_source()
    with working_folder("warren-watching-") as folder:
        _measure_versions(folder, list_broker_versions(), options.queues)


def _measure_versions(folder: Path, wanted: list[str], queues: int) -> None:
    set_up_django(folder, "CRITICAL")
    for version in wanted:
        broker = get_test_broker(version)
        with many_queues(broker, queues) if queues else nullcontext():
            there = broker.api("GET", "overview")["object_totals"]["queues"]
            time.sleep(10)
            _measure_broker_cpu(broker, there)


def _measure_broker_cpu(broker: TestBroker, queues: int) -> None:
    meter = RequestMeter(broker)
    total = 0.0
    intervals, share = _plan_requests(broker, queues)
    for what, every_ms in intervals.items():
        # Warren requests gzip from the management API, but not from a nearby Prometheus endpoint.
        cost_ms = meter.measure([what], compressed=what.startswith("/api/")).cpu_ms
        total += cost_ms * 1000 / every_ms
        print(f"  {cost_ms:6.0f} ms every {every_ms / 1000:4.0f} s: {what[:110]}", flush=True)
    before, began = cpu.read_cpu_seconds(meter.pid), time.monotonic()
    while time.monotonic() - began < _OPEN_S:
        due = time.monotonic() + 5
        meter.session.get(urljoin(f"{broker.management}/api/", _PAGE), timeout=60)
        time.sleep(max(0.0, due - time.monotonic()))
    took = time.monotonic() - began
    page = ((cpu.read_cpu_seconds(meter.pid) - before) / took - meter.idle_cpu) * 1000
    print(
        f"RabbitMQ {broker.version}, {queues:,} queues, CPU in ms a second: Warren {total:.1f} "
        f"({total / (1000 * share):.2f} times its estimate of {1000 * share:.1f}), "
        f"the official page {page:.1f}, ratio {total / page:.2f}",
        flush=True,
    )


def _plan_requests(broker: TestBroker, queues: int) -> tuple[dict[str, int], float]:
    """Return the interval in milliseconds of each of Warren's requests, by path and query, and the estimated load."""
    from brokers.core.by_broker import clear_broker_caches
    from brokers.core.clock import now_ms
    from brokers.polling.definitions.fetch import fetch_definitions
    from brokers.polling.fetching.capabilities import get_or_detect_capabilities
    from brokers.polling.fetching.scrape import scrape_broker
    from brokers.polling.models import PollState
    from brokers.polling.pacing.plan import build_poll_plan
    from brokers.polling.pacing.poll_schedule import Tier
    from brokers.registry.connections import get_http_clients
    from brokers.registry.credentials import Secrets, encrypt_secrets
    from brokers.registry.models import Broker

    clear_broker_caches()  # They hold the clients of the previous version's broker.
    row = Broker(
        id=1,
        management_url=broker.management,
        username=broker.username,
        sealed=encrypt_secrets(Secrets(password=broker.password)),
    )
    clients = get_http_clients(row)
    found = get_or_detect_capabilities(clients, row, PollState(broker=row), now_ms())
    chosen = build_poll_plan(found.abilities, queues, 5000, packed=not clients.local)
    every: dict[str, int] = {}
    # Details include the consumers, so the two tiers are never fetched together.
    for due in (set(chosen.tiers) - {Tier.DETAILS}, {Tier.DETAILS}):
        for call in scrape_broker(clients, chosen, due).measures:
            assert not call.error, call.error
            every[call.what] = chosen.every_ms[Tier(call.tier)]
    definitions = {call.what: chosen.definitions_every_ms for call in fetch_definitions(clients).measures}
    return every | {what: every_ms for what, every_ms in definitions.items() if what not in every}, chosen.share
