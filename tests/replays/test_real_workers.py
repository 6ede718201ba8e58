"""Tasks that real Celery and Dramatiq workers dead-letter are grouped, and succeed when they are replayed."""

from __future__ import annotations

import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from urllib.parse import urlsplit

import pytest

from brokers.jobs.models import LIVE, Job
from brokers.messages.models import Scan
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.queries.messages.group_list import build_group_rows
from tests.collect.conftest import Poll, load_detail, read
from tests.message_pages.test_queue_page import client_of
from tests.replays.dialogs import Dialog
from tests.replays.test_selections import url
from tests.support.brokers import TestBroker
from tests.support.builders import make_user
from tests.support.letters import Shop, run_job_inline
from tests.support.scans import scan_queue
from tests.support.waiting import wait_until

__all__ = ["read"]
pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


@pytest.fixture
def start_worker(any_broker: TestBroker, vhost: str, tmp_path: Path) -> Iterator[Callable[[str], None]]:
    processes: list[subprocess.Popen[bytes]] = []
    host = urlsplit(any_broker.amqp).netloc.rpartition("@")[2]
    broker_url = f"amqp://{any_broker.username}:{any_broker.password}@{host}/{vhost}"
    environment = os.environ | {"WORKER_BROKER": broker_url, "WORKER_DIRECTORY": str(tmp_path)}
    environment.pop("DJANGO_SETTINGS_MODULE", None)

    def start(module: str) -> None:
        command = [sys.executable, "-m", f"tests.replays.workers.{module}"]
        processes.append(subprocess.Popen(command, env=environment, cwd=Path(__file__).parents[2]))

    yield start
    for process in processes:
        process.kill()
        process.wait()


def replay_and_wait(scan: Scan, directory: Path) -> None:
    """Fix the bug, replay everything through the dialog, and wait until the worker has run each task."""
    (directory / "FIXED").touch()
    dialog = Dialog(client_of(make_user("root", Role.ADMINISTRATOR)), url(scan, "replay"))
    assert dialog.button == "Replay 5 messages"
    assert "5 messages will be sent to queue payments" in dialog.text
    assert dialog.submit(do="start").status == 302
    assert run_job_inline(Job.objects.get(state__in=LIVE)).sentence == "5 sent."
    wait_until(lambda: len(list(directory.glob("charged-*"))) == 5, 60, "the tasks succeed")


def test_failed_celery_tasks_are_grouped_and_replayed(
    watched_broker: Broker, vhost: str, shop: Shop, start_worker: Callable[[str], None], tmp_path: Path
) -> None:
    shop.channel.queue_declare("payments.dlq", durable=True)
    start_worker("celery_app")
    shop.wait("payments.dlq", 5, 180)
    scan = scan_queue(watched_broker, vhost, "payments.dlq")
    # Celery rejects a task without adding the exception, so tasks are grouped by name.
    [group] = build_group_rows(scan)
    assert (group.summary.title, group.scanned.count) == ("Rejected by a consumer", 5)
    assert "shop.charge" in Dialog(client_of(make_user("maya", Role.ADMINISTRATOR)), group.url).text
    replay_and_wait(scan, tmp_path)
    assert shop.count("payments.dlq") == 0


def test_failed_dramatiq_tasks_are_grouped_and_replayed(
    watched_broker: Broker, vhost: str, shop: Shop, start_worker: Callable[[str], None], tmp_path: Path, read: Poll
) -> None:
    shop.channel.queue_declare("payments.XQ", durable=True, arguments={"x-message-ttl": 7 * 86_400_000})
    start_worker("dramatiq_app")
    shop.wait("payments.XQ", 5, 180)
    read(watched_broker)
    assert load_detail(watched_broker, Kind.QUEUE, vhost, "payments.XQ").is_dead_letter_queue
    assert load_detail(watched_broker, Kind.QUEUE, vhost, "payments.DQ").delays_in_worker
    scan = scan_queue(watched_broker, vhost, "payments.XQ")
    groups = {row.summary.title: row for row in build_group_rows(scan)}
    assert {title: row.scanned.count for title, row in groups.items()} == {
        "KeyError: …": 3,
        "CardDeclinedError: Card declined for order …": 2,
    }
    page = Dialog(client_of(make_user("maya", Role.ADMINISTRATOR)), groups["KeyError: …"].url)
    assert "in charge" in page.text
    replay_and_wait(scan, tmp_path)
    assert shop.count("payments.XQ") == 0
