"""Live updates and memory with many viewers.

Warren polls a real or a simulated broker with 10,000 queues. A quarter of the viewers are on the home page, a quarter
on the queue list with different sorts and pages, and half on the pages of different queues, busy ones first. The real
broker has 40 busy queues, and the simulated one 1,000. Each viewer subscribes to what its version's HTML names and
acknowledges every frame, as a browser does. An update's age is the time from the snapshot's timestamp to the arrival of
its first frame, so it includes processing the poll. Text and charts may follow in a second frame, whose age is reported
too. A skipped snapshot arrives with the viewer's next update. The version of --against runs afterward, on the same
broker.
"""

import argparse
import asyncio
import html
import json
import re
import sys
import time
from collections.abc import Generator
from contextlib import closing
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import urlencode

import msgspec
import numpy as np
import requests
from websockets.asyncio.client import connect
from websockets.exceptions import WebSocketException

from benchmarks.support import cpu
from benchmarks.support.baseline import add_against_argument, list_checkouts
from benchmarks.support.isolation import working_folder
from benchmarks.support.load import fetch_queue_names
from benchmarks.support.side_by_side import run_side_by_side
from benchmarks.support.simulated_brokers import get_queue_identity, simulated_brokers, wait_for_brokers
from benchmarks.web.first_bytes import add_page_arguments, report_first_bytes
from dashboard.core.config.open_files import raise_open_file_limit
from tests.support.warren.dashboard_server import DashboardServer, sign_in, start_dashboard

_VIEWERS = {"real": 200, "simulated": 1_000}
_SORTS = ("name", "-ready", "-unacked", "-total", "consumers", "-publish", "-deliver", "-ack", "vhost", "state")
_SUBSCRIPTION = re.compile(r'data-topic="([^"]+)" data-params="([^"]*)"')
_tokens: dict[str, str] = {}

Subscriptions = list[tuple[str, dict[str, Any]]]
Queues = list[tuple[str, str]]
# Each version's label and server, while only that version is polling, and the queues to view.
Versions = Generator[tuple[str, DashboardServer, Queues]]


class _LiveMessage(msgspec.Struct):
    op: str
    sub: str = ""
    seq: int = 0
    at_ms: int = 0
    charts: msgspec.Raw = msgspec.Raw()


@dataclass
class Viewer:
    """One browser tab. `updates` holds each snapshot's timestamp and its age on arrival, in ms."""

    subscriptions: Subscriptions
    updates: list[tuple[int, float]] = field(default_factory=list)
    # When each snapshot's first chart points arrived, in ms after the snapshot.
    chart_ages: dict[int, float] = field(default_factory=dict)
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
                    if frame.sub == "0" and frame.charts and self.updates:
                        self.chart_ages.setdefault(at_ms := self.updates[-1][0], time.time() * 1000 - at_ms)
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

    lowest_s: float
    median_s: float
    p99_s: float
    charts_p99_s: float
    web_share: float
    updates: int
    missed: int
    dropped: int
    highest_by_poll_s: list[float]


def add_arguments(parser: argparse.ArgumentParser) -> None:
    add_against_argument(parser)
    parser.add_argument("--broker", nargs="+", choices=_VIEWERS, default=list(_VIEWERS))
    parser.add_argument(
        "--viewers", type=int, nargs="+", help="default: 200 on the real broker, 1,000 on the simulated one"
    )
    parser.add_argument("--queues", type=int, default=10_000)
    parser.add_argument("--minutes", type=float, default=2, help="for each number of viewers")
    parser.add_argument("--warm-up", type=float, default=3, help="minutes of polling before the first viewer")
    add_page_arguments(parser, "afterward, run first_bytes for these pages on the same real broker")


def run(options: argparse.Namespace) -> None:
    raise_open_file_limit()
    for kind in options.broker:
        counts = options.viewers or [_VIEWERS[kind]]
        start = _start_on_real_broker if kind == "real" else _start_on_simulated_broker
        with closing(start(options)) as versions:
            ours, *others = [_benchmark_version(*version, counts, options) for version in versions]
        for baseline in others:
            for count, own, other in zip(counts, ours, baseline, strict=True):
                print(
                    f"p99 with {count:,} viewers, {kind} broker: {own.p99_s:.2f} s; "
                    f"{options.against}: {other.p99_s:.2f} s; ratio {own.p99_s / other.p99_s:.2f}"
                )


def _start_on_simulated_broker(options: argparse.Namespace) -> Versions:
    queues = [get_queue_identity(index) for index in range(0, options.queues, 10)]
    with working_folder("warren-viewers-") as folder, simulated_brokers(1, options.queues) as brokers:
        for number, (label, root) in enumerate(list_checkouts(options.against, folder).items()):
            server = start_dashboard(folder / f"data-{number}", brokers=brokers, root=root, wait=False)
            try:
                server.wait_for(seconds=900)
                wait_for_brokers(server, 1, options.queues)
                yield f"{label}, simulated broker", server, queues
            finally:
                server.stop()


def _start_on_real_broker(options: argparse.Namespace) -> Versions:
    with run_side_by_side(options.queues, options.against) as (broker, servers):
        # The traffic is on the first queues of this vhost.
        [vhost] = [one["name"] for one in broker.api("GET", "vhosts") if "bench0" in one["name"]]
        queues = [(vhost, name) for name in fetch_queue_names(broker, vhost, 500)]
        for server in servers:
            _change_polling(server, "pause")
        for label, server in zip(("this version", options.against), servers, strict=False):
            _change_polling(server, "resume")
            yield f"{label}, RabbitMQ {broker.version}", server, queues
            _change_polling(server, "pause")
        if options.pages:
            for server in servers:
                _change_polling(server, "resume")
            report_first_bytes(servers, options)


def _change_polling(server: DashboardServer, action: str) -> None:
    # Creating a token starts a process, which takes seconds.
    if server.url not in _tokens:
        _tokens[server.url] = server.token()
    server.api(_tokens[server.url]).post(f"{server.url}/api/v1/brokers/1/{action}", timeout=60).raise_for_status()


def _benchmark_version(
    name: str, server: DashboardServer, queues: Queues, counts: list[int], options: argparse.Namespace
) -> list[Measurement]:
    time.sleep(options.warm_up * 60)
    session, results = sign_in(server), []
    pages = read_pages(server.url, session, *queues[0])
    print(name)
    print("  subscriptions:", "; ".join(f"{topic} {json.dumps(params)}" for (topic, params), *_ in pages))
    _report_memory(server, "without viewers")
    for count in counts:
        viewers = [Viewer(build_subscriptions(number, pages, queues)) for number in range(count)]
        cookie, web = f"sessionid={session.cookies['sessionid']}", server.child_pids()["web"]
        result = asyncio.run(measure_updates(viewers, server.url, cookie, web, options.minutes * 60))
        print(
            f"  viewers: {count:,}; age: lowest {result.lowest_s:.2f} s, median {result.median_s:.2f} s, "
            f"p99 {result.p99_s:.2f} s, for charts {result.charts_p99_s:.2f} s; "
            f"web process: {result.web_share:.0%} of a core; "
            f"updates: {result.updates:,} received, {result.missed:,} missed; dropped viewers: {result.dropped}"
        )
        print("  highest age of each poll:", *(f"{age_s:.2f}" for age_s in result.highest_by_poll_s))
        _report_memory(server, "afterward")
        results.append(result)
    return results


def _report_memory(server: DashboardServer, when: str) -> None:
    pids = {**server.child_pids(), "supervisor": server.process.pid}
    memory = {name: cpu.read_proportional_mb(pid) for name, pid in pids.items()}
    parts = ", ".join(f"{name} {mb:.0f}" for name, mb in memory.items())
    print(f"  memory (PSS) {when}: {sum(memory.values()):.0f} MB ({parts})", flush=True)


def read_pages(url: str, session: requests.Session, vhost: str, name: str) -> list[Subscriptions]:
    """Return the subscriptions of the home page, the queue list and a queue's page."""
    pages = []
    for path in ("/", "/brokers/1/queues", f"/brokers/1/queue?{urlencode({'vhost': vhost, 'name': name})}"):
        # The page's own subscription comes first, before the one for the stale data warning.
        found = sorted(
            _SUBSCRIPTION.findall(session.get(url + path, timeout=120).text), key=lambda one: one[0] == "late"
        )
        assert found[0][0] != "late", f"{path} has no live subscription."
        pages.append([(topic, json.loads(html.unescape(params))) for topic, params in found])
    return pages


def build_subscriptions(number: int, pages: list[Subscriptions], queues: Queues) -> Subscriptions:
    """Return a viewer's subscriptions. No two viewers have the same list page or the same queue."""
    home, queue_list, queue = pages
    if number % 4 == 0:
        return home
    if number % 4 == 1:
        page, sort = divmod(number // 4, len(_SORTS))
        ((topic, params), *others), own = queue_list, {"sort": _SORTS[sort], "page": str(page + 1)}
    else:
        vhost, name = queues[(number // 4 * 2 + number % 2) % len(queues)]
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
    lowest_s, median_s, p99_s = np.percentile(ages_s or [np.inf], [0, 50, 99])
    missed = len(ages_s) - len(updates)
    dropped = sum(viewer.is_dropped or not viewer.is_subscribed for viewer in viewers)
    highest_s = [max(one.compute_age_ms(at_ms, stopped_ms) for one in viewers) / 1000 for at_ms in sorted(snapshots)]
    chart_ages = [age for viewer in viewers for at_ms, age in viewer.chart_ages.items() if at_ms in snapshots]
    charts_p99_s = float(np.percentile(chart_ages or [np.inf], 99)) / 1000
    return Measurement(lowest_s, median_s, p99_s, charts_p99_s, share, len(updates), missed, dropped, highest_s)
