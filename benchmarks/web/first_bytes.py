"""Time to first byte of every page with 10,000 queues.

Starts its own RabbitMQ, follows all links from the home page, and opens one URL of each kind several times, with pauses
that outlast short-lived caches. With --against, that version monitors the same broker, and its pages are requested from
both versions alternately.
"""

import argparse
import html
import re
import statistics
import time
from dataclasses import dataclass, field
from http import HTTPStatus
from urllib.parse import urljoin, urlsplit

import requests

from benchmarks.support.baseline import add_against_argument
from benchmarks.support.side_by_side import run_side_by_side
from tests.support.warren.dashboard_server import DashboardServer, sign_in

PAUSE_S = 12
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
        if page.status_code == HTTPStatus.NOT_FOUND:
            # The versions can detect different problems, and a problem can end during the run.
            print(f"Not found, so not measured: {page.url}", flush=True)
            self.took.pop(path, None)
            return page
        assert page.ok, f"{path}: {page.status_code}"
        if "html" in page.headers["Content-Type"]:
            seconds = sum(response.elapsed.total_seconds() for response in (*page.history, page))
            self.took.setdefault(path, []).append(seconds * 1000)
        return page

    def crawl(self) -> None:
        """Follow links from the home page, to one URL of each kind, except for the manual's static files."""
        paths, kinds = ["/"], {"/"}
        for path in paths:
            for link in (urljoin(path, html.unescape(target)) for target in _LINK.findall(self.fetch(path).text)):
                kind = re.sub(r"/\d+", "/", urlsplit(link).path)
                if link.startswith("/") and not link.startswith("/manual/") and kind not in kinds:
                    kinds.add(kind)
                    paths.append(link)

    def compute_medians(self) -> dict[str, float]:
        """Return each page's median, without the first request, which loads templates."""
        return {path: statistics.median(times[1:]) for path, times in self.took.items() if times[1:]}


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--queues", type=int, default=10_000)
    add_page_arguments(parser, "measure only these pages and the home page")
    add_against_argument(parser)


def add_page_arguments(parser: argparse.ArgumentParser, pages_help: str) -> None:
    parser.add_argument("--pages", nargs="+", default=[], metavar="PATH", help=pages_help)
    parser.add_argument("--rounds", type=int, default=8, help="requests for each page")
    parser.add_argument("--pause", type=float, default=PAUSE_S, help="seconds between rounds")


def run(options: argparse.Namespace) -> None:
    with run_side_by_side(options.queues, options.against) as (_, servers):
        report_first_bytes(servers, options)


def report_first_bytes(servers: list[DashboardServer], options: argparse.Namespace) -> None:
    _print_report(*_measure_pages([Version(server.url, sign_in(server)) for server in servers], options))


def _measure_pages(versions: list[Version], options: argparse.Namespace) -> list[Version]:
    ours = versions[0]
    for version in versions:
        if options.pages:
            # A round's first page loads the new snapshot. That is the home page, as in a crawl.
            for path in dict.fromkeys(("/", *options.pages)):
                version.fetch(path)
        else:
            version.crawl()
    for path in versions[-1].took.keys() - ours.took.keys():
        ours.fetch(path)
    for number in range(options.rounds):
        time.sleep(options.pause)
        for path in list(ours.took):
            # Alternate which version goes first.
            for version in versions[:: -1 if number % 2 else 1]:
                if path in version.took:
                    version.fetch(path)
    return versions


def _print_report(ours: Version, other: Version | None = None) -> None:
    medians, baseline = ours.compute_medians(), other.compute_medians() if other else {}
    print(f"{len(medians)} pages; half of them take less than {statistics.median(medians.values()):.0f} ms")
    baseline = {path: ms for path, ms in baseline.items() if path in medians}
    if baseline:
        ratios = [medians[path] / ms for path, ms in baseline.items()]
        total = sum(medians[path] for path in baseline) / sum(baseline.values())
        print(f"{len(ratios)} pages in both versions: median ratio {statistics.median(ratios):.2f}, total {total:.2f}")
    print("median  slowest  baseline")
    for path in sorted(medians, key=medians.__getitem__, reverse=True):
        before = f"{baseline[path]:.0f}" if path in baseline else "-"
        print(f"{medians[path]:6.0f} {max(ours.took[path][1:]):8.0f} {before:>9}  {path}", flush=True)
