"""Measures a publisher with and without a live tap, and the memory of the broker, Warren and the page.

The broker has the production profile, and tracing is on throughout. A consumer keeps up with the queue, and Chromium
shows the tap, masked.
"""

import argparse
import json
import multiprocessing
import statistics
import time
from collections.abc import Callable
from concurrent.futures import Executor, ProcessPoolExecutor
from contextlib import ExitStack

import psutil
from playwright.sync_api import Page, expect, sync_playwright

from benchmarks.support.isolation import working_folder
from benchmarks.support.results import Result
from brokers.rabbitmq.amqp.address import build_address_from_url
from brokers.rabbitmq.amqp.connection import connect
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.amqp.transport import wait_for_io
from brokers.rabbitmq.endpoint import Endpoint
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_production_broker
from tests.support.waiting import wait_until
from tests.support.warren.browser import find_chromium, sign_in_page
from tests.support.warren.dashboard_server import start_dashboard

_BODY = b'{"order": %d, "email": "ada@example.com", "note": "' + b"lorem " * 75 + b'"}'
_CONFIRM_WINDOW = 2000
_ROUND_S = 20
_UNITS = {"Publish rate": "/s", "Confirm p50": "ms", "Confirm p99": "ms", "Broker CPU": "ms/s", "Web CPU": "ms/s"}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--rate", type=int, default=5000)
    parser.add_argument("--kind", choices=["quorum", "classic"], default="quorum")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--minutes", type=int, default=5, help="how long to measure memory, at most 14")
    parser.add_argument("--search", default="", help="the page's search")


def run(options: argparse.Namespace) -> list[Result]:
    with working_folder("warren-tap-") as folder, ExitStack() as stack:
        broker = stack.enter_context(run_production_broker(folder / "rabbitmq"))
        broker.api("PUT", "vhosts/%2F", {"tracing": True})
        broker.api("PUT", "queues/%2F/work", {"durable": True, "arguments": {"x-queue-type": options.kind}})
        broker.api("POST", "bindings/%2F/e/amq.topic/q/work", {"routing_key": "order.*"})
        config = json.dumps([{"name": "shop", **broker.warren_settings}])
        server = start_dashboard(folder / "data", environment={"WARREN_BROKER_CONFIG": config})
        stack.callback(server.stop)
        server.api(server.token()).post(f"{server.url}/api/v1/masking-rules/recommended").raise_for_status()
        pool = stack.enter_context(ProcessPoolExecutor(1, multiprocessing.get_context("spawn")))
        chromium = stack.enter_context(sync_playwright()).chromium.launch(executable_path=find_chromium())
        page = chromium.new_page(reduced_motion="reduce")
        sign_in_page(page, server)
        url = f"{server.url}/brokers/1/queue/live?vhost=%2F&name=work"
        wait_until(lambda: page.goto(url).ok, 90, "Warren knows the queue")
        node = psutil.Process(int(broker.api("GET", "nodes")[0]["os_pid"]))
        bench = _Bench(options, broker, page, pool, {"Broker": node, "Web": server.children()["web"]})
        bench.measure_delay()
        results = bench.compare_publishing()
        bench.measure_memory()
        return results


class _Bench:
    def __init__(
        self,
        options: argparse.Namespace,
        broker: TestBroker,
        page: Page,
        pool: Executor,
        processes: dict[str, psutil.Process],
    ) -> None:
        self._options = options
        self._broker = broker
        self._page = page
        self._pool = pool
        self._processes = processes

    def measure_delay(self) -> None:
        idle = self._measure_cpu(lambda: time.sleep(_ROUND_S))
        self._start("")
        print(f"Without traffic, ms/s: {self._measure_cpu(lambda: time.sleep(_ROUND_S))}, and without a tap {idle}")
        delays = []
        with self._broker.connect() as connection:
            channel = connection.channel()
            for number in range(1, 21):
                began = time.perf_counter()
                channel.basic_publish("amq.topic", "order.new", _BODY % number)
                while self._page.locator("#tap-rows tr").count() < number:
                    time.sleep(0.005)
                delays.append(1000 * (time.perf_counter() - began))
        print(f"From publishing to the page: median {statistics.median(delays):.0f} ms, at most {max(delays):.0f} ms")
        self._stop()

    def compare_publishing(self) -> list[Result]:
        plain, tapped = [], []
        self._measure_round()  # warm up
        for _ in range(self._options.rounds):
            plain.append(self._measure_round())
            self._start(self._options.search)
            tapped.append(self._measure_round())
            self._stop()
        return [
            Result(
                f"{name} with a tap",
                statistics.median(one[name] for one in tapped),
                unit,
                "without",
                statistics.median(one[name] for one in plain),
            )
            for name, unit in _UNITS.items()
        ]

    def measure_memory(self) -> None:
        if not self._options.minutes:
            return
        devtools = self._page.context.new_cdp_session(self._page)
        self._start(self._options.search)
        traffic = self._pool.submit(_publish, self._broker, self._options.rate, 60 * self._options.minutes)
        for minute in range(1, self._options.minutes + 1):
            peaks = dict.fromkeys(self._processes, 0)
            for _ in range(59):
                self._page.wait_for_timeout(1000)
                for name, process in self._processes.items():
                    peaks[name] = max(peaks[name], process.memory_info().rss >> 20)
            devtools.send("HeapProfiler.collectGarbage")
            heap = devtools.send("Runtime.getHeapUsage")["usedSize"] / 2**20
            nodes = devtools.send("Memory.getDOMCounters")["nodes"]
            print(f"Minute {minute}: peak MiB {peaks}, page heap {heap:.1f} MiB, {nodes:,} DOM nodes", flush=True)
        print(traffic.result())
        self._stop()

    def _measure_round(self) -> dict[str, float]:
        traffic = self._pool.submit(_publish, self._broker, self._options.rate, _ROUND_S)
        return self._measure_cpu(traffic.result) | traffic.result()

    def _measure_cpu(self, wait: Callable[[], object]) -> dict[str, float]:
        before = {name: sum(process.cpu_times()[:2]) for name, process in self._processes.items()}
        began = time.perf_counter()
        wait()
        seconds = time.perf_counter() - began
        return {
            f"{name} CPU": round(1000 * (sum(process.cpu_times()[:2]) - before[name]) / seconds)
            for name, process in self._processes.items()
        }

    def _start(self, search: str) -> None:
        self._page.click("#tap-start")
        expect(self._page.locator("#tap-state")).to_have_text("Watching")
        self._page.fill("#tap-search input", search)

    def _stop(self) -> None:
        expect(self._page.locator("#tap-error p")).to_be_empty()
        self._page.click("#tap-stop")
        expect(self._page.locator("#tap-state")).to_have_text("Stopped", timeout=120_000)
        print(*self._page.locator("#tap-counts, #tap-missed:visible").all_inner_texts(), sep=". ", flush=True)


def _publish(broker: TestBroker, rate: int, seconds: int) -> dict[str, float]:
    """Publish and consume with Warren's client, because pika needs a whole core at this rate."""
    endpoint = Endpoint(management_url=broker.management, username=broker.username, password=broker.password)
    address = build_address_from_url(endpoint, broker.amqp, "/")
    properties = encode_properties(Properties(content_type=b"application/json", delivery_mode=2))
    with connect(address, "publisher") as sending, connect(address, "consumer") as receiving:
        publisher = sending.channel()
        publisher.enable_confirms()
        consumer = receiving.channel()
        consumer.set_prefetch(1000)
        consumer.consume(b"work")
        sent_at: dict[int, float] = {}
        latencies: list[float] = []
        began = time.perf_counter()
        while (now := time.perf_counter()) - began < seconds or sent_at:
            # Publish in batches, every 10 ms.
            due = rate * int(100 * (now - began)) // 100 if now - began < seconds else 0
            while publisher.published < due and len(sent_at) < _CONFIRM_WINDOW:
                sent_at[publisher.publish(b"amq.topic", b"order.new", properties, _BODY % publisher.published)] = now
            wait_for_io([sending, receiving], 0.002)
            while publisher.confirms:
                confirm = publisher.confirms.popleft()
                assert confirm.ok
                latencies += [time.perf_counter() - sent_at.pop(tag) for tag in confirm.get_settled_tags(sent_at)]
            if consumer.deliveries:
                consumer.ack(consumer.deliveries[-1].tag, multiple=True)
                consumer.deliveries.clear()
    percentiles = statistics.quantiles(latencies, n=100)
    return {
        "Publish rate": len(latencies) / (now - began),
        "Confirm p50": 1000 * percentiles[49],
        "Confirm p99": 1000 * percentiles[98],
    }
