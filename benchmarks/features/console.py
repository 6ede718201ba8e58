"""Uses a running Warren through each of its interfaces, and records what every feature costs."""

import os
import resource
import shlex
import subprocess
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final, NamedTuple

import requests

from tests.support.installs.checkouts import get_python
from tests.support.warren.dashboard_server import ADMIN, DashboardServer, sign_in

BROKER: Final = "main"
# A feature that is faster than this is timed again, because a first call also loads code.
_REPEAT_UNDER_S: Final = 3
_LONGEST_S: Final = 900


class Cost(NamedTuple):
    """Warren's CPU time is that of its web process and of the command, and for a job, also of the jobs process."""

    seconds: float
    warren_s: float
    broker_s: float
    answer_bytes: int


class FeatureError(Exception):
    """Warren refused a request, or a command failed."""


class Console:
    """The methods that start with `time_` record a feature in `costs`, or else in `failures`."""

    def __init__(self, server: DashboardServer, broker_pid: int, folder: Path) -> None:
        self.costs: dict[str, Cost] = {}
        self.failures: dict[str, str] = {}
        self.skipped: list[str] = []
        self.server = server
        self._folder = folder
        self._token = server.token()
        self._api = server.api(self._token)
        self._browser = sign_in(server)
        # An installed Warren has compiled modules.
        server.environment.pop("PYTHONDONTWRITEBYTECODE", None)
        self._pids = server.child_pids() | {"broker": broker_pid}

    def call(self, method: str, path: str, body: object = None) -> Any:
        """Call the API without timing it. Raises FeatureError."""
        return _check(
            self._api.request(method, f"{self.server.url}/api/v1{path}", json=body, timeout=_LONGEST_S)
        ).json()

    def time_api(self, name: str, path: str, body: object = None, *, method: str = "GET", repeats: bool = True) -> None:
        url = f"{self.server.url}/api/v1{path}"
        self.time(name, lambda: _check(self._api.request(method, url, json=body)).content, repeats=repeats)

    def time_page(self, name: str, path: str) -> str:
        """Return the page's HTML."""
        page = self.time(name, lambda: _check(self._browser.get(self.server.url + path)).content)
        return page.decode(errors="replace")

    def time_gateway(self, path: str, body: object = None) -> None:
        url = f"{self.server.url}/rabbitmq/{BROKER}/api/{path}"
        options = {"json": body, "auth": (ADMIN, self._token), "timeout": _LONGEST_S}
        self.time(
            f"gateway {path}", lambda: _check(requests.request("POST" if body else "GET", url, **options)).content
        )

    def time_tool(self, name: str, /, **arguments: object) -> None:
        call = {"jsonrpc": "2.0", "id": 1, "method": "tools/call", "params": {"name": name, "arguments": arguments}}

        def call_tool() -> bytes:
            headers = {"Accept": "application/json, text/event-stream"}
            answer = _check(self._api.post(f"{self.server.url}/mcp", json=call, headers=headers))
            if '"isError":true' in answer.text:
                raise FeatureError(answer.text[:300])
            return answer.content

        self.time(f"MCP {name}", call_tool)

    def time_command(self, line: str, *, is_remote: bool = True, source: str = os.devnull, output: str = "out") -> None:
        """`source` and `output` name the files for standard input and output. Status 1 reports a finding."""
        server = self.server
        environment = server.environment | (
            {"WARREN_URL": server.url, "WARREN_TOKEN": self._token} if is_remote else {}
        )
        command = [get_python(server.root), str(server.root / "manage.py"), *shlex.split(line)]

        def run_command() -> bytes:
            with (self._folder / source).open("rb") as stdin:
                done = subprocess.run(
                    command, env=environment, cwd=self._folder, stdin=stdin, capture_output=True, check=False
                )
            (self._folder / output).write_bytes(done.stdout)
            if done.returncode > 1 or (done.returncode and not done.stdout):
                raise FeatureError(done.stderr.decode()[-300:])
            return done.stdout

        self.time(f"{'remote' if is_remote else 'local'} {line}", run_command, repeats=False)

    def time(self, name: str, use: Callable[[], bytes], *, repeats: bool = True, is_job: bool = False) -> bytes:
        """Return the answer, which is empty after a failure."""
        processes = ("web", "jobs") if is_job else ("web",)
        costs: list[Cost] = []
        while not costs or (repeats and len(costs) < 3 and sum(cost.seconds for cost in costs) < _REPEAT_UNDER_S):
            before = self._read_clocks(processes)
            try:
                answer = use()
            except FeatureError as error:
                self.failures[name] = str(error)
                return b""
            used = (end - start for start, end in zip(before, self._read_clocks(processes), strict=True))
            costs.append(Cost(*used, len(answer)))
        # Later calls can be answered from a cache.
        self.costs[name] = min(costs)._replace(broker_s=max(cost.broker_s for cost in costs))
        return answer

    def _read_clocks(self, processes: tuple[str, ...]) -> tuple[float, float, float]:
        commands_s = sum(resource.getrusage(resource.RUSAGE_CHILDREN)[:2])
        warren_s = commands_s + sum(_read_cpu_s(self._pids[name]) for name in processes)
        return time.monotonic(), warren_s, _read_cpu_s(self._pids["broker"])


def _check(response: requests.Response) -> requests.Response:
    if not response.ok:
        raise FeatureError(f"{response.status_code} {response.text[:300]}")
    return response


def _read_cpu_s(pid: int) -> float:
    """Read Linux's clock for a process's CPU time. The counters in /proc have steps of 10 ms."""
    return time.clock_gettime(~pid << 3 | 2)
