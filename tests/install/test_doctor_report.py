"""The output of `warren doctor`. The tests stand in for the web, worker and beat processes."""

import sqlite3
import time
from collections.abc import Iterator
from io import StringIO
from typing import Any

import pytest
from django.core.management import call_command
from django.db import connection

from brokers.jobs.models import Job, JobState
from brokers.jobs.worker import Worker
from brokers.polling.models import PollState
from dashboard.install.checks import broker_check, process_health, service_checks
from tests.brokers.jobs.conftest import make_worker, worker
from tests.support.builders import make_broker
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated.misbehaving import misbehaving_server, respond_with
from tests.support.waiting import wait_until

__all__ = ["make_worker", "worker"]

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.fixture(autouse=True)
def _running(settings: Any, monkeypatch: pytest.MonkeyPatch, worker: Worker) -> Iterator[None]:
    def deliver(arguments: tuple[int], **_: object) -> None:
        process_health.answer(*arguments)
        worker.start_waiting_jobs()
        wait_until(Job.objects.filter(state=JobState.DONE).exists, 60, "the doctor's job is done")

    monkeypatch.setattr(process_health.answer, "apply_async", deliver)
    monkeypatch.setattr(broker_check, "_SECONDS", 60.0)
    monkeypatch.setattr(sqlite3, "sqlite_version_info", (3, 51, 3))
    with misbehaving_server(respond_with({})) as web:
        settings.WARREN_HOST, settings.WARREN_PORT, settings.WARREN_LEAST_ROOM_MB = "127.0.0.1", web.port, 0
        yield


def run_failing_doctor() -> str:
    """Run `warren doctor`, expect exit status 1, and return its output."""
    out = StringIO()
    with pytest.raises(SystemExit, match="1"):
        call_command("doctor", stdout=out)
    return out.getvalue()


def test_healthy_report_has_one_line_per_component(any_broker: TestBroker) -> None:
    register_test_broker(any_broker, "shop")
    out = StringIO()
    call_command("doctor", stdout=out)
    *lines, _, verdict = out.getvalue().splitlines()
    parts = ["Settings", "Data folder", "Database", "Redis", "Migrations", "Keys", "Clock"]
    parts += ["web", "worker", "jobs", "beat"]
    parts += [
        "Tasks",
        "Channels",
        "Backups",
        "Data disk",
        "API tokens",
        "Heartbeat",
        "shop",
        "Warren's objects on shop",
    ]
    # Other tests leave objects on the shared broker, and each object has a line.
    marked = [f"{'note' if part in {'Channels', 'Heartbeat'} else 'ok':7}{part}" for part in parts]
    assert list(dict.fromkeys(line.partition(":")[0] for line in lines)) == marked
    assert verdict == "All checks passed."
    assert not Job.objects.exists()


@pytest.mark.skipif(connection.vendor != "sqlite", reason="a bug of SQLite")
def test_sqlite_with_the_wal_reset_bug_is_only_a_warning(monkeypatch: pytest.MonkeyPatch) -> None:
    fixed = [(3, 44, 6), (3, 50, 7), (3, 51, 3), (3, 53, 0)]
    affected = [(3, 40, 1), (3, 44, 5), (3, 46, 1), (3, 50, 6), (3, 51, 2)]
    for version in fixed + affected:
        monkeypatch.setattr(sqlite3, "sqlite_version_info", version)
        assert any(service_checks.check_sqlite_version()) == (version in affected), version
    out = StringIO()
    call_command("doctor", stdout=out)
    assert "warn   SQLite: " in out.getvalue()
    assert out.getvalue().endswith("All checks passed.\nSee the warning above.\n")


def test_report_mentions_rejected_credentials() -> None:
    with misbehaving_server(respond_with({"error": "not_authorized", "reason": "Login failed"}, 401)) as server:
        make_broker("shop", management_url=server.url)
        make_broker("resting", management_url=server.url, paused=True)
        report = run_failing_doctor()
    assert "wrong  shop: Sign-in: " in report
    assert "resting" not in report
    assert report.endswith("\n1 check failed.\n")


def test_report_suggests_fixes_for_failures(settings: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("WARREN_PROT", "8001")
    settings.DEBUG, settings.WARREN_LEAST_ROOM_MB = True, 10**12
    with misbehaving_server(respond_with({})) as server:
        make_broker("resting", management_url=server.url, paused=True)
        PollState.objects.update(last_ok_ms=(time.time() + 3600) * 1000)
        report = run_failing_doctor()
    assert "WARREN_PROT is not a Warren setting and has no effect.\n       → Did you mean WARREN_PORT?" in report
    assert "wrong  Settings: WARREN_DEBUG is enabled" in report
    assert f"wrong  Data folder: {settings.WARREN_DATA_DIR} has only" in report
    assert "wrong  Clock: The last poll's timestamp is" in report
    assert "ok     Brokers: No brokers are being polled." in report
    assert report.count("→") == 4 + ("warn   Data disk:" in report)  # only with SQLite
    assert report.endswith("\n4 checks failed.\n")
