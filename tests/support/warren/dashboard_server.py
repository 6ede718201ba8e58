"""Runs `manage.py up` as a subprocess, with its own data folder and port."""

import hashlib
import json
import os
import re
import secrets
import shutil
import signal
import socket
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import psutil
import pytest
import requests

from dashboard.core.config.data_folder import DATABASE
from tests.support.installs.checkouts import get_python
from tests.support.installs.downloads import file_lock
from tests.support.rabbitmq.brokers import RUN_DIR, TestBroker
from tests.support.waiting import scale_timeout

_ROOT = Path(__file__).resolve().parents[3]
ADMIN = "admin"


@dataclass
class DashboardServer:
    """A running dashboard. `url` has no trailing slash, and `password` belongs to the user `admin`."""

    url: str
    password: str
    data_dir: Path
    environment: dict[str, str]
    process: subprocess.Popen[str]
    lines: list[str] = field(default_factory=list)
    # Browser session cookies by username.
    sessions: dict[str, Any] = field(default_factory=dict)
    # The checkout that the server runs from.
    root: Path = _ROOT
    # Collects `lines`.
    reader: threading.Thread | None = None

    @property
    def log(self) -> str:
        """The output of the server's processes so far."""
        return "".join(self.lines)

    def manage(self, *arguments: str, input_text: str | None = None, seconds: float = 60) -> str:
        """Run a management command on the server's data, and return its output. Raises AssertionError."""
        done = subprocess.run(
            [get_python(self.root), str(self.root / "manage.py"), *arguments],
            env=self.environment,
            cwd=self.root,
            capture_output=True,
            text=True,
            input=input_text,
            timeout=scale_timeout(seconds),
            check=False,
        )
        assert done.returncode == 0, f"manage.py {' '.join(arguments)}: {done.stdout}{done.stderr}"
        return done.stdout

    def token(self, user: str = ADMIN, seconds: float = 60) -> str:
        """Create an API token for a user."""
        return self.manage("token", "create", "--user", user, seconds=seconds).strip().splitlines()[-1].strip()

    def api(self, token: str) -> requests.Session:
        """Return a session that sends the token. It requires absolute URLs."""
        session = _create_session()
        session.headers["Authorization"] = f"Bearer {token}"
        return session

    def child_pids(self) -> dict[str, int]:
        """Return the PIDs of the web, worker and jobs processes, from the supervisor's status file."""
        told: dict[str, dict[str, int]] = json.loads((self.data_dir / "up.json").read_text())
        return told["children"]

    def children(self) -> dict[str, psutil.Process]:
        """Return the supervised processes by name. Raises psutil.NoSuchProcess if one has just exited."""
        return {name: psutil.Process(pid) for name, pid in self.child_pids().items()}

    def wait_for(self, path: str = "/healthz", seconds: float = 300) -> None:
        """Wait until a path returns 200. Raises AssertionError with the log on timeout or exit."""
        end = time.monotonic() + scale_timeout(seconds)
        while True:
            try:
                if requests.get(self.url + path, timeout=scale_timeout(5)).status_code == 200:
                    return
            except requests.RequestException:
                pass
            assert self.process.poll() is None, f"`up` ended with {self.process.returncode}:\n{self.log}"
            assert time.monotonic() < end, f"{path} did not answer within {seconds} s:\n{self.log}"
            time.sleep(0.1)

    def stop(self, number: int = signal.SIGTERM, seconds: float = 30) -> int:
        """Send a signal, wait for the process to exit and flush its output, and return the exit code."""
        if self.process.poll() is None:
            self.process.send_signal(number)
        try:
            code = self.process.wait(scale_timeout(seconds))
        except subprocess.TimeoutExpired:
            self.process.kill()
            raise
        if self.reader is not None:
            self.reader.join(scale_timeout(10))
        return code


def start_dashboard(
    data_dir: Path,
    *,
    brokers: tuple[str, ...] = (),
    environment: dict[str, str] | None = None,
    wait: bool = True,
    command: str = "up",
    root: Path | None = None,
) -> DashboardServer:
    """Start `manage.py up` (or `demo`).

    `brokers` are management URLs with credentials, which are registered at startup. `root` is another checkout to run.
    """
    root = root or _ROOT
    password = f"test-{secrets.token_hex(8)}"
    port = free_port()
    complete = {
        **_get_clean_environment(),
        "WARREN_DATA_DIR": str(data_dir),
        "WARREN_HOST": "127.0.0.1",
        "WARREN_PORT": str(port),
        "WARREN_ADMIN_PASSWORD": password,
        "WARREN_BROKERS": " ".join(brokers),
        "PYTHONUNBUFFERED": "1",
        **(environment or {}),
    }
    process = subprocess.Popen(
        [get_python(root), str(root / "manage.py"), command],
        env=complete,
        cwd=root,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
        errors="replace",
        start_new_session=True,
    )
    url = f"http://127.0.0.1:{complete['WARREN_PORT']}"
    server = DashboardServer(url, complete["WARREN_ADMIN_PASSWORD"], data_dir, complete, process, root=root)
    server.reader = threading.Thread(target=_collect_output, args=(process, server.lines), daemon=True)
    server.reader.start()
    if wait:
        try:
            server.wait_for()
        except AssertionError:
            server.stop()
            raise
    return server


def free_port() -> int:
    """Return an unused loopback port.

    The port is outside the ephemeral range, and is reserved among all test processes until this one exits.
    """
    while True:
        port = 20_000 + secrets.randbelow(12_000)
        with socket.socket() as probe, socket.socket(socket.AF_UNIX) as reservation, suppress(OSError):
            reservation.bind(f"\0warren-test-port-{port}")
            probe.bind(("127.0.0.1", port))
            reservation.detach()
            return port


def sign_in(server: DashboardServer, username: str = ADMIN, password: str | None = None) -> requests.Session:
    """Sign in through the form, and return the session with its cookies."""
    session = _create_session()
    page = session.get(server.url + "/", timeout=scale_timeout(60))
    found = re.search(r'name="csrfmiddlewaretoken" value="([^"]+)"', page.text)
    assert found, page.text[:2000]
    answer = session.post(
        page.url,
        data={
            "username": username,
            "password": password or server.password,
            "csrfmiddlewaretoken": found.group(1),
        },
        headers={"Referer": page.url},
        timeout=scale_timeout(60),
    )
    assert answer.ok, answer.text[:2000]
    assert any(cookie.name.endswith("sessionid") for cookie in session.cookies), answer.text[:2000]
    return session


def _create_session() -> requests.Session:
    """Return a session without keep-alive, which would race with the server closing idle connections."""
    session = requests.Session()
    session.headers["Connection"] = "close"
    return session


def _prepare_data_dir(data_dir: Path) -> None:
    """Fill a data folder with a migrated database and collected static files."""
    template = _run_once(Path(os.environ[RUN_DIR]) / "prepared", "prepare", "--files-only")
    ignored = shutil.ignore_patterns("done", "secret-keys", "celery", f"{DATABASE}*")
    shutil.copytree(template, data_dir, dirs_exist_ok=True, ignore=ignored)
    copy_migrated_database(data_dir / DATABASE)


def copy_migrated_database(target: Path) -> None:
    shutil.copyfile(migrate_once(), target)


def migrate_once() -> Path:
    """Return an empty database. It is kept between test runs until a migration or a dependency changes."""
    sources = [
        _ROOT / "requirements.txt",
        _ROOT / "dashboard/settings.py",
        _ROOT / "dashboard/install/empty_database.py",
    ]
    sources += sorted(file for app in ("brokers", "dashboard") for file in _ROOT.glob(f"{app}/**/migrations/*.py"))
    digest = hashlib.sha256(b"".join(bytes(file) + file.read_bytes() for file in sources)).hexdigest()[:16]
    template = _run_once(_ROOT / ".pytest_cache" / f"database-{digest}", "migrate", "--verbosity=0")
    return template / DATABASE


def _run_once(folder: Path, *command: str) -> Path:
    """Run a management command on a data folder, once for all workers, and return that folder."""
    folder.parent.mkdir(exist_ok=True)
    with file_lock(folder.with_suffix(".lock")):
        if not (folder / "done").exists():
            environment = _get_clean_environment() | {"WARREN_DATA_DIR": str(folder)}
            subprocess.run([sys.executable, str(_ROOT / "manage.py"), *command], env=environment, cwd=_ROOT, check=True)
            (folder / "done").touch()
    return folder


def _get_clean_environment() -> dict[str, str]:
    return {name: value for name, value in os.environ.items() if not name.startswith(("WARREN_", "DJANGO_"))}


@pytest.fixture(scope="module")
def make_dashboard(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Callable[..., DashboardServer]]:
    """Return a factory that wraps `start_dashboard`, with a new prepared data folder by default.

    Its servers are stopped at the end of the test module.
    """
    started: list[DashboardServer] = []

    def start_server(data_dir: Path | None = None, **arguments: Any) -> DashboardServer:
        if data_dir is None:
            data_dir = tmp_path_factory.mktemp("dashboard")
            if "WARREN_DATABASE_URL" not in (arguments.get("environment") or {}):
                _prepare_data_dir(data_dir)
        server = start_dashboard(data_dir, **arguments)
        started.append(server)
        return server

    yield start_server
    for server in started:
        server.stop()


@pytest.fixture(scope="module")
def dashboard_server(make_dashboard: Callable[..., DashboardServer]) -> Iterator[DashboardServer]:
    """A dashboard with no brokers yet, for the tests of one module."""
    server = make_dashboard()
    yield server
    server.stop()


@pytest.fixture(scope="session")
def shop_dashboard(any_broker: TestBroker, tmp_path_factory: pytest.TempPathFactory) -> Iterator[DashboardServer]:
    """The dashboard shared by all tests of a worker. It monitors `any_broker` as broker 1, `shop`.

    A test may change only its own vhost, rules and users.
    """
    data_dir = tmp_path_factory.mktemp("shop-dashboard")
    _prepare_data_dir(data_dir)
    settings = {
        "WARREN_BROKER_CONFIG": json.dumps([{"name": "shop", **any_broker.warren_settings}]),
        "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32",
    }
    if base_path := os.environ.get("WARREN_TEST_BASE_PATH"):
        from tests.support.servers.services import behind_nginx  # noqa: PLC0415 - that module imports this one

        with behind_nginx(data_dir, "", base_path, **settings) as server:
            yield server
        return
    server = start_dashboard(data_dir, environment=settings)
    yield server
    server.stop()


def _collect_output(process: subprocess.Popen[str], lines: list[str]) -> None:
    assert process.stdout is not None
    lines.extend(process.stdout)
