"""The output of `manage.py up` on successful and failed starts."""

import re
import socket
import sqlite3
import subprocess
import sys
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from brokers.polling.state import Condition
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer, sign_in, start_dashboard
from tests.support.warren.stored_data import read_poll_facts, wait_for_condition

pytestmark = [pytest.mark.gate, pytest.mark.timeout(420)]
NOT_A_KEY = "not-a-key"


@pytest.fixture(scope="module")
def server(make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker) -> Iterator[DashboardServer]:
    """A running server that monitors a broker."""
    started = make_dashboard(brokers=(f"{any_broker.management_url}#quiet",))
    yield started
    started.stop()


def run_failing_start(data_dir: Path, **environment: str) -> str:
    """Return the output of a failing `up`. Raises AssertionError if it starts."""
    server = start_dashboard(data_dir, environment=environment, wait=False)
    try:
        assert server.process.wait(scale_timeout(120)) == 1
    except subprocess.TimeoutExpired:
        server.stop()
        raise AssertionError(f"It started:\n{server.log}") from None
    server.stop()  # stopping collects the remaining output
    assert "Traceback" not in server.log
    return server.log


def test_initial_password_is_printed_only_once(make_dashboard: Callable[..., DashboardServer]) -> None:
    server = make_dashboard(environment={"WARREN_ADMIN_PASSWORD": ""})
    wait_until(lambda: "Press Ctrl-C to stop." in server.log, 30, "it says that it is ready", lambda: server.log)
    found = re.search(r"Sign in as admin with the password (\S+)", server.log)
    assert found, server.log
    assert f"Warren is at {server.url}" in server.log
    session = sign_in(server, password=found.group(1))
    assert "Your password is temporary" in session.get(f"{server.url}/settings/members").text
    server.stop()

    again = make_dashboard(data_dir=server.data_dir, environment={"WARREN_ADMIN_PASSWORD": ""})
    wait_until(lambda: "Press Ctrl-C to stop." in again.log, 30, "it says that it is ready", lambda: again.log)
    assert "password" not in again.log
    sign_in(again, password=found.group(1))
    again.stop()


def test_brokers_are_registered_from_the_environment(
    make_dashboard: Callable[..., DashboardServer], any_broker: TestBroker
) -> None:
    user, password = any_broker.make_monitoring_user("/")
    scheme, rest = any_broker.management.split("://", 1)
    try:
        wrong = f"{scheme}://{user}:wrong@{rest}#watched"
        first = make_dashboard(brokers=(wrong, "ftp://somewhere#odd"))
        assert "Broker watched was added from WARREN_BROKERS." in first.log
        assert "URL 2 in WARREN_BROKERS is invalid." in first.log
        wait_until(
            lambda: (found := read_poll_facts(first.data_dir, "watched")) is not None and found.failures > 0,
            60,
            "the wrong password is refused",
            lambda: first.log,
        )
        first.stop()

        second = make_dashboard(data_dir=first.data_dir, brokers=(f"{scheme}://{user}:{password}@{rest}#watched",))
        assert "Broker watched was changed from WARREN_BROKERS." in second.log
        wait_for_condition(second.data_dir, "watched", Condition.LIVE, 120, lambda: second.log)
        assert password not in second.log
        assert "wrong" not in first.log
        second.stop()
    finally:
        any_broker.delete_user(user)


def test_routine_polling_logs_nothing(server: DashboardServer) -> None:
    first = newest_poll(server)
    wait_until(lambda: newest_poll(server) > first + 5, 60, "it polls", lambda: server.log)
    assert not [line for line in server.lines if line.startswith(("beat", "worker"))]


def newest_poll(server: DashboardServer) -> int:
    """Return the time of the latest poll in Unix seconds, or 0 before the first."""
    with sqlite3.connect(server.data_dir / "warren.sqlite3") as database:
        [(at_ms,)] = database.execute("SELECT max(last_ok_ms) FROM collect_pollstate").fetchall()
    return int(at_ms or 0) // 1000


def test_port_in_use_is_reported(tmp_path: Path) -> None:
    with socket.socket() as holder:
        holder.bind(("127.0.0.1", 0))
        holder.listen()
        port = holder.getsockname()[1]
        said = run_failing_start(tmp_path / "var", WARREN_PORT=str(port))
    assert f"Warren cannot listen on 127.0.0.1:{port}: Address already in use." in said
    assert "Choose another port or host with WARREN_PORT" in said


def test_second_start_reports_the_running_process(server: DashboardServer) -> None:
    said = run_failing_start(server.data_dir)
    assert f"Warren is already running on {server.data_dir} (process {server.process.pid}, {server.url})." in said
    server.wait_for()


def test_unusable_database_file_is_reported(tmp_path: Path) -> None:
    (tmp_path / "var" / "warren.sqlite3").mkdir(parents=True)
    said = run_failing_start(tmp_path / "var")
    assert f"Warren cannot use the database file {tmp_path / 'var' / 'warren.sqlite3'}" in said


def test_unusable_data_folder_is_reported(tmp_path: Path) -> None:
    (tmp_path / "var").write_text("a file")
    said = run_failing_start(tmp_path / "var" / "deeper")
    assert f"Warren cannot use its data folder {tmp_path / 'var' / 'deeper'}" in said
    assert "Set WARREN_DATA_DIR" in said


@pytest.mark.parametrize(
    ("name", "value", "detail"),
    [
        ("WARREN_LOG_LEVEL", "loud", "it must be DEBUG, INFO, WARNING or ERROR."),
        (
            "WARREN_DATABASE_URL",
            "postgresql+psycopg://warren:hush@db/warren",
            "WARREN_DATABASE_URL is not a valid URL.",
        ),
    ],
)
def test_invalid_log_level_or_database_url_is_reported(tmp_path: Path, name: str, value: str, detail: str) -> None:
    said = run_failing_start(tmp_path / "var", **{name: value})
    assert detail in said
    assert "Traceback" not in said
    assert "hush" not in said


def test_unreachable_database_error_hides_the_password(tmp_path: Path) -> None:
    address = "postgres://warren:very-secret@127.0.0.1:1/warren"
    said = run_failing_start(tmp_path / "var", WARREN_DATABASE_URL=address)
    assert "Warren cannot use the database warren on 127.0.0.1 (WARREN_DATABASE_URL)" in said
    assert "very-secret" not in said


@pytest.mark.parametrize(
    ("name", "value", "detail"),
    [
        ("WARREN_PORT", "eighty", "WARREN_PORT is 'eighty'; it must be a whole number."),
        ("WARREN_SECRET_KEYS", NOT_A_KEY, "Key 1 in WARREN_SECRET_KEYS is not a Fernet key"),
    ],
)
def test_invalid_port_or_secret_key_is_reported(name: str, value: str, detail: str, tmp_path: Path) -> None:
    said = run_failing_start(tmp_path / "var", **{name: value})
    assert detail in said


def test_commands_work_from_any_directory(tmp_path: Path, server: DashboardServer) -> None:
    done = subprocess.run(
        [sys.executable, str(Path(__file__).parents[3] / "manage.py"), "token", "create", "--user", "admin"],
        cwd=tmp_path,
        env=server.environment,
        capture_output=True,
        text=True,
        timeout=scale_timeout(60),
        check=True,
    )
    assert re.fullmatch(r"\S+", done.stdout.strip().splitlines()[-1])
