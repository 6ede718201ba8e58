"""Writes a run's records to files as they occur, so that a run can be watched, and judged again later."""

import json
import threading
import time
import traceback
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

Record = dict[str, Any]


class Journal:
    """A folder with a JSON Lines file for each kind of record. `at_s` is a record's time since the start."""

    def __init__(self, folder: Path) -> None:
        self.folder = folder
        self._started = time.monotonic()
        self._lock = threading.Lock()

    def restart_clock(self) -> None:
        self._started = time.monotonic()

    @property
    def elapsed_s(self) -> float:
        return time.monotonic() - self._started

    def write(self, kind: str, /, **fields: Any) -> None:
        record = {"time": time.strftime("%H:%M:%S"), "at_s": round(self.elapsed_s, 1), **fields}
        with self._lock, (self.folder / f"{kind}.jsonl").open("a") as file:
            print(json.dumps(record), file=file)

    def read(self, kind: str) -> list[Record]:
        path = self.folder / f"{kind}.jsonl"
        with self._lock:
            return [json.loads(line) for line in path.read_text().splitlines()] if path.exists() else []

    @contextmanager
    def record_errors(self) -> Iterator[None]:
        """Let the run continue after an error. The error fails the test at the end."""
        try:
            yield
        except Exception:  # noqa: BLE001 - as above
            self.write("errors", error=traceback.format_exc())
