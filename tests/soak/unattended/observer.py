"""Uses Warren as one light user does, and records its processes and its log."""

import itertools
import json
import os
import threading
import time
from contextlib import suppress

import psutil
from websockets.sync.client import connect

from tests.soak.unattended.journal import Journal
from tests.support.warren.dashboard_server import DashboardServer, sign_in

_PAGES = ("/", "/queues", "/problems", "/timeline", "/brokers/1", "/dead-letters", "/metrics", "/readyz")
_TOPICS = ("overview", "queues", "problems")
_SOCKET_LIFETIME_S = 90
_TIMEOUT_S = 120


class Observer:
    def __init__(self, server: DashboardServer, journal: Journal, stopped: threading.Event) -> None:
        self._server = server
        self._journal = journal
        self._stopped = stopped
        self._session = sign_in(server)
        self._cookies = "; ".join(f"{cookie.name}={cookie.value}" for cookie in self._session.cookies)
        self._pages = itertools.cycle(_PAGES)
        self._topics = itertools.cycle(_TOPICS)

    def open_page(self) -> None:
        path = next(self._pages)
        response = self._session.get(self._server.url + path, timeout=_TIMEOUT_S)
        self._journal.write("pages", path=path, status=response.status_code, seconds=response.elapsed.total_seconds())

    def watch_live_page(self) -> None:
        topic = next(self._topics)
        url = f"{self._server.url.replace('http', 'ws', 1)}/ws/live"
        headers = {"Cookie": self._cookies, "Origin": self._server.url}
        frames = 0
        with connect(
            url, additional_headers=headers, open_timeout=_TIMEOUT_S, ping_interval=None, proxy=None
        ) as socket:
            for name in (topic, "late"):
                socket.send(json.dumps({"op": "subscribe", "sub": name, "topic": name, "markup": True}))
            ends_at = time.monotonic() + _SOCKET_LIFETIME_S
            while time.monotonic() < ends_at and not (frames and self._stopped.is_set()):
                with suppress(TimeoutError):
                    frame = json.loads(socket.recv(timeout=2))
                    assert frame["op"] != "refused", frame
                    socket.send(json.dumps({"op": "ack", "seq": frame["seq"]}))
                    frames += 1
        self._journal.write("sockets", topic=topic, frames=frames)

    def sample_processes(self) -> None:
        for name, pid in {"supervisor": self._server.process.pid, **self._server.child_pids()}.items():
            # The supervisor may be replacing the process.
            with suppress(psutil.NoSuchProcess):
                process = psutil.Process(pid)
                memory = process.memory_info()
                self._journal.write(
                    "samples",
                    process=name,
                    pid=pid,
                    # Without mapped files, because each connection maps the growing database.
                    memory_mb=round((memory.rss - memory.shared) / 2**20, 1),
                    threads=process.num_threads(),
                    files=process.num_fds(),
                    cpu_s=round(sum(process.cpu_times()[:2]), 1),
                    load=round(os.getloadavg()[0], 1),
                )

    def save_log(self) -> None:
        (self._journal.folder / "warren.log").write_text(self._server.log)
