"""Runs the storage tests and an end-to-end check on PostgreSQL."""

import os
import subprocess
import sys
import time
from collections.abc import Callable
from pathlib import Path

import pytest
import requests

from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.postgres import Postgres
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer, sign_in

_ROOT = Path(__file__).resolve().parents[3]
# Tests that use the database and need no broker.
_STORED = [
    *(
        f"tests/brokers/metrics/series/test_{name}.py"
        for name in ("read", "reference", "upkeep", "retention", "latest_snapshot")
    ),
    "tests/brokers/registry/test_slots.py",
    "tests/install/test_long_history.py",
    *(f"tests/alerts/test_{name}.py" for name in ("composing", "delivery", "failing_channels")),
    *(f"tests/problems/system/test_{name}.py" for name in ("tasks", "channels", "pages")),
    "tests/brokers/polling/test_claims.py",
    "tests/charts/dashboards/test_dashboards.py",
    "tests/brokers/jobs/test_leases.py",
    "tests/brokers/jobs/periodic",
    "tests/brokers/jobs/test_lifecycle.py",
    "tests/shell/live/test_snapshot_watcher.py",
]


@pytest.mark.slow
@pytest.mark.timeout(900)
def test_storage_tests_pass_on_postgresql(postgres: Postgres) -> None:
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("WARREN_", "PYTEST_"))}
    done = subprocess.run(
        [sys.executable, "-m", "pytest", *_STORED, "-q", "-p", "no:cacheprovider", "-x"],
        env={**clean, "WARREN_TEST_DATABASE_URL": postgres.create_database()},
        cwd=_ROOT,
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-6000:] + done.stderr[-2000:]
    assert " passed" in done.stdout


@pytest.mark.timeout(240)
def test_warren_collects_and_serves_pages_on_postgresql(
    make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker, postgres: Postgres
) -> None:
    server = make_dashboard(
        brokers=(f"{any_broker.management_url}#watched",),
        environment={"WARREN_DATABASE_URL": postgres.create_database()},
    )
    assert not (server.data_dir / "warren.sqlite3").exists()
    api = server.api(server.token())

    def count_points() -> int:
        broker_id = api.get(f"{server.url}/api/v1/brokers", timeout=scale_timeout(10)).json()["items"][0]["id"]
        answer = api.get(
            f"{server.url}/api/v1/brokers/{broker_id}/series",
            params={"kind": "broker", "metrics": "ready", "from": time.time() - 600},
            timeout=scale_timeout(10),
        )
        assert answer.ok, answer.text
        values = next(iter(answer.json()["values"].values()))
        return sum(value is not None for value in values)

    wait_until(lambda: count_points() >= 1, 60, "there is a first point", lambda: server.log)
    before = count_points()
    wait_until(lambda: count_points() > before, 60, "history grows", lambda: server.log)

    def is_ready() -> bool:
        answer = requests.get(f"{server.url}/readyz", timeout=scale_timeout(10))
        assert answer.status_code == 200
        return all(check["ok"] for check in answer.json()["checks"])

    wait_until(is_ready, 60, "all is ready", lambda: server.log)
    page = sign_in(server).get(f"{server.url}/", timeout=scale_timeout(20))
    assert page.status_code == 200
    assert "watched" in page.text
    # A dropped connection loses at most the poll in progress.
    assert postgres.cut_connections() > 0
    before = count_points_with_retry(count_points)
    wait_until(
        lambda: count_points_with_retry(count_points) > before, 60, "history grows after the cut", lambda: server.log
    )
    assert "Traceback" not in server.log, server.log


def count_points_with_retry(points: Callable[[], int]) -> int:
    """Call `points`, retrying the errors that dropped database connections cause."""
    end = time.monotonic() + scale_timeout(20)
    while True:
        try:
            return points()
        except AssertionError, KeyError, requests.RequestException:
            if time.monotonic() > end:
                raise
            time.sleep(0.2)
