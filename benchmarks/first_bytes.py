"""Time to first byte of every page with 10,000 queues: `python -m benchmarks.first_bytes [--against COMMIT]`.

Starts its own RabbitMQ, follows all links from the home page, and opens one URL of each kind several times, with pauses
that outlast short-lived caches. With --against, that commit monitors the same broker, and its pages are requested from
both versions in turns. Exits with 1 if a page's median is over 200 ms.
"""

from __future__ import annotations

import argparse
import html
import re
import statistics
import subprocess
import sys
import time
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import urljoin, urlsplit

import requests

from benchmarks.apart import working_folder
from benchmarks.load import Traffic, fetch_queue_names, many_queues
from benchmarks.pages import QUEUES, wait_for_queues
from tests.support.dashboard_server import sign_in, start_dashboard
from tests.support.own_broker import OwnBroker

LIMIT_MS, ROUNDS, PAUSE_S = 200, 8, 12
_LINK = re.compile(r'<a\s[^>]*?href="([^"#]+)')


@dataclass
class Version:
    """A running Warren, and the milliseconds of each request by path."""

    url: str
    session: requests.Session
    took: dict[str, list[float]] = field(default_factory=dict)

    def fetch(self, path: str) -> requests.Response:
        """Request a page. The recorded time includes redirects."""
        page = self.session.get(self.url + path, timeout=60)
        assert page.ok, f"{path}: {page.status_code}"
        if "html" in page.headers["Content-Type"]:
            seconds = sum(response.elapsed.total_seconds() for response in (*page.history, page))
            self.took.setdefault(path, []).append(seconds * 1000)
        return page

    def crawl(self) -> None:
        """Follow links from the home page, to one URL of each kind."""
        paths, kinds = ["/"], {"/"}
        for path in paths:
            for link in (urljoin(path, html.unescape(target)) for target in _LINK.findall(self.fetch(path).text)):
                kind = re.sub(r"/\d+", "/", urlsplit(link).path)
                if link.startswith("/") and kind not in kinds:
                    kinds.add(kind)
                    paths.append(link)

    def compute_medians(self) -> dict[str, float]:
        """Return each page's median, without the first request, which loads templates."""
        return {path: statistics.median(times[1:]) for path, times in self.took.items()}


def main() -> int:
    """Print the slowest pages, and return the exit code."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--against", metavar="COMMIT", help="a commit to compare with")
    commit = parser.parse_args().against
    with working_folder("warren-first-bytes-") as folder, ExitStack() as stack:
        roots: list[Path | None] = [None]
        if commit:
            subprocess.run(["git", "worktree", "add", "--detach", str(folder / "other"), commit], check=True)
            stack.callback(subprocess.run, ["git", "worktree", "remove", "--force", str(folder / "other")], check=True)
            roots.append(folder / "other")
        node = OwnBroker(folder / "rabbitmq")
        broker = node.start()
        stack.callback(node.kill)
        vhosts = stack.enter_context(many_queues(broker, QUEUES))
        stack.enter_context(Traffic(broker, vhosts[0], fetch_queue_names(broker, vhosts[0], 40)))
        servers = []
        for number, root in enumerate(roots):
            brokers = (f"{broker.management_url}#bench",)
            servers.append(start_dashboard(folder / f"data-{number}", brokers=brokers, root=root))
            stack.callback(servers[-1].stop)
        for server in servers:
            wait_for_queues(server)
        return _print_report(*_measure_pages([Version(server.url, sign_in(server)) for server in servers]))


def _measure_pages(versions: list[Version]) -> list[Version]:
    ours = versions[0]
    for version in versions:
        version.crawl()
    for path in versions[-1].took.keys() - ours.took.keys():
        ours.fetch(path)
    for number in range(ROUNDS):
        time.sleep(PAUSE_S)
        for path in ours.took:
            # Alternate which version goes first.
            for version in versions[:: -1 if number % 2 else 1]:
                if path in version.took:
                    version.fetch(path)
    return versions


def _print_report(ours: Version, other: Version | None = None) -> int:
    medians, baseline = ours.compute_medians(), other.compute_medians() if other else {}
    print(f"{len(medians)} pages; half of them take less than {statistics.median(medians.values()):.0f} ms")
    if baseline:
        ratios = [medians[path] / ms for path, ms in baseline.items()]
        total = sum(medians[path] for path in baseline) / sum(baseline.values())
        print(f"{len(ratios)} pages in both versions: median ratio {statistics.median(ratios):.2f}, total {total:.2f}")
    print("median  slowest  baseline")
    for path in sorted(medians, key=medians.__getitem__, reverse=True):
        before = f"{baseline[path]:.0f}" if path in baseline else "-"
        print(f"{medians[path]:6.0f} {max(ours.took[path][1:]):8.0f} {before:>9}  {path}", flush=True)
    return int(max(medians.values()) > LIMIT_MS)


if __name__ == "__main__":
    sys.exit(main())
