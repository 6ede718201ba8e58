"""A real `warren up` restarts each kind of hung process, but not one that is waiting for PostgreSQL or Redis."""

import re
import time
from collections.abc import Callable, Iterator

import psutil
import pytest

from dashboard.common.process_checks import probe_results
from tests.support.servers.postgres import Postgres, make_cluster
from tests.support.servers.services import plain_redis
from tests.support.waiting import wait_until
from tests.support.warren.dashboard_server import DashboardServer, free_port
from tests.support.warren.processes import list_process_tree

pytestmark = [pytest.mark.faults, pytest.mark.timeout(900)]

# Each forked process runs the code that a test leaves for it in the data folder.
SITECUSTOMIZE = """
import os, pathlib, threading, time

def hang_here(*_, **__):
    threading.Event().wait()

def run_planted_code():
    path = pathlib.Path(os.environ["WARREN_DATA_DIR"], f"{os.getpid()}.py")
    while not (path.exists() and path.read_text()):
        time.sleep(1)
    exec(path.read_text(), globals())

os.register_at_fork(after_in_child=lambda: threading.Thread(target=run_planted_code, daemon=True).start())
"""
# Process → (planted code, logged reason). The three processes hang at once, because each restart takes over a minute.
MAIN_LOOPS = {
    "worker": ("from dashboard.beat import Scheduler; Scheduler.tick = hang_here", "The beat loop is stuck."),
    "jobs": (
        "from dashboard.core.config.file_transport import Channel; Channel._get = hang_here",
        "The jobs loop is stuck.",
    ),
    "web": (
        "from dashboard.core.request_handler import RequestHandler; RequestHandler.get_response = hang_here",
        "The request loop is stuck.",
    ),
}
OTHER_HANGS = {
    "worker": (
        (
            "from dashboard.common.process_checks import probe_results; write = probe_results.write_result\n"
            "probe_results.write_result = lambda *arguments: write(*arguments[:3], 'Tasks are stuck.')"
        ),
        "Tasks are stuck.",
    ),
    "jobs": ("import signal; os.kill(os.getpid(), signal.SIGSTOP)", "has not responded"),
    "web": (
        "from dashboard.shell.live.threads import THREADS, pool; pool.map(hang_here, range(THREADS))",
        "The live update loop is stuck.",
    ),
}
# Longer than it takes to restart a process with a stuck loop.
OUTAGE_S = 130


def wait_until_ready(server: DashboardServer) -> None:
    def is_ready() -> bool:
        return not any(
            probe_results.read_problem(server.data_dir, name, "ready") for name in ("worker", "jobs", "beat")
        )

    server.wait_for("/readyz", 400)
    wait_until(is_ready, 180, "all processes are ready", lambda: server.log)


@pytest.fixture(scope="module")
def server(
    make_dashboard: Callable[..., DashboardServer], tmp_path_factory: pytest.TempPathFactory
) -> Iterator[DashboardServer]:
    folder = tmp_path_factory.mktemp("site")
    (folder / "sitecustomize.py").write_text(SITECUSTOMIZE)
    started = make_dashboard(environment={"PYTHONPATH": str(folder)}, wait=False)
    yield started
    started.stop()


@pytest.fixture
def own_postgres() -> Iterator[Postgres]:
    cluster = make_cluster()
    yield cluster
    cluster.remove()


@pytest.mark.parametrize("hangs", [MAIN_LOOPS, OTHER_HANGS], ids=["main loops", "other hangs"])
def test_hung_processes_are_restarted(server: DashboardServer, hangs: dict[str, tuple[str, str]]) -> None:
    wait_until_ready(server)
    server.lines.clear()
    old = server.child_pids()
    for name, (code, _reason) in hangs.items():
        (server.data_dir / f"{old[name]}.py").write_text(code)
    wait_until(lambda: not old.items() & server.child_pids().items(), 400, "all are replaced", lambda: server.log)
    wait_until_ready(server)
    for name, (_code, reason) in hangs.items():
        [line] = re.findall(f"Restarting {name}, .*", server.log)
        assert reason in line
    assert "in hang_here" in server.log


def test_database_outage_restarts_nothing(
    make_dashboard: Callable[..., DashboardServer], own_postgres: Postgres
) -> None:
    server = make_dashboard(environment={"WARREN_DATABASE_URL": own_postgres.create_database()}, wait=False)
    wait_until_ready(server)
    pids = server.child_pids()
    # A frozen server keeps its connections open, so queries block instead of failing.
    psutil.Process(own_postgres.postmaster).suspend()
    processes = list_process_tree(own_postgres.postmaster)
    try:
        for process in processes:
            process.suspend()
        time.sleep(OUTAGE_S)
    finally:
        for process in reversed(processes):
            process.resume()
    own_postgres.stop()
    time.sleep(OUTAGE_S)
    own_postgres.start()
    wait_until_ready(server)
    assert server.child_pids() == pids, server.log
    server.stop()


def test_redis_outage_restarts_nothing(make_dashboard: Callable[..., DashboardServer]) -> None:
    port = free_port()
    with plain_redis(port):
        server = make_dashboard(environment={"WARREN_REDIS_URL": f"redis://127.0.0.1:{port}/0"}, wait=False)
        wait_until_ready(server)
        pids = server.child_pids()
    time.sleep(OUTAGE_S)
    with plain_redis(port):
        # Celery's main loop works differently with Redis, and must keep counting as running.
        time.sleep(OUTAGE_S)
        wait_until_ready(server)
        assert server.child_pids() == pids, server.log
        server.stop()
