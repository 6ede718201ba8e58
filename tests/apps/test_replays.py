"""Real applications fail, are fixed and get a replay. Their handlers count what arrives."""

from __future__ import annotations

import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from brokers.jobs.models import LIVE, Job
from brokers.libraries import find_retry_queues
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from brokers.topology.reading import fetch_topology
from dashboard.accounts.models import Role
from dashboard.messages.queries.group_list import build_group_rows
from tests.brokers.collect.conftest import Poll, load_detail, read
from tests.messages.pages.test_queue_page import client_of
from tests.messages.replays.dialogs import Dialog
from tests.messages.replays.test_selections import url
from tests.support.builders import make_user
from tests.support.messages import Shop, run_job_inline
from tests.support.outcomes import wait_for_headline
from tests.support.scans import scan_queue
from tests.support.waiting import wait_until

__all__ = ["read"]
pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


class App(NamedTuple):
    commands: list[tuple[str, ...]]
    dead_letter_queue: str
    attempts: int
    groups: dict[str, int]
    retry_queues: tuple[str, ...] = ()
    group_page_text: str = "shipping"
    failed_again: str = "5 of 5 failed again"


SYMFONY = App(
    [("php", "tests/apps/symfony_app.php")],
    "failed",
    4,
    {"LogicException: No label": 3, "RuntimeException: No carrier for order …": 2},
    ("delay_orders_shipping_1000_retry",),
    "symfony_app.php",
)
APPS = {
    "celery": App(
        [(sys.executable, "-m", "tests.apps.celery_app", name) for name in ("shipping", "billing")],
        "shipping.dlq",
        4,
        {"Rejected by a consumer": 5},
        group_page_text="shop.process",
    ),
    "dramatiq": App(
        [(sys.executable, "-m", "tests.apps.dramatiq_app")],
        "shipping.XQ",
        3,
        {"ValidationError: … validation error for Parcel": 3, "CustomerError: Customer … not found": 2},
        ("shipping.DQ",),
        "in handle",
    ),
    "rascal": App([("node", "tests/apps/rascal/app.js")], "shipping.dlq", 3, {"invalid sku": 3, "db timeout": 2}),
    "symfony": SYMFONY,
    "symfony-json": SYMFONY._replace(commands=[("php", "tests/apps/symfony_app.php", "json")]),
}


def expect_calls(failed: int, handled: int) -> Counter[str]:
    counts = {"billing handled": 1, "shipping failed": failed, "shipping handled": handled}
    return Counter({f"{call} {order}": count for call, count in counts.items() for order in range(5)})


@pytest.mark.parametrize("app", APPS.values(), ids=APPS)
def test_replay_reaches_only_the_failed_handler_with_all_its_retries(
    app: App, watched_broker: Broker, vhost: str, shop: Shop, start_app: Callable[..., None], tmp_path: Path
) -> None:
    client = client_of(make_user("maya", Role.ADMINISTRATOR))

    def count_calls() -> Counter[str]:
        return Counter((tmp_path / "calls").read_text().splitlines())

    def wait_for_calls(wanted: Counter[str]) -> None:
        wait_until(lambda: count_calls() >= wanted, 90, "the handlers are called", lambda: str(count_calls()))
        assert count_calls() == wanted

    def scan_and_replay() -> Job:
        shop.wait(app.dead_letter_queue, 5)
        # Warren rescans by itself after messages fail again.
        for job in Job.objects.filter(state__in=LIVE):
            run_job_inline(job)
        scan = scan_queue(watched_broker, vhost, app.dead_letter_queue)
        rows = build_group_rows(scan)
        assert {row.summary.title: row.scanned.count for row in rows} == app.groups
        assert app.group_page_text in Dialog(client, rows[0].url).text
        dialog = Dialog(client, url(scan, "replay"))
        assert "5 messages will be sent to queue shipping" in dialog.text
        assert dialog.submit(do="start").status == 302
        return run_job_inline(Job.objects.latest("pk"))

    for command in app.commands:
        start_app(*command)
    wait_for_calls(expect_calls(app.attempts, 0))
    assert tuple(find_retry_queues("shipping", fetch_topology(watched_broker, vhost).queues)) == app.retry_queues

    # A replay before the fix loses nothing.
    wait_for_headline(scan_and_replay(), app.failed_again)
    wait_for_calls(expect_calls(2 * app.attempts, 0))

    (tmp_path / "FIXED").touch()
    wait_for_headline(scan_and_replay(), "5 sent, none failed again")
    wait_for_calls(expect_calls(2 * app.attempts, 1))
    assert [shop.count(queue) for queue in (app.dead_letter_queue, "shipping", "billing")] == [0, 0, 0]
    assert count_calls() == expect_calls(2 * app.attempts, 1)


def test_dramatiq_queues_are_recognized(
    watched_broker: Broker, vhost: str, start_app: Callable[..., None], tmp_path: Path, read: Poll
) -> None:
    start_app(*APPS["dramatiq"].commands[0])
    wait_until((tmp_path / "calls").read_text, 90, "the worker runs")
    read(watched_broker)
    assert load_detail(watched_broker, Kind.QUEUE, vhost, "shipping.XQ").is_dead_letter_queue
    assert load_detail(watched_broker, Kind.QUEUE, vhost, "shipping.DQ").delays_in_worker
