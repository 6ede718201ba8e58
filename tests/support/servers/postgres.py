"""Runs a test session's own PostgreSQL cluster in a temporary folder, on a Unix socket.

PostgreSQL refuses to run as root, so root runs it as an unprivileged user. The cluster exits with the process that
started it, even if that process is killed.
"""

import os
import pwd
import secrets
import shutil
import signal
import subprocess
import tempfile
import time
from collections.abc import Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from urllib.parse import quote

import psycopg
import pytest

from dashboard.install.supervisor.portability import request_signal_on_parent_exit
from tests.support.installs.downloads import skip_unavailable
from tests.support.waiting import scale_timeout

OWNER = "warren"
_PORT = 5432  # names the socket; nothing listens on the network
MISSING = "No PostgreSQL server. `.ci/run` installs it if it has permission."


def find_binaries() -> Path | None:
    """Return the newest Debian PostgreSQL's bin folder, falling back to the server on PATH."""
    found = sorted(Path("/usr/lib/postgresql").glob("*/bin/postgres"), key=lambda path: int(path.parts[-3]))
    if found:
        return found[-1].parent
    program = shutil.which("postgres")
    return Path(program).resolve().parent if program else None


class Postgres:
    """A PostgreSQL cluster that keeps its data when it is killed and restarted."""

    def __init__(self, folder: Path, binaries: Path, *, durable: bool = False) -> None:
        self.folder = folder
        self.data = folder / "data"
        self._binaries = binaries
        self._durable = durable
        self._user = _get_unprivileged_user()
        self._server: subprocess.Popen[bytes] | None = None

    def start(self) -> None:
        """Start the server, running initdb if necessary. Raises AssertionError with the log on failure."""
        if not (self.data / "PG_VERSION").exists():
            self._run_initdb()
        # A killed postmaster leaves its lock file, and its backends may still be exiting.
        with (self.folder / "log").open("ab") as log:
            self._server = subprocess.Popen(
                [
                    str(self._binaries / "postgres"),
                    *("-D", str(self.data), "-k", str(self.folder), "-p", str(_PORT)),
                    *("-c", "listen_addresses=", "-c", "max_connections=60", "-c", "shared_buffers=32MB"),
                    *(() if self._durable else ("-c", "fsync=off", "-c", "synchronous_commit=off")),
                ],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=subprocess.STDOUT,
                preexec_fn=partial(_exit_with_parent, os.getpid()),  # noqa: PLW1509 - it calls into libc alone
                start_new_session=True,
                **self._build_popen_options(),
            )
        self.wait()

    def wait(self, seconds: float = 60) -> None:
        """Wait until the server accepts queries, including after crash recovery. Raises AssertionError."""
        end = time.monotonic() + scale_timeout(seconds)
        while True:
            try:
                self._execute_as_admin("SELECT 1")
                return
            except psycopg.OperationalError:
                ended = self._server is None or self._server.poll() is not None or time.monotonic() > end
            if ended:
                raise AssertionError(f"PostgreSQL does not answer: {self.read_log_tail()}")
            time.sleep(0.05)

    def read_log_tail(self) -> str:
        return (self.folder / "log").read_text(errors="replace")[-3000:]

    def create_database(self) -> str:
        """Create an empty database, and return its URL for WARREN_DATABASE_URL."""
        name = f"warren_{secrets.token_hex(4)}"
        self._execute_as_admin(f'CREATE DATABASE "{name}"')
        return self.url(name)

    def drop_database(self, url: str) -> None:
        """Drop a database, even if clients are connected."""
        self._execute_as_admin(f'DROP DATABASE "{url.rsplit("/", 1)[1]}" WITH (FORCE)')

    def move_tables(self, url: str, place: Path, tables: Sequence[str]) -> str:
        """Move tables to a new tablespace in an empty folder, and return its name for the caller to drop."""
        name = f"small_{secrets.token_hex(4)}"
        if self._user is not None:
            os.chown(place, self._user.pw_uid, self._user.pw_gid)
        self._execute_as_admin(f"CREATE TABLESPACE {name} LOCATION '{place}'")
        for table in tables:
            self._execute_as_admin(f"ALTER TABLE {table} SET TABLESPACE {name}", url.rsplit("/", 1)[1])
        return name

    def drop_tablespace(self, name: str) -> None:
        self._execute_as_admin(f"DROP TABLESPACE {name}")

    def url(self, database: str) -> str:
        return f"postgres://{OWNER}@{quote(str(self.folder), safe='')}:{_PORT}/{database}"

    def cut_connections(self) -> int:
        """Terminate all client connections, as a network failure would, and return their number."""
        query = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity WHERE backend_type = 'client backend'"
        return int(self._execute_as_admin(f"{query} AND pid <> pg_backend_pid()"))

    def backends(self) -> list[int]:
        """Return the PIDs of the client backends."""
        query = "SELECT coalesce(string_agg(pid::text, ' '), '') FROM pg_stat_activity"
        found = str(
            self._execute_as_admin(f"{query} WHERE backend_type = 'client backend' AND pid <> pg_backend_pid()")
        )
        return [int(pid) for pid in found.split()]

    @property
    def postmaster(self) -> int:
        """The server's PID."""
        assert self._server is not None
        return self._server.pid

    def kill(self) -> None:
        """Send SIGKILL to the postmaster, and wait until its children have exited too."""
        if self._server is not None:
            self._server.kill()
            self._server.wait(scale_timeout(15))
            _wait_for_group(self._server.pid)
            self._server = None

    def stop(self) -> None:
        """Shut down gracefully."""
        if self._server is not None:
            if self._server.poll() is None:
                self._server.send_signal(signal.SIGINT)  # "fast" shutdown, which disconnects clients
            try:
                self._server.wait(scale_timeout(20))
            except subprocess.TimeoutExpired:
                self._server.send_signal(signal.SIGQUIT)
                self._server.wait(scale_timeout(20))
            self._server = None

    def remove(self) -> None:
        """Stop the server and delete the cluster."""
        self.stop()
        shutil.rmtree(self.folder, ignore_errors=True)

    def _run_initdb(self) -> None:
        self.folder.mkdir(parents=True, exist_ok=True)
        if self._user is not None:
            os.chown(self.folder, self._user.pw_uid, self._user.pw_gid)
        self.folder.chmod(0o700)
        done = subprocess.run(
            [
                str(self._binaries / "initdb"),
                *("-D", str(self.data), "-U", OWNER, "--auth=trust", "--encoding=UTF8", "--locale=C"),
                *(() if self._durable else ("--no-sync",)),
            ],
            capture_output=True,
            text=True,
            check=False,
            **self._build_popen_options(),
        )
        assert done.returncode == 0, f"initdb failed: {done.stdout}{done.stderr}"

    def _build_popen_options(self) -> dict[str, object]:
        base: dict[str, object] = {"cwd": self.folder}
        if self._user is None:
            return base
        return {**base, "user": self._user.pw_uid, "group": self._user.pw_gid, "extra_groups": []}

    def _execute_as_admin(self, statement: str, database: str = "postgres") -> object:
        with psycopg.connect(
            host=str(self.folder), port=_PORT, user=OWNER, dbname=database, autocommit=True, connect_timeout=10
        ) as connection:
            cursor = connection.execute(statement)  # type: ignore[arg-type]
            row = cursor.fetchone() if cursor.description else None
            return row[0] if row else None


def make_cluster(*, durable: bool = False) -> Postgres:
    """Start a cluster in a new folder, with fsync if `durable`. Skips the test without PostgreSQL."""
    binaries = find_binaries()
    if binaries is None:
        skip_unavailable(MISSING)
    # pytest's own folder won't do, because socket paths are limited to 107 characters and only its owner can enter it.
    cluster = Postgres(Path(tempfile.mkdtemp(prefix="warren-pg-")), binaries, durable=durable)
    try:
        cluster.start()
    except BaseException:
        cluster.remove()
        raise
    return cluster


@pytest.fixture(scope="session")
def postgres() -> Iterator[Postgres]:
    """The session's cluster. Tests call `postgres.create_database()` to get their own database."""
    cluster = make_cluster()
    yield cluster
    cluster.remove()


@pytest.fixture(params=["sqlite", "postgresql"])
def database_url(request: pytest.FixtureRequest) -> str:
    """An empty database's WARREN_DATABASE_URL. The test runs on both SQLite and PostgreSQL."""
    if request.param == "sqlite":
        return ""
    make: Callable[[], str] = request.getfixturevalue("postgres").create_database
    return make()


def _get_unprivileged_user() -> pwd.struct_passwd | None:
    """Return the user that root runs the server as, or None if this process isn't root."""
    return pwd.getpwnam("nobody") if os.geteuid() == 0 else None


def _exit_with_parent(parent: int) -> None:
    request_signal_on_parent_exit(signal.SIGQUIT)
    if os.getppid() != parent:
        os._exit(1)


def _wait_for_group(group: int, seconds: float = 20) -> None:
    end = time.monotonic() + scale_timeout(seconds)
    while time.monotonic() < end:
        try:
            os.killpg(group, 0)
        except ProcessLookupError, PermissionError:
            return
        time.sleep(0.02)
