"""Tests on a small file system that really fills up: no corruption, a visible reason and automatic recovery."""

import os
import sqlite3
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from pathlib import Path

import pytest
import requests

from brokers.core.clock import now_ms
from brokers.metrics.series.codec import decode_snapshot
from brokers.polling.state import Condition
from tests.support.installs.downloads import skip_unavailable
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.postgres import Postgres
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer, sign_in
from tests.support.warren.stored_data import list_snapshot_times, wait_for_condition

SIZE_MIB = 192


@pytest.fixture
def small_disk() -> Iterator[Path]:
    with mount_small_disk(SIZE_MIB) as place:
        yield place


@contextmanager
def mount_small_disk(size_mib: int) -> Iterator[Path]:
    """Mount a file system. Not below pytest's own folder, which PostgreSQL's user may not enter."""
    if os.geteuid() != 0:
        skip_unavailable("Mounting a small disk requires root.")
    place = Path(tempfile.mkdtemp(prefix="warren-disk-"))
    done = subprocess.run(
        ["mount", "-t", "tmpfs", "-o", f"size={size_mib}m", "warren-test", str(place)],
        capture_output=True,
        text=True,
        check=False,
    )
    if done.returncode != 0:
        place.rmdir()
        skip_unavailable(f"Mounting a small disk failed: {done.stderr.strip()}")
    place.chmod(0o755)
    try:
        yield place
    finally:
        subprocess.run(["umount", "--lazy", str(place)], check=True)
        place.rmdir()


def fill(place: Path, leave_mib: float) -> Path:
    """Create a file that leaves only `leave_mib` MiB free, and return its path."""
    filler = place / "filler"
    free = os.statvfs(place)
    size = free.f_bavail * free.f_frsize - int(leave_mib * 2**20)
    with filler.open("ab") as file:
        while size > 0:
            try:
                size -= os.write(file.fileno(), bytes(min(size, 2**20)))
            except OSError:
                break
    return filler


@pytest.mark.faults
@pytest.mark.timeout(600)
def test_polling_pauses_while_the_disk_is_full(
    make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker, small_disk: Path
) -> None:
    data_dir = small_disk / "var"
    server = make_dashboard(data_dir, brokers=(f"{any_broker.management_url}#watched",))

    def tail_log() -> str:
        return server.log[-4000:]

    wait_for_condition(data_dir, "watched", Condition.LIVE, 120, tail_log)
    session = sign_in(server)
    pids = server.child_pids()

    def read_overview() -> str:
        return session.get(f"{server.url}/", timeout=scale_timeout(20)).text

    # Nearly full: polling stops before the last space is used, and every page says why.
    filler = fill(small_disk, 30)
    wait_until(lambda: "Warren’s disk is full" in read_overview(), 60, "Overview shows the full disk", tail_log)
    wait_until(lambda: "Data disk is full" in read_overview(), 90, "the system problem opens", tail_log)
    stopped = list_snapshot_times(data_dir, "watched")
    collector = session.get(f"{server.url}/settings/brokers", timeout=scale_timeout(20)).text
    assert "Disk full" in collector
    assert f"the disk for {data_dir} is nearly full" in collector
    checks = {
        one["name"]: one for one in requests.get(f"{server.url}/readyz", timeout=scale_timeout(10)).json()["checks"]
    }
    assert not checks["storage"]["ok"]
    assert "Polling has stopped" in server.log
    assert sign_in(server).get(f"{server.url}/", timeout=scale_timeout(20)).status_code == 200  # signing in still works

    # Full to the last byte, by somebody else: pages still show what is stored.
    fill(small_disk, 0)
    end = time.monotonic() + 8
    while time.monotonic() < end:
        assert session.get(f"{server.url}/", timeout=scale_timeout(20)).status_code == 200
        time.sleep(0.5)
    assert list_snapshot_times(data_dir, "watched") == stopped

    filler.unlink()
    freed_ms = now_ms()
    wait_until(
        lambda: sum(at_ms > freed_ms for at_ms in list_snapshot_times(data_dir, "watched")) >= 2,
        60,
        "it polls again",
        tail_log,
    )
    wait_until(lambda: "Warren’s disk is full" not in read_overview(), 30, "the broker has recovered", tail_log)
    # The system problem stays listed as Resolving for a minute.
    wait_until(lambda: "Data disk is full" not in read_overview(), 150, "the system problem is resolved", tail_log)
    assert server.child_pids() == pids
    server.stop()
    _assert_database_intact(data_dir / "warren.sqlite3", stopped)


@pytest.mark.faults
@pytest.mark.timeout(300)
def test_full_disk_stores_no_partial_poll(
    make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker, small_disk: Path
) -> None:
    data_dir = small_disk / "var"
    server = make_dashboard(data_dir, brokers=(f"{any_broker.management_url}#watched",))

    def tail_log() -> str:
        return server.log[-4000:]

    wait_for_condition(data_dir, "watched", Condition.LIVE, 120, tail_log)
    session = sign_in(server)
    # From plenty to nothing between two polls.
    filler = fill(small_disk, 0)
    stored = list_snapshot_times(data_dir, "watched")
    wait_until(
        lambda: "Warren’s disk is full" in session.get(f"{server.url}/", timeout=scale_timeout(20)).text,
        60,
        "Overview shows the full disk",
        tail_log,
    )
    filler.unlink()
    freed_ms = now_ms()
    wait_until(
        lambda: any(at_ms > freed_ms for at_ms in list_snapshot_times(data_dir, "watched")),
        60,
        "it polls again",
        tail_log,
    )
    server.stop()
    _assert_database_intact(data_dir / "warren.sqlite3", stored)


@pytest.mark.faults
@pytest.mark.timeout(300)
def test_full_postgresql_disk_is_detected(
    make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker, small_disk: Path, postgres: Postgres
) -> None:
    url = postgres.create_database()
    server = make_dashboard(brokers=(f"{any_broker.management_url}#watched",), environment={"WARREN_DATABASE_URL": url})
    place = small_disk / "tables"
    place.mkdir()
    # Only the growing table is on the small disk.
    small = postgres.move_tables(url, place, ["series_snapshot"])

    def tail_log() -> str:
        return server.log[-4000:]

    try:
        session = sign_in(server)

        def is_collector_running() -> bool:
            checks = {
                one["name"]: one
                for one in requests.get(f"{server.url}/readyz", timeout=scale_timeout(10)).json()["checks"]
            }
            return checks["collector"]["sentence"] == "Collector: running."

        def fetch_overview() -> str:
            return session.get(f"{server.url}/", timeout=scale_timeout(20)).text

        wait_until(is_collector_running, 60, "it polls", tail_log)
        filler = fill(small_disk, 0)
        wait_until(
            lambda: "disk is full" in fetch_overview() and "could not be stored" in fetch_overview(),
            120,
            "it says so",
            tail_log,
        )
        filler.unlink()
        wait_until(is_collector_running, 60, "it polls again", tail_log)
        wait_until(lambda: "disk is full" not in fetch_overview(), 30, "the fleet is well", tail_log)
    finally:
        server.stop()
        postgres.drop_database(url)
        postgres.drop_tablespace(small)


def _assert_database_intact(file: Path, times_ms: list[int]) -> None:
    """Assert that SQLite's integrity check passes and each snapshot exists once and can be decoded."""
    with closing(sqlite3.connect(file)) as database:
        assert database.execute("PRAGMA integrity_check").fetchall() == [("ok",)]
        rows = database.execute("SELECT at_ms, payload FROM series_snapshot").fetchall()
    assert len({at_ms for at_ms, _ in rows}) == len(rows)
    assert set(times_ms) <= {at_ms for at_ms, _ in rows}
    for at_ms, payload in rows:
        assert decode_snapshot(payload).at_ms == at_ms
