"""The things that move a dead-letter queue to its consumer: RabbitMQ's shovels, and Warren through its API."""

import time
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final

import psutil

from benchmarks.messages.replays_pace.scene import VHOST
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.dashboard_server import DashboardServer

_QUEUE: Final = f"/brokers/1/queues/{VHOST}/dead"
_MOST_ARCHIVED: Final = 10_000
_LONGEST_S: Final = 120
# The dialog's settings. Before 2.0, they weren't the API's defaults.
_REPLAY: Final = {"to_own_queue": True, "keep_routing_key": True, "pause_on_failures": True, "max_backlog": 500}


@dataclass
class Shovel:
    broker: TestBroker
    protocol: str
    _began_at: float = 0

    def prepare(self, to_archive: int) -> None:
        """A shovel always reads the queue."""

    def start(self) -> None:
        value: dict[str, object] = {"ack-mode": "on-confirm", "src-queue": "dead", "dest-queue": "work"}
        uri = f"amqp://{self.broker.username}:{self.broker.password}@/{VHOST}"
        for end in ("src", "dest"):
            value |= {f"{end}-protocol": self.protocol, f"{end}-uri": uri, f"{end}-predeclared": True}
        self._began_at = time.monotonic()
        self.broker.api("PUT", f"parameters/shovel/{VHOST}/move", {"value": value})

    def has_stopped(self) -> bool:
        return time.monotonic() > self._began_at + _LONGEST_S

    def finish(self) -> None:
        self.broker.api("DELETE", f"parameters/shovel/{VHOST}/move")

    def read_cpu_s(self) -> float:
        return 0


@dataclass
class Warren:
    """`database_pid` is PostgreSQL's, whose CPU time counts as Warren's."""

    server: DashboardServer
    database_pid: int | None
    _from_archive: bool = False
    _replay: str = ""
    _checked_at: float = 0
    _cpu_s: dict[int, float] = field(default_factory=dict)

    def __post_init__(self) -> None:
        self._api = self.server.api(self.server.token())
        if not self._call("GET", "/masking-rules")["items"]:
            self._call("POST", "/masking-rules/recommended")

    def prepare(self, to_archive: int) -> None:
        self._from_archive = bool(to_archive)
        wait_until(lambda: self._api.get(f"{self.server.url}/api/v1{_QUEUE}").ok, 120, "Warren lists the queue")
        for taken in range(0, to_archive, _MOST_ARCHIVED):
            self._call("POST", f"{_QUEUE}/messages/take", count=min(_MOST_ARCHIVED, to_archive - taken))
        wait_until(self._is_idle, 300, "Warren has indexed the archive")

    def start(self) -> None:
        source = {"broker_id": 1, "vhost": VHOST, "queue": "dead", "inbox": self._from_archive}
        self._replay = f"/replays/{self._call('POST', '/replays', **source, **_REPLAY)['id']}"

    def has_stopped(self) -> bool:
        """Asks as often as the replay's page does."""
        if time.monotonic() < self._checked_at + 1:
            return False
        self._checked_at = time.monotonic()
        return self._call("GET", self._replay)["state"] not in {"queued", "running"}

    def finish(self) -> None:
        wait_until(self.has_stopped, 300, "the replay ends")
        replay = self._call("GET", self._replay)
        assert replay["state"] in {"done", "paused"}, replay
        if replay["state"] == "paused":
            self._call("POST", f"{self._replay}/cancel")
        else:
            assert self._call("GET", f"{self._replay}/undo")["copies"] == replay["counts"]["sent"]
        # Otherwise, Warren would index the copies during the next run, whoever moves its messages.
        self._call("POST", f"{self._replay}/erase", expected_messages=replay["counts"]["sent"])
        wait_until(self._is_idle, 300, "Warren is idle")

    def read_cpu_s(self) -> float:
        for root in map(psutil.Process, filter(None, [self.server.process.pid, self.database_pid])):
            for process in (root, *root.children(recursive=True)):
                with suppress(psutil.NoSuchProcess):
                    self._cpu_s[process.pid] = sum(process.cpu_times()[:2])
        return sum(self._cpu_s.values())

    def _is_idle(self) -> bool:
        before = self.read_cpu_s()
        time.sleep(1.5)
        return self.read_cpu_s() - before < 0.3

    def _call(self, method: str, path: str, **body: object) -> Any:
        response = self._api.request(method, f"{self.server.url}/api/v1{path}", json=body or None, timeout=600)
        assert response.ok, response.text
        return response.json()
