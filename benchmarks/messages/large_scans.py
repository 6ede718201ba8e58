"""How scans, search and export scale, and whether a small broker survives them.

For each size, starts a broker and `manage.py up`, and fills one classic queue with that many Spring failures and 19
more queues with 500 each. The broker gets 400 MB of headroom. Warren then scans the queues, moves the large one to the
archive, and finds and replays its newest message. Memory is the peak growth of Warren's processes together, without the
128 MiB of the database file that SQLite maps (anonymous PSS).
"""

import argparse
import json
import statistics
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager
from functools import partial
from pathlib import Path
from typing import Any

import requests

from benchmarks.support.isolation import set_up_django, working_folder
from benchmarks.support.results import Result

_OTHER_QUEUES = [f"other-{number}.dlq" for number in range(19)]
_USERS = 20
_NEWEST = "ORD-991234"


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--messages", type=int, nargs="+", default=[50_000, 500_000])
    parser.add_argument("--headroom", type=int, default=400, help="in MB. With 20000, the scan reads the whole queue")


def run(options: argparse.Namespace) -> list[Result]:
    with working_folder("warren-large-scans-") as folder:
        set_up_django(folder, "ERROR")
        runs = [_measure(folder / str(count), count, options.headroom) for count in options.messages]
    first, last = options.messages[0], options.messages[-1]
    return [
        Result(f"{name}, {last:,} messages", seconds, "s", f"{first:,} messages", runs[0][name])
        for name, seconds in runs[-1].items()
        if name in runs[0]
    ]


def _measure(folder: Path, count: int, headroom_mb: int) -> dict[str, float]:
    from tests.support.messages.dead_letters import Shop
    from tests.support.messages.scans import fill_with_failures, generate_spring_failures, publish_failures
    from tests.support.rabbitmq.broker_memory import NodeMemory
    from tests.support.rabbitmq.brokers import list_broker_versions
    from tests.support.rabbitmq.own_broker import run_own_broker
    from tests.support.warren.dashboard_server import start_dashboard

    (folder / "data").mkdir(parents=True)
    with run_own_broker(list_broker_versions()[-1], folder / "node") as broker, ExitStack() as stack:
        vhost, node = broker.make_vhost("scans"), NodeMemory(broker, folder / "node")
        with closing(Shop(broker, vhost)) as shop:
            fill_with_failures(shop, count)
            publish_failures(shop, [("TaxError: no rate", {"order_id": _NEWEST})])
            for name in _OTHER_QUEUES:
                shop.channel.queue_declare(name, durable=True)
                for body, properties in generate_spring_failures(500):
                    shop.channel.basic_publish("", name, body, properties)
        server = start_dashboard(folder / "data", brokers=(f"{broker.management_url}#shop",))
        stack.callback(server.stop)
        used = node.wait_until_steady()
        node.set_limit(used + headroom_mb * 10**6)
        node.read_peak()
        print(f"\n{count:,} messages on RabbitMQ {broker.version}", flush=True)
        user = _User(server, vhost)
        user.triage()
        with closing(Shop(broker, vhost)) as shop:
            assert [json.loads(body) for body in shop.bodies("work")] == [{"order_id": _NEWEST}]
        grown_mb = (node.read_peak() - used) / 1e6
        print(f"The newest message arrived. The broker grew by {grown_mb:.0f} MB, with {node.count_alarms()} alarms.")
        return user.seconds


class _User:
    def __init__(self, server: Any, vhost: str) -> None:
        from tests.support.warren.dashboard_server import sign_in

        self.seconds: dict[str, float] = {}
        self._server, self._vhost = server, vhost
        self._api, self._browser = server.api(server.token()), sign_in(server)
        self._queues = f"/brokers/1/queues/{vhost}"
        self._call("POST", "/masking-rules", {"kind": "field", "pattern": "email"})
        self._idle_mb = self._read_memory()

    def triage(self) -> None:
        for name in _OTHER_QUEUES:
            self._scan(name)
        path = f"{self._queues}/dead/scan"
        with self._step("Read and group the queue"):
            self._call("POST", path, {})
            while (status := self._call("GET", path))["state"] == "running" and not status["scan"]:
                time.sleep(0.5)
        with self._step("Index it for search"):
            scan = self._wait(path, "ready")["scan"]
        print(f"  read {scan['messages']:,} of {scan['queue_depth']:,}")
        is_archived = not scan["complete"]
        flag = f"archived={int(is_archived)}"
        if is_archived:
            with self._step("Move to the archive"):
                self._move_to_archive(scan["queue_depth"])
            with self._step("Scan the archive"):
                self._scan("dead", flag)
        with self._step("Rescan"):
            self._scan("dead", flag)
        key = self._call("GET", f"/failure-groups?queue=dead&{flag}")["items"][0]["key"]
        group = f"/brokers/1/dead-letters/group?vhost={self._vhost}&name=dead&group={key}&{flag}"
        self._time_page("Search by ID in 20 queues", f"/dead-letters/search?q={_NEWEST}")
        self._time_page("Search that matches most", "/dead-letters/search?q=currency:EUR")
        self._time_page("Dead letters page", "/dead-letters")
        self._time_page("Largest group", group)
        self._time_page("Group by a unique field", f"{group}&by=body.order_id")
        with self._step(f"{_USERS} users list the messages"), ThreadPoolExecutor(_USERS) as pool:
            url = f"{self._server.url}/brokers/1/dead-letters/messages?vhost={self._vhost}&name=dead&{flag}"
            open_page = partial(requests.get, cookies=self._browser.cookies, timeout=300)
            assert all(response.ok for response in pool.map(open_page, [url] * 3 * _USERS))
        print(f"  the web process has had at most {_read_peak_mb(self._server.child_pids()['web']):.0f} MB resident")
        with self._step("Export"):
            response = self._api.get(
                f"{self._server.url}/api/v1{self._queues}/dead/scan/export?masked=true&{flag}", stream=True
            )
            assert sum(piece.count(b"\n") for piece in response.iter_content(1 << 20)) == scan["queue_depth"]
        [found] = self._call("GET", f"/messages/search?q={_NEWEST}")["items"]
        source = {"broker_id": 1, "vhost": self._vhost, "queue": "dead", "inbox": is_archived}
        with self._step("Replay the newest"):
            job = self._call("POST", "/replays", source | {"scan_id": found["scan_id"], "q": _NEWEST})
            self._wait(f"/replays/{job['id']}", "done")

    def _move_to_archive(self, count: int) -> None:
        token = next(cookie.value for cookie in self._browser.cookies if cookie.name.endswith("csrftoken"))
        url = f"{self._server.url}/brokers/1/dead-letters/move-to-archive?vhost={self._vhost}&name=dead"
        response = self._browser.post(url, {"shown": count, "csrfmiddlewaretoken": token})
        self._wait(response.url.removeprefix(self._server.url), "done")

    def _scan(self, queue: str, query: str = "") -> Any:
        path = f"{self._queues}/{queue}/scan?{query}"
        self._call("POST", path, {})
        return self._wait(path, "ready")["scan"]

    def _wait(self, path: str, state: str) -> Any:
        while (found := self._call("GET", path))["state"] in {"queued", "running"}:
            time.sleep(1)
        assert found["state"] == state, (found, self._server.log)
        return found

    def _call(self, method: str, path: str, body: object = None) -> Any:
        response = self._api.request(method, f"{self._server.url}/api/v1{path}", json=body, timeout=300)
        assert response.ok, (response.text, self._server.log)
        return response.json()

    def _time_page(self, name: str, path: str) -> None:
        times = []
        with self._step(name, lambda: statistics.median(times)):
            for _ in range(5):
                response = self._browser.get(self._server.url + path, timeout=300)
                assert response.ok, self._server.log
                times.append(response.elapsed.total_seconds())
        print(f"  first request {times[0]:.2f} s")

    @contextmanager
    def _step(self, name: str, get_seconds: Callable[[], float] | None = None) -> Iterator[None]:
        done, samples, began = threading.Event(), [self._read_memory()], time.perf_counter()

        def sample() -> None:
            while not done.wait(0.1):
                samples.append(self._read_memory())

        threading.Thread(target=sample, daemon=True).start()
        try:
            yield
        finally:
            done.set()
        self.seconds[name] = get_seconds() if get_seconds else time.perf_counter() - began
        peak = max(samples, key=lambda sample: sum(sample.values()))
        grown = {process: round(size - self._idle_mb[process]) for process, size in peak.items()}
        print(f"{name:<30}{self.seconds[name]:>8.2f} s{sum(grown.values()):>+8} MB  {grown}", flush=True)

    def _read_memory(self) -> dict[str, float]:
        return {name: _read_anonymous_mb(pid) for name, pid in self._server.child_pids().items()}


def _read_anonymous_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/smaps_rollup").read_text().split("Pss_Anon:")[1].split()[0]) * 1024 / 1e6


def _read_peak_mb(pid: int) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split("VmHWM:")[1].split()[0]) * 1024 / 1e6
