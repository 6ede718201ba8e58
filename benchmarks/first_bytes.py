"""How soon every page begins to arrive with 10,000 queues: `python -m benchmarks.first_bytes`.

Starts a RabbitMQ of its own, follows all links from the first page, and opens one address of each kind several times,
so far apart that no short-lived copy serves it. Ends with 1 where a page's median is over 200 ms.
"""

from __future__ import annotations

import html
import re
import statistics
import sys
import time
from urllib.parse import urljoin, urlsplit

import requests

from benchmarks.apart import working_folder
from benchmarks.load import Traffic, many_queues, queue_names
from benchmarks.ten_thousand_queues import QUEUES, wait_for_queues
from tests.support.dashboard_server import sign_in, start_dashboard
from tests.support.own_broker import OwnBroker

LIMIT_MS, ROUNDS, PAUSE_S = 200, 7, 12
_LINK = re.compile(r'<a\s[^>]*?href="([^"#]+)')


def main() -> int:
    """Print the slowest pages; return the exit code."""
    with working_folder("warren-first-bytes-") as folder:
        node = OwnBroker(folder / "rabbitmq")
        broker = node.start()
        try:
            with many_queues(broker, QUEUES) as vhosts, Traffic(broker, vhosts[0], queue_names(broker, vhosts[0], 40)):
                server = start_dashboard(folder / "data", brokers=(f"{broker.management_url}#bench",))
                try:
                    wait_for_queues(server)
                    return _report(_measure(sign_in(server), server.url))
                finally:
                    server.stop()
        finally:
            node.kill()


def _measure(session: requests.Session, url: str) -> dict[str, list[float]]:
    """Return the milliseconds of each visit by address. The first of them is the one that found the page."""
    took: dict[str, list[float]] = {}
    addresses, kinds = ["/"], {"/"}
    for address in addresses:
        page = session.get(url + address, timeout=60)
        assert page.ok, f"{address}: {page.status_code}"
        if "html" not in page.headers["Content-Type"]:
            continue
        took[address] = [page.elapsed.total_seconds() * 1000]
        for link in (urljoin(address, html.unescape(target)) for target in _LINK.findall(page.text)):
            kind = re.sub(r"/\d+", "/", urlsplit(link).path)
            if link.startswith("/") and kind not in kinds:
                kinds.add(kind)
                addresses.append(link)
    for _ in range(ROUNDS):
        time.sleep(PAUSE_S)
        for address, times in took.items():
            times.append(session.get(url + address, timeout=60).elapsed.total_seconds() * 1000)
    return took


def _report(took: dict[str, list[float]]) -> int:
    medians = {address: statistics.median(times[1:]) for address, times in took.items()}
    print(f"{len(took)} pages; half of them take less than {statistics.median(medians.values()):.0f} ms")
    print("median  slowest  first")
    for address in sorted(medians, key=medians.__getitem__, reverse=True)[:20]:
        print(f"{medians[address]:6.0f} {max(took[address][1:]):8.0f} {took[address][0]:6.0f}  {address}")
    return int(max(medians.values()) > LIMIT_MS)


if __name__ == "__main__":
    sys.exit(main())
