"""Times the topology page with 5,000 queues and 12,000 bindings in Chromium.

Starts its own RabbitMQ.
"""

import argparse
import os
import statistics
import time

from playwright.sync_api import Page, sync_playwright

from benchmarks.support.isolation import working_folder
from tests.support.rabbitmq import brokers
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.warren.browser import find_chromium, sign_in_page
from tests.support.warren.dashboard_server import start_dashboard

QUEUES, BINDINGS, EXCHANGES = 5_000, 12_000, 25
# Long enough for Warren's cached topology to expire.
PAUSE_S = 12
_SNAPSHOTS = """async () => {
  const view = document.querySelector(".graph"), times = [];
  for (let frame = 0; frame < 120; frame++) {
    view.scrollBy(4, 4);
    times.push(await new Promise(requestAnimationFrame));
  }
  return times.slice(1).map((time, frame) => time - times[frame]);
}"""


def run(_options: argparse.Namespace) -> None:
    """Print the graph's load time, and the frame time while scrolling."""
    with working_folder("warren-topology-") as folder:
        node = OwnBroker(folder / "rabbitmq")
        broker = node.start()
        try:
            vhost = broker.make_vhost("large")
            _declare_topology(broker, vhost)
            for path in (f"bindings/{vhost}", f"queues/{vhost}?disable_stats=true"):
                began = time.monotonic()
                broker.api("GET", path)
                print(f"The broker lists its {path.split('/')[0]} in {time.monotonic() - began:.2f} s")
            server = start_dashboard(folder / "data", brokers=(broker.management_url,))
            try:
                with sync_playwright() as playwright:
                    browser = playwright.chromium.launch(executable_path=find_chromium())
                    page = browser.new_page(viewport={"width": 1440, "height": 900})
                    sign_in_page(page, server)
                    print(f"RabbitMQ {broker.version}, {os.cpu_count()} cores, load {os.getloadavg()[0]:.1f}")
                    _measure_page(page, f"{server.url}/brokers/1/topology?vhost={vhost}")
            finally:
                server.stop()
        finally:
            node.kill()


def _declare_topology(broker: brokers.TestBroker, vhost: str) -> None:
    queues = [f"service{number % EXCHANGES}.jobs.{number}" for number in range(QUEUES)]
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        for number in range(EXCHANGES):
            channel.exchange_declare(f"events{number}", "topic")
        for name in queues:
            channel.queue_declare(name, durable=True)
        for number in range(BINDINGS):
            exchange = f"events{(number + number // QUEUES) % EXCHANGES}"
            channel.queue_bind(queues[number % QUEUES], exchange, f"event.{number}.#")


def _measure_page(page: Page, url: str) -> None:
    # A URL with `queue` makes Warren wait for the broker, as on the first visit.
    for what, query in (("the broker is asked first", "&queue=x"), ("from the last copy", "")):
        seconds = []
        for _ in range(5):
            page.goto("about:blank")
            time.sleep(PAUSE_S)
            began = time.monotonic()
            page.goto(url + query, wait_until="commit")
            page.wait_for_selector(".graph [data-node], #main .callout")
            seconds.append(time.monotonic() - began)
            if not page.locator(".graph").count():
                seconds[-1] = float("inf")
                print(f"  no picture: {page.inner_text('#main .callout')}")
        each = ", ".join(f"{took:.2f}" for took in seconds)
        print(f"  first picture, {what}: median {statistics.median(seconds):.2f} s ({each})")
    snapshots = sorted(page.evaluate(_SNAPSHOTS))
    print(
        f"  a frame while moving: median {statistics.median(snapshots):.1f} ms, 95 % {snapshots[-6]:.1f} ms", flush=True
    )
