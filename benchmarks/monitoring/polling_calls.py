"""Records Warren's requests to a broker, and measures the broker's CPU cost for each kind of request."""

import json
import sqlite3
import threading
import time
from collections import Counter
from collections.abc import Iterator, Mapping
from contextlib import closing, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urljoin

import requests

from benchmarks.support import cpu
from tests.support.rabbitmq.brokers import TestBroker

# Repeat each request up to `_CALLS` times within `_SECONDS`, and at least `_LEAST` times.
_CALLS = 20
_LEAST = 4
_SECONDS = 15.0


@dataclass
class CallRecorder:
    """Counts requests by path and query. `seconds` includes only the time when polling was enabled."""

    database: Path
    calls: Counter[str] = field(default_factory=Counter)
    seconds: float = 0.0
    # The observed queue depth intervals, in seconds.
    depth_s: list[float] = field(default_factory=list)
    _seen: set[tuple[str, int]] = field(default_factory=set)

    def record_new_calls(self) -> None:
        """Count the requests of the last poll and definitions fetch, unless they are already counted."""
        for lane, told in zip(("tick", "definitions"), read_poll_stats(self.database), strict=True):
            began_ms = int(told.get("began_ms", 0))
            if began_ms and (lane, began_ms) not in self._seen:
                self._seen.add((lane, began_ms))
                self.calls.update(call["what"] for call in told["calls"] if not call.get("error"))
        self.depth_s.append(read_interval_s(self.database))

    @contextmanager
    def record_polling(self) -> Iterator[None]:
        """Count the requests made inside the block."""
        ended = threading.Event()
        kept = Counter(self.calls)
        self.record_new_calls()
        self.calls = kept

        def record_until_stopped() -> None:
            while not ended.wait(0.5):
                self.record_new_calls()

        thread = threading.Thread(target=record_until_stopped, daemon=True)
        thread.start()
        began = time.monotonic()
        try:
            yield
        finally:
            ended.set()
            thread.join(30)
            self.seconds += time.monotonic() - began


def read_poll_stats(database: Path) -> tuple[dict[str, Any], dict[str, Any]]:
    """Return the statistics of the last poll and the last definitions fetch."""
    with closing(sqlite3.connect(f"file:{database}?mode=ro", uri=True, timeout=20)) as opened:
        row = opened.execute("SELECT measures, definitions_measures FROM collect_pollstate").fetchone()
    poll, definitions = (json.loads(one) if one else {} for one in row or ("", ""))
    return poll, definitions


def read_interval_s(database: Path) -> float:
    """Return the current polling interval in seconds."""
    with closing(sqlite3.connect(f"file:{database}?mode=ro", uri=True, timeout=20)) as opened:
        row = opened.execute("SELECT cadence_ms FROM collect_pollstate").fetchone()
    return (row[0] if row else 0) / 1000


def measure_call_costs(broker: TestBroker, pid: int, kinds: Mapping[str, int]) -> dict[str, float]:
    """Return the broker's CPU milliseconds for one request of each kind."""
    session = requests.Session()
    session.auth = (broker.username, broker.password)
    return {what: _measure_call_cost(session, broker, pid, what) for what in kinds}


def _measure_call_cost(session: requests.Session, broker: TestBroker, pid: int, what: str) -> float:
    managed = what.startswith("/api/")
    url = broker.management + what if managed else urljoin(broker.prometheus, what)
    # Match Warren, which compresses management API responses but not those from a nearby Prometheus endpoint.
    headers = {"Accept-Encoding": "gzip" if managed else "identity"}

    def send_request() -> float:
        began = time.monotonic()
        session.get(url, headers=headers, timeout=60)
        took = time.monotonic() - began
        # The management API caches a response for five times as long as it took to build.
        time.sleep(6 * took if managed else 0.0)
        return took * (7 if managed else 1)

    send_request()
    count = int(max(_LEAST, min(_CALLS, _SECONDS / max(send_request(), 0.001))))
    before = cpu.measure_idle_cpu(pid, 3.0)
    began, spent = time.monotonic(), cpu.read_cpu_seconds(pid)
    for _ in range(count):
        send_request()
    took, spent = time.monotonic() - began, cpu.read_cpu_seconds(pid) - spent
    idle = (before + cpu.measure_idle_cpu(pid, 3.0)) / 2
    return (spent - idle * took) / count * 1000
