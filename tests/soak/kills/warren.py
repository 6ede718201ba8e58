"""Runs `manage.py up` in a separate folder, and controls Warren through its API."""

import csv
import io
import os
import signal
import sqlite3
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import quote

import psutil
import psycopg
import requests
from cryptography.fernet import Fernet

from dashboard.core.config.data_folder import DATABASE
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout
from tests.support.warren.dashboard_server import (
    DashboardServer,
    _prepare_data_dir,
    free_port,
    sign_in,
    start_dashboard,
)
from tests.support.warren.processes import list_process_tree

# Generous, because startup is slow on an overloaded machine.
STARTS_WITHIN_S = 600
OTHER_CHECKOUT = os.environ.get("WARREN_TEST_CHECKOUT", "")
_ACTING = "warren-acting"
ENDED = {"done", "failed", "cancelled"}


class RefusedError(Exception):
    """Warren returned an error response."""


class Warren:
    """One installation with one broker. WARREN_TEST_CHECKOUT selects another checkout to run."""

    def __init__(
        self,
        folder: Path,
        broker: TestBroker,
        *,
        database_url: str = "",
        tag: str = "policymaker",
        **broker_fields: Any,
    ) -> None:
        self._folder = folder
        self.secret_key = Fernet.generate_key().decode()
        self._environment = {"WARREN_PORT": str(free_port()), "WARREN_SECRET_KEYS": self.secret_key}
        if database_url:
            self._environment["WARREN_DATABASE_URL"] = database_url
        self._root = None
        if OTHER_CHECKOUT:
            self._root = Path(OTHER_CHECKOUT).resolve()
        elif not database_url:
            _prepare_data_dir(folder)
        self._server = self._start_server()
        self._api = self._server.api(self._server.token(seconds=STARTS_WITHIN_S))
        self._api.trust_env = False
        self.url = self._server.url
        self._is_sqlite = not database_url
        if database_url:
            self._database = psycopg.connect(database_url, autocommit=True)
        else:
            self._database = sqlite3.connect(
                folder / DATABASE, timeout=scale_timeout(60), isolation_level=None, check_same_thread=False
            )
        self._database_lock = threading.Lock()
        self.log = ""
        # By default, the user that docs/guides/start/brokers.md recommends.
        password = "kills-acting"
        broker.api("PUT", f"users/{_ACTING}", {"password": password, "tags": tag})
        fields = {
            "name": f"kills-{broker.version}",
            "management_url": broker.management,
            "username": broker.username,
            "password": broker.password,
            "acting_username": _ACTING,
            "acting_password": password,
            # Polls are not what is tested.
            "cadence_s": 30,
            **broker_fields,
        }
        self.broker_id: int = self.call_api("POST", "brokers", json=fields)["id"]

    def grant_permissions(self, broker: TestBroker, vhost: str) -> None:
        """Give Warren's management user the permissions listed in the manual."""
        row = {"configure": r"^warren\.(safety|replay)\.", "write": ".*", "read": ".*"}
        broker.api("PUT", f"permissions/{quote(vhost, safe='')}/{_ACTING}", row)

    @cached_property
    def browser(self) -> requests.Session:
        """A session that is signed in as the administrator."""
        return sign_in(self._server)

    def find_process(self, name: str) -> psutil.Process:
        return psutil.Process(self._server.child_pids()[name])

    def kill(self, what: str) -> None:
        """Send SIGKILL to one of Warren's processes, or to all of them if `what` is "warren"."""
        processes = list_process_tree(self._server.process.pid) if what == "warren" else [self.find_process(what)]
        for process in processes:
            with suppress(psutil.NoSuchProcess):
                process.send_signal(signal.SIGKILL)

    def start(self) -> None:
        """Restart Warren if it was killed. A single killed process restarts by itself."""
        if self._server.process.poll() is not None:
            self.log += self._server.log
            self._server = self._start_server()

    def stop(self) -> None:
        """Shut down gracefully."""
        self._database.close()
        self._server.stop()
        self.log += self._server.log

    def read_log(self) -> str:
        """Return the output of Warren's processes, across restarts."""
        return self.log + self._server.log

    def call_api(self, method: str, path: str, *, seconds: float = 300, **sent: Any) -> Any:
        """Call the API, retrying while Warren is unavailable. Raises RefusedError on an error response."""
        end = time.monotonic() + scale_timeout(seconds)
        while True:
            try:
                answer = self._api.request(
                    method, f"{self._server.url}/api/v1/{path}", timeout=scale_timeout(300), **sent
                )
            except requests.RequestException:
                if time.monotonic() > end:
                    raise
                time.sleep(0.2)
                continue
            if answer.ok:
                is_json = answer.headers.get("Content-Type", "").startswith("application/json")
                return answer.json() if is_json and answer.content else answer.text
            if answer.status_code not in {409, 429, 503} or time.monotonic() > end:
                raise RefusedError(f"{method} {path}: {answer.status_code} {answer.text[:500]}")
            time.sleep(0.5)

    def try_once(self, method: str, path: str, **sent: Any) -> int:
        """Call the API without retrying, and return the status code, or 0 if the request failed."""
        try:
            return self._api.request(
                method, f"{self._server.url}/api/v1/{path}", timeout=scale_timeout(100), **sent
            ).status_code
        except requests.RequestException:
            return 0

    def fetch_ledger(self, replay_id: int) -> list[dict[str, str]]:
        """Return every message that a replay processed, with its outcome."""
        return list(csv.DictReader(io.StringIO(self.call_api("GET", f"replays/{replay_id}/letters?format=csv"))))

    def iter_archived_messages(self, vhost: str, queue: str) -> Iterator[dict[str, Any]]:
        page = 1
        while page:
            place = {"vhost": vhost, "queue": queue, "page": page, "page_size": 500}
            answer = self.call_api("GET", f"brokers/{self.broker_id}/inbox", params=place)
            yield from answer["items"]
            page = page + 1 if answer["next"] else 0

    def query_database(self, sql: str, *values: object) -> list[Any]:
        """Run a statement on Warren's database, without using its code."""
        with self._database_lock:
            cursor = self._database.execute(sql if self._is_sqlite else sql.replace("?", "%s"), values)
            return cursor.fetchall() if cursor.description else []

    def end_watches(self, vhost: str) -> None:
        """Warren watches each replay for five minutes. With hundreds of them, that would take most of the CPU."""
        self.query_database("UPDATE jobs_job SET follow_up_ms = NULL WHERE source LIKE ?", f"%{vhost}%")

    def truncate_write_ahead_log(self) -> None:
        """Make SQLite's next writes need new disk space."""
        if self._is_sqlite:
            self.query_database("PRAGMA wal_checkpoint(TRUNCATE)")

    def _start_server(self) -> DashboardServer:
        server = start_dashboard(self._folder, environment=self._environment, wait=False, root=self._root)
        server.wait_for(seconds=STARTS_WITHIN_S)
        return server
