"""How fast a failure group's page loads from a stored scan, compared with reading the queue again.

Fills a queue on a real broker with 8 kinds of failures, scans it with masking rules enabled, and requests each page
through Django's full middleware stack.
"""

import argparse
import statistics
import time
from collections.abc import Callable
from functools import partial

from django.conf import settings
from django.core.management import call_command

from benchmarks.support.isolation import set_up_django, working_folder
from tests.support.rabbitmq.brokers import TestBroker, get_test_broker, list_broker_versions


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--messages", type=int, default=50_000)
    parser.add_argument("--requests", type=int, default=15, help="requests for each page")


def run(options: argparse.Namespace) -> None:
    with working_folder("warren-group-page-") as folder:
        set_up_django(folder, "ERROR")
        call_command("migrate", verbosity=0)
        settings.STORAGES["staticfiles"]["BACKEND"] = "django.contrib.staticfiles.storage.StaticFilesStorage"
        broker = get_test_broker(list_broker_versions()[-1])
        vhost = broker.make_vhost("group-page")
        try:
            _measure_pages(broker, vhost, options.messages, options.requests)
        finally:
            broker.delete_vhost(vhost)


def _measure_pages(test_broker: TestBroker, vhost: str, messages: int, requests: int) -> None:
    from django.test import Client

    from brokers.messages.content.models import MaskingRule
    from brokers.messages.index.selection import Selection
    from brokers.messages.reading.peek.peeking import peek_queue
    from dashboard.accounts.models import Role
    from dashboard.messages.queries.group_list import build_group_rows
    from dashboard.messages.queries.selected import get_scan_messages_url
    from tests.messages.pages.conftest import register_queue
    from tests.support.builders import make_user
    from tests.support.messages.dead_letters import Shop, register_test_broker
    from tests.support.messages.scans import fill_with_failures, scan_queue

    shop, broker = Shop(test_broker, vhost), register_test_broker(test_broker)
    count = fill_with_failures(shop, messages)
    shop.close()
    register_queue(broker, vhost, "dead")
    MaskingRule.objects.create(kind="field", pattern="email")
    read_ms, _ = _time_call(lambda: peek_queue(broker, vhost, "dead", count, each=lambda _: None))
    started = time.perf_counter()
    scan = scan_queue(broker, vhost)
    print(f"Reading {count:,} messages from RabbitMQ {test_broker.version}: {read_ms / 1000:.1f} s")
    print(f"Scanning {scan.count:,}: {time.perf_counter() - started:.1f} s, {scan.stored_bytes / 2**20:.1f} MiB stored")
    assert scan.count == count, scan.limit_reason

    client = Client(HTTP_HOST="localhost")
    client.force_login(make_user("maya", Role.ADMINISTRATOR))

    def load_page(url: str) -> None:
        response = client.get(url)
        assert response.status_code == 200, (url, response.status_code)

    rows = build_group_rows(scan)
    pages = {
        "Baseline: empty replay list": "/replays",
        f"Largest group ({rows[0].scanned.count:,})": rows[0].url,
        f"Smallest group ({rows[-1].scanned.count:,})": rows[-1].url,
        "The queue's groups": rows[0].queue_url,
        "Last page of messages": get_scan_messages_url(scan, Selection()) + "&page=1000000",
        "Search in all messages": get_scan_messages_url(scan, Selection(text=f"ORD-{count - 1}")),
    }
    print(f"{'Page':<30}{'first, ms':>11}{'median, ms':>12}{'CPU, ms':>9}{'x baseline':>12}{'x reading':>11}")
    medians: list[float] = []
    for name, url in pages.items():
        (first, _), *others = [_time_call(partial(load_page, url)) for _ in range(requests + 1)]
        median, cpu = (statistics.median(column) for column in zip(*others, strict=True))
        medians.append(median)
        print(
            f"{name:<30}{first:>11.0f}{median:>12.0f}{cpu:>9.0f}{median / medians[0]:>12.1f}{median / read_ms:>11.3f}"
        )


def _time_call(function: Callable[[], object]) -> tuple[float, float]:
    """Return the wall time and the CPU time of a call, in milliseconds."""
    wall, cpu = time.perf_counter(), time.process_time()
    function()
    return (time.perf_counter() - wall) * 1000, (time.process_time() - cpu) * 1000
