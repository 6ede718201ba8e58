"""Checks that no audit entry is missing after Warren and the receiver are killed.

Runs `warren up` and a receiver on loopback, writes a backlog, and sends SIGKILL to one or both while entries are being
forwarded. The receiver is slow and stores an entry some time after reading it, so kills also land in that gap.
"""

import json
import multiprocessing
import random
import socketserver
import sqlite3
import time
from collections.abc import Iterable
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler
from multiprocessing.process import BaseProcess
from pathlib import Path

import psutil
import pytest

from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.dashboard_server import DashboardServer, _prepare_data_dir, free_port, start_dashboard
from tests.support.warren.processes import list_process_tree

pytestmark = [*SOAK_MARKS, pytest.mark.faults]

KILLS = choose_size(1, full=12)
ENTRIES_PER_KILL = 1000
WRITE_ENTRIES = f"""
from dashboard.accounts.audit import act, get_command_line_actor
for number in range({ENTRIES_PER_KILL}):
    with act(get_command_line_actor(), "queue.delete", needs=None, subject=f"orders.{{number}}") as done:
        done.record_change({{"durable": True}}, None)
"""


def _run_receiver(scheme: str, port: int, path: Path) -> None:
    def store_lines(lines: Iterable[bytes]) -> None:
        for line in lines:
            time.sleep(0.01)
            if line.endswith(b"\n"):
                with path.open("ab") as file:
                    file.write(line[line.index(b"{") :])

    class Webhook(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            store_lines(self.rfile.read(int(self.headers["Content-Length"])).splitlines(keepends=True))
            self.send_response_only(204)
            self.end_headers()

    class Syslog(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            store_lines(self.rfile.readlines())

    class Server(socketserver.ThreadingTCPServer):
        allow_reuse_address = True

        def handle_error(self, *_: object) -> None:
            """Ignore the broken connection of a Warren that was killed."""

    Server(("127.0.0.1", port), Webhook if scheme == "http" else Syslog).serve_forever()


def _start_receiver(scheme: str, port: int, path: Path) -> BaseProcess:
    process = multiprocessing.get_context("spawn").Process(target=_run_receiver, args=(scheme, port, path), daemon=True)
    process.start()
    return process


def _kill_warren(server: DashboardServer) -> None:
    for process in list_process_tree(server.process.pid):
        with suppress(psutil.NoSuchProcess):
            process.kill()
    server.process.wait()


@pytest.mark.parametrize("scheme", ["http", "syslog"])
def test_forwarding_loses_no_entries(scheme: str, tmp_path: Path) -> None:
    port, stored = free_port(), tmp_path / "received.jsonl"
    stored.touch()
    _prepare_data_dir(tmp_path / "data")
    environment = {"WARREN_AUDIT_FORWARD": f"{scheme}://127.0.0.1:{port}", "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"}

    def query_entry_ids(condition: str) -> set[int]:
        with closing(sqlite3.connect(tmp_path / "data" / "warren.sqlite3", timeout=scale_timeout(20))) as database:
            return {row[0] for row in database.execute(f"SELECT id FROM accounts_auditentry WHERE {condition}")}

    receiver = _start_receiver(scheme, port, stored)
    server = start_dashboard(tmp_path / "data", environment=environment)
    backlogs = []
    try:
        for number in range(KILLS):
            # A running Warren could forward the entries as fast as they are written, leaving nothing to interrupt.
            server.stop()
            server.manage("shell", "-c", WRITE_ENTRIES, seconds=300)
            size = stored.stat().st_size
            server = start_dashboard(tmp_path / "data", environment=environment, wait=False)
            wait_until(lambda size=size: stored.stat().st_size > size, 300, "forwarding starts")
            time.sleep(random.uniform(0, 1))
            backlogs.append(len(query_entry_ids("forwarded_version IS NULL")))
            victims = ("both", "receiver", "warren")[number % 3]
            if victims != "warren":
                receiver.kill()
                receiver.join()
                receiver = _start_receiver(scheme, port, stored)
            if victims != "receiver":
                _kill_warren(server)
                server = start_dashboard(tmp_path / "data", environment=environment)
        wait_until(lambda: not query_entry_ids("forwarded_version IS NULL"), 300, "all entries are forwarded")
    finally:
        server.stop()
        receiver.kill()
    ids = [json.loads(line)["id"] for line in stored.read_bytes().splitlines()]
    written = query_entry_ids("1")
    missing = written - set(ids)
    print(
        f"{scheme}: {len(written):,} entries, {KILLS} kills with {min(backlogs):,} to {max(backlogs):,} pending, "
        f"{len(missing):,} missing, {len(ids) - len(set(ids)):,} duplicates"
    )
    assert len(written) >= KILLS * ENTRIES_PER_KILL
    assert max(backlogs), "No kill interrupted forwarding."
    assert not missing
