"""Is any audit entry missing after Warren and the receiver are killed? `python -m benchmarks.audit_kills [--kills N]`.

Runs `warren up` and a receiver on loopback, writes a backlog, and sends SIGKILL to one or both while entries are being
forwarded. The receiver is slow and stores an entry some time after reading it, so kills also land in that gap.
"""

from __future__ import annotations

import argparse
import json
import multiprocessing
import random
import socketserver
import sqlite3
import sys
import tempfile
import time
from collections.abc import Callable, Iterable
from contextlib import closing, suppress
from http.server import BaseHTTPRequestHandler
from multiprocessing.process import BaseProcess
from pathlib import Path

import psutil

from tests.support.dashboard_server import DashboardServer, free_port, start_dashboard
from tests.support.processes import list_process_tree

ENTRIES_PER_KILL = 1000
WRITE_ENTRIES = f"""
from dashboard.accounts.audit import act, get_command_line_actor
for number in range({ENTRIES_PER_KILL}):
    with act(get_command_line_actor(), "queue.delete", needs=None, subject=f"orders.{{number}}") as done:
        done.changed({{"durable": True}}, None)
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


def _wait_until(condition: Callable[[], bool], seconds: float = 300) -> bool:
    deadline = time.monotonic() + seconds
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.1)
    return condition()


def _run_kill_rounds(scheme: str, kills: int, folder: Path) -> bool:
    port, stored = free_port(), folder / "received.jsonl"
    stored.touch()
    environment = {"WARREN_AUDIT_FORWARD": f"{scheme}://127.0.0.1:{port}", "WARREN_NOTIFY_NETWORKS": "127.0.0.1/32"}

    def query_entry_ids(condition: str) -> set[int]:
        with closing(sqlite3.connect(folder / "data" / "warren.sqlite3", timeout=20)) as database:
            return {row[0] for row in database.execute(f"SELECT id FROM accounts_auditentry WHERE {condition}")}

    receiver = _start_receiver(scheme, port, stored)
    server = start_dashboard(folder / "data", environment=environment)
    backlogs = []
    try:
        for number in range(kills):
            server.manage("shell", "-c", WRITE_ENTRIES, seconds=300)
            size = stored.stat().st_size
            _wait_until(lambda size=size: stored.stat().st_size > size)  # type: ignore[misc]
            time.sleep(random.uniform(0, 1))
            backlogs.append(len(query_entry_ids("forwarded_version IS NULL")))
            victims = ("both", "receiver", "warren")[number % 3]
            if victims != "warren":
                receiver.kill()
                receiver.join()
                receiver = _start_receiver(scheme, port, stored)
            if victims != "receiver":
                _kill_warren(server)
                server = start_dashboard(folder / "data", environment=environment)
        _wait_until(lambda: not query_entry_ids("forwarded_version IS NULL"))
    finally:
        server.stop()
        receiver.kill()
    ids = [json.loads(line)["id"] for line in stored.read_bytes().splitlines()]
    written = query_entry_ids("1")
    missing = written - set(ids)
    print(
        f"{scheme}: {len(written):,} entries, {kills} kills with {min(backlogs):,} to {max(backlogs):,} pending, "
        f"{len(missing):,} missing, {len(ids) - len(set(ids)):,} duplicates"
    )
    return not missing


def main() -> None:
    """Exit with status 1 if an entry is missing."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--kills", type=int, default=12, help="per destination")
    kills = parser.parse_args().kills
    results = []
    for scheme in ("http", "syslog"):
        with tempfile.TemporaryDirectory(prefix="warren-audit-") as folder:
            results.append(_run_kill_rounds(scheme, kills, Path(folder)))
    sys.exit(0 if all(results) else 1)


if __name__ == "__main__":
    main()
