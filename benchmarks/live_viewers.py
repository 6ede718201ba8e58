"""Live updates and memory with many viewers.

Warren polls a simulated broker with 10,000 queues, every 10 s. A quarter of the viewers are on the home page, a quarter
on the queue list with different sorts and pages, and half on the pages of different busy queues. Each viewer subscribes
to what its page's HTML names and acknowledges every frame, as a browser does. An update's age is the time from the
snapshot's timestamp to the arrival of its frame, so it includes the poll. A skipped snapshot arrives with the
viewer's next update. The version of --against runs afterward, on the same broker.
"""

from __future__ import annotations

import argparse
import asyncio
import html
import json
import re
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import msgspec
import numpy as np
import requests
from websockets.asyncio.client import connect
from websockets.exceptions import WebSocketException

from benchmarks import cpu
from benchmarks.apart import working_folder
from benchmarks.baseline import add_against_argument, list_checkouts
from benchmarks.simulated_brokers import get_queue_identity, simulated_brokers, wait_for_brokers
from dashboard.open_files import raise_open_file_limit
from tests.support.dashboard_server import DashboardServer, sign_in, start_dashboard

_SORTS = ("name", "-ready", "-unacked", "-total", "consumers", "-publish", "-deliver", "-ack", "vhost", "state")
_SUBSCRIPTION = re.compile(r'data-topic="([^"]+)" data-params="([^"]*)"')

Subscriptions = list[tuple[str, dict[str, Any]]]


class _LiveMessage(msgspec.Struct):
    op: str
    sub: str = ""
    seq: int = 0
    at_ms: int = 0


@dataclass
class Viewer:
    """One browser tab. `updates` holds each snapshot's timestamp and its age on arrival, in ms."""

    subscriptions: Subscriptions
    updates: list[tuple[int, float]] = field(default_factory=list)
    is_subscribed: bool = False
    is_dropped: bool = False

    async def watch(self, url: str, cookie: str) -> None:
        """Receive frames until the task is canceled or the server ends the connection or a subscription."""
        target, headers = f"{url.replace('http', 'ws', 1)}/ws/live", {"Cookie": cookie, "Origin": url}
        try:
            async with connect(target, additional_headers=headers, open_timeout=120, ping_interval=None) as socket:
                for number, (topic, params) in enumerate(self.subscriptions):
                    message = {"op": "subscribe", "sub": str(number), "topic": topic, "params": params, "markup": True}
                    await socket.send(json.dumps(message))
                while (
                    frame := msgspec.json.decode(await socket.recv(decode=False), type=_LiveMessage)
                ).op != "refused":
                    if frame.sub == "0" and frame.op == "change" and frame.at_ms:
                        self.updates.append((frame.at_ms, time.time() * 1000 - frame.at_ms))
                    self.is_subscribed |= frame.sub == "0"
                    await socket.send(f'{{"op":"ack","seq":{frame.seq}}}')
        except (WebSocketException, OSError) as error:
            print(f"A viewer was disconnected: {error!r}", file=sys.stderr)
        self.is_dropped = True

    def compute_age_ms(self, snapshot_ms: int, stopped_ms: float) -> float:
        """Return how long the viewer waited for this snapshot or a newer one, at most until `stopped_ms`."""
        arrivals = (at_ms + age_ms for at_ms, age_ms in self.updates if at_ms >= snapshot_ms)
        return min(arrivals, default=stopped_ms) - snapshot_ms


@dataclass(frozen=True)
class Measurement:
    """The result for one number of viewers. `missed` counts the snapshots that a viewer never received."""

    median_s: float
    p99_s: float
    web_share: float
    updates: int
    missed: int
    dropped: int


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)
    parser.add_argument("--viewers", type=int, nargs="+", default=[1, 200, 1_000])
    parser.add_argument("--queues", type=int, default=10_000)
    parser.add_argument("--minutes", type=float, default=2, help="for each number of viewers")
    parser.add_argument("--warm-up", type=float, default=3, help="minutes of polling before the first viewer")


def run(options: argparse.Namespace) -> None:
    raise_open_file_limit()
    with working_folder("warren-viewers-") as folder, simulated_brokers(1, options.queues) as brokers:
        for number, (label, root) in enumerate(list_checkouts(options.against, folder).items()):
            _benchmark_version(label, folder / f"data-{number}", root, brokers, options)


def _benchmark_version(
    name: str, data: Path, root: Path, brokers: tuple[str, ...], options: argparse.Namespace
) -> None:
    with ExitStack() as stack:
        server = start_dashboard(data, brokers=brokers, root=root, wait=False)
        stack.callback(server.stop)
        server.wait_for(seconds=900)
        wait_for_brokers(server, 1, options.queues)
        time.sleep(options.warm_up * 60)
        session = sign_in(server)
        pages = read_pages(server.url, session)
        print(name)
        _report_memory(server, "without viewers")
        for count in options.viewers:
            viewers = [Viewer(build_subscriptions(number, pages, options.queues)) for number in range(count)]
            cookie, web = f"sessionid={session.cookies['sessionid']}", server.child_pids()["web"]
            result = asyncio.run(measure_updates(viewers, server.url, cookie, web, options.minutes * 60))
            print(
                f"  viewers: {count:,}; age: median {result.median_s:.2f} s, p99 {result.p99_s:.2f} s; "
                f"web process: {result.web_share:.0%} of a core; updates: {result.updates:,} received, "
                f"{result.missed:,} missed; dropped viewers: {result.dropped}"
            )
            _report_memory(server, "afterward")


def _report_memory(server: DashboardServer, when: str) -> None:
    pids = {**server.child_pids(), "supervisor": server.process.pid}
    memory = {name: cpu.read_proportional_mb(pid) for name, pid in pids.items()}
    parts = ", ".join(f"{name} {mb:.0f}" for name, mb in memory.items())
    print(f"  memory (PSS) {when}: {sum(memory.values()):.0f} MB ({parts})", flush=True)


def read_pages(url: str, session: requests.Session) -> list[Subscriptions]:
    """Return the subscriptions of the home page, the queue list and a queue's page."""
    vhost, name = get_queue_identity(0)
    pages = []
    for path in ("/", "/brokers/1/queues", f"/brokers/1/queue?{urlencode({'vhost': vhost, 'name': name})}"):
        # The page's own subscription comes first, before the one for the stale data warning.
        found = sorted(
            _SUBSCRIPTION.findall(session.get(url + path, timeout=120).text), key=lambda one: one[0] == "late"
        )
        assert found[0][0] != "late", f"{path} has no live subscription."
        pages.append([(topic, json.loads(html.unescape(params))) for topic, params in found])
    return pages


def build_subscriptions(number: int, pages: list[Subscriptions], queues: int) -> Subscriptions:
    """Return a viewer's subscriptions. No two viewers have the same list page or the same queue."""
    home, queue_list, queue = pages
    if number % 4 == 0:
        return home
    if number % 4 == 1:
        page, sort = divmod(number // 4, len(_SORTS))
        ((topic, params), *others), own = queue_list, {"sort": _SORTS[sort], "page": str(page + 1)}
    else:
        vhost, name = get_queue_identity((number // 4 * 2 + number % 2) * 10 % queues)
        ((topic, params), *others), own = queue, {"vhost": vhost, "name": name}
    return [(topic, params | own), *others]


async def measure_updates(viewers: list[Viewer], url: str, cookie: str, web_pid: int, seconds: float) -> Measurement:
    """Connect the viewers, wait until each has its first state, and measure the snapshots of the next `seconds`."""
    tasks = []
    for viewer in viewers:
        tasks.append(asyncio.create_task(viewer.watch(url, cookie)))
        await asyncio.sleep(0.02)
    deadline = time.monotonic() + 300
    while time.monotonic() < deadline and not all(viewer.is_subscribed or viewer.is_dropped for viewer in viewers):  # noqa: ASYNC110
        await asyncio.sleep(0.5)
    await asyncio.sleep(10)
    start_s, cpu_s = time.time(), cpu.read_cpu_seconds(web_pid)
    await asyncio.sleep(seconds)
    end_s = time.time()
    share = (cpu.read_cpu_seconds(web_pid) - cpu_s) / (end_s - start_s)
    await asyncio.sleep(15)  # Late updates count too.
    for task in tasks:
        task.cancel()
    await asyncio.gather(*tasks, return_exceptions=True)
    updates = [update for viewer in viewers for update in viewer.updates if start_s <= update[0] / 1000 < end_s]
    snapshots, stopped_ms = {at_ms for at_ms, _ in updates}, time.time() * 1000
    ages_s = [viewer.compute_age_ms(at_ms, stopped_ms) / 1000 for viewer in viewers for at_ms in snapshots]
    median_s, p99_s = np.percentile(ages_s or [np.inf], [50, 99])
    missed = len(ages_s) - len(updates)
    dropped = sum(viewer.is_dropped or not viewer.is_subscribed for viewer in viewers)
    return Measurement(median_s, p99_s, share, len(updates), missed, dropped)
