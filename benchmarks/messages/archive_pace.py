"""How long it takes to archive a dead-letter queue and make it searchable.

Fills a default quorum queue with Spring failures, starts `manage.py up` on SQLite, and moves the queue to the archive.
The time runs from the click until the archive's scan has every message. Ten more messages then show what a few arrivals
cost in an archive of that size. The baseline runs only the first size.
"""

import argparse
import time
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Any, NamedTuple

from benchmarks.support.baseline import ROOT, add_against_argument, list_checkouts
from benchmarks.support.cpu import read_cpu_seconds
from benchmarks.support.isolation import set_up_django, working_folder
from benchmarks.support.results import Result

_LATE_ORDERS = [f"LATE-{number}" for number in range(10)]


class _Times(NamedTuple):
    """In seconds. `cpu` covers all of Warren's processes."""

    archived: float
    searchable: float
    cpu: float


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--messages", type=int, nargs="+", default=[40_000, 500_000])
    add_against_argument(parser)


def run(options: argparse.Namespace) -> list[Result]:
    first, *larger = options.messages
    results = []
    with working_folder("warren-archive-pace-") as folder:
        set_up_django(folder, "ERROR")
        from tests.support.rabbitmq.brokers import list_broker_versions
        from tests.support.rabbitmq.own_broker import run_own_broker

        checkouts = list_checkouts(options.against, folder)
        with run_own_broker(list_broker_versions()[-1], folder / "node") as broker:
            ours = _measure(broker, folder, "this version", ROOT, first)
            if label := options.against:
                theirs = _measure(broker, folder, label, checkouts[label], first)
                results.append(Result(f"Archive and index {first:,}", ours.searchable, "s", label, theirs.searchable))
                results.append(Result(f"CPU time for {first:,}", ours.cpu, "s", label, theirs.cpu))
            for count in larger:
                each = _measure(broker, folder, "this version", ROOT, count).searchable / count * 1e6
                results.append(
                    Result(f"Per message at {count:,}", each, "µs", f"at {first:,}", ours.searchable / first * 1e6)
                )
    return results


def _measure(broker: Any, folder: Path, label: str, root: Path, size: int) -> _Times:
    from tests.support.messages.dead_letters import Shop
    from tests.support.messages.scans import fill_with_failures, publish_failures
    from tests.support.warren.dashboard_server import start_dashboard

    vhost = broker.make_vhost()
    (folder / vhost).mkdir()
    with ExitStack() as stack:
        stack.callback(broker.delete_vhost, vhost)
        with closing(Shop(broker, vhost, "quorum")) as shop:
            count = fill_with_failures(shop, size)
        server = start_dashboard(folder / vhost, brokers=(f"{broker.management_url}#shop",), root=root, wait=False)
        stack.callback(server.stop)
        server.wait_for("/readyz", seconds=300)
        user = _User(server, vhost)
        print(f"{label} on RabbitMQ {broker.version}", flush=True)
        times = user.archive(count)
        with closing(Shop(broker, vhost, "quorum")) as shop:
            assert shop.count("dead") == 0
            publish_failures(shop, [("TaxError: no rate", {"order_id": order}) for order in _LATE_ORDERS])
        user.archive(len(_LATE_ORDERS))
        for order in (f"ORD-{count}", _LATE_ORDERS[-1]):
            assert len(user.call("GET", f"/messages/search?q=order_id:{order}")["items"]) == 1
    return times


class _User:
    def __init__(self, server: Any, vhost: str) -> None:
        from tests.support.waiting import wait_until
        from tests.support.warren.dashboard_server import sign_in

        self._server = server
        self._api = server.api(server.token())
        self._browser = sign_in(server)
        self._scan = f"/brokers/1/queues/{vhost}/dead/scan?archived=1"
        self._dialog = f"{server.url}/brokers/1/dead-letters/move-to-archive?vhost={vhost}&name=dead"
        self._total = 0
        wait_until(lambda: self._browser.get(self._dialog).ok, 120, "Warren has polled the queue")
        self.call("GET", self._scan)

    def archive(self, count: int) -> _Times:
        token = next(cookie.value for cookie in self._browser.cookies if cookie.name.endswith("csrftoken"))
        cpu = self._read_cpu()
        began = time.perf_counter()
        response = self._browser.post(
            self._dialog, {"shown": count, "csrfmiddlewaretoken": token}, allow_redirects=False
        )
        self._wait(response.headers["Location"], "done")
        archived = time.perf_counter() - began
        scan = self._wait(self._scan, "ready")["scan"]
        times = _Times(archived, time.perf_counter() - began, self._read_cpu() - cpu)
        self._total += count
        assert scan["remaining"] == self._total, scan
        print(
            f"{count:>10,} archived in {archived:.1f} s, searchable in {times.searchable:.1f} s, CPU {times.cpu:.1f} s",
            flush=True,
        )
        return times

    def call(self, method: str, path: str) -> Any:
        response = self._api.request(method, f"{self._server.url}/api/v1{path}", timeout=300)
        assert response.ok, (response.text, self._server.log)
        return response.json()

    def _wait(self, path: str, state: str) -> Any:
        while (found := self.call("GET", path))["state"] in {"queued", "running"}:
            time.sleep(0.3)
        assert found["state"] == state, (found, self._server.log)
        return found

    def _read_cpu(self) -> float:
        return sum(map(read_cpu_seconds, self._server.child_pids().values()))
