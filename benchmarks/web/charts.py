"""Measures chart draw and redraw times for ten banded series of 600 points, against plain Plotly.

The baseline draws one series. The page, charts.html, loads only the modules that Warren's pages use.
"""

import argparse
import functools
import http.server
import math
import os
import random
import threading
from pathlib import Path

import plotly
from playwright.sync_api import CDPSession, Page, sync_playwright

from benchmarks.support.results import Result
from tests.support.warren.browser import find_chromium

SERIES, POINTS, TIMES = 10, 600, 30
_ROOT = Path(__file__).resolve().parents[2]
_MODULE = "async (given) => (await import('/benchmarks/web/charts.js'))"


def run(_options: argparse.Namespace) -> list[Result]:
    """Return the draw and redraw times in ms. Raises RuntimeError if Chromium isn't installed."""
    path = find_chromium()
    if path is None:
        raise RuntimeError("There is no Chromium to draw in.")
    server = http.server.ThreadingHTTPServer(
        ("127.0.0.1", 0), functools.partial(_StaticFileHandler, directory=str(_ROOT))
    )
    threading.Thread(target=server.serve_forever, daemon=True).start()
    try:
        with sync_playwright() as playwright:
            browser = playwright.chromium.launch(
                executable_path=path, args=["--disable-gpu"], chromium_sandbox=os.geteuid() != 0
            )
            page = browser.new_page(viewport={"width": 1280, "height": 900})
            page.goto(f"http://127.0.0.1:{server.server_port}/benchmarks/web/charts.html")
            first = page.evaluate(f"{_MODULE}.begin(given)", _build_chart_data())
            ours, ours_cpu = _measure_redraw(page, "ours")
            bare, bare_cpu = _measure_redraw(page, "bare")
            browser.close()
    finally:
        server.shutdown()
    what, against = f"{SERIES} series x {POINTS} points", "plotly, 1 series"
    return [
        Result(f"chart of {what}, first draw", first["first"], "ms", against, first["bareFirst"]),
        Result(f"chart of {what}, redraw a tick", ours, "ms", against, bare),
        Result(f"chart of {what}, redraw a tick, CPU of the page's thread", ours_cpu, "ms", against, bare_cpu),
    ]


def _measure_redraw(page: Page, whose: str) -> tuple[float, float]:
    """Return a redraw's median wall time and its mean CPU time on the main thread, in ms.

    The CPU time includes follow-up work, and barely changes on a busy machine.
    """
    session = page.context.new_cdp_session(page)
    session.send("Performance.enable", {"timeDomain": "threadTicks"})
    before = _read_cpu_seconds(session)
    took = page.evaluate(f"{_MODULE}.again(...given)", [whose, TIMES])
    spent = _read_cpu_seconds(session) - before
    session.detach()
    return took, spent * 1000 / TIMES


def _read_cpu_seconds(session: CDPSession) -> float:
    told = session.send("Performance.getMetrics")["metrics"]
    return next(float(one["value"]) for one in told if one["name"] == "ThreadTime")


def _build_chart_data() -> dict[str, object]:
    chance = random.Random(1)
    traces, values = [], {}
    begin, step = 1_790_000_000_000, 60_000
    for number in range(SERIES):
        key = f"s{number}"
        traces.append({"metric": key, "name": f"ready · queue {number}", "token": f"--x-{number}", "band": True})
        own = [100 * (number + 1) * (1.5 + math.sin(place / 40)) + chance.random() * 80 for place in range(POINTS)]
        values |= {key: own, f"{key}:low": [one * 0.9 for one in own], f"{key}:high": [one * 1.2 for one in own]}
    figure = {"key": "explore", "title": "Chart", "axis": "stock", "floor": 4, "traces": traces}
    return {
        "figure": figure,
        "points": {"times": [begin + place * step for place in range(POINTS)], "values": values},
        "window_": {"start": begin, "end": begin + POINTS * step, "step": step, "range": "6h"},
    }


class _StaticFileHandler(http.server.SimpleHTTPRequestHandler):
    """Serves the page, plotly.js from its package, and the project's static files."""

    def do_GET(self) -> None:
        if self.path == "/plotly.min.js":
            script = Path(plotly.__file__).parent / "package_data" / "plotly.min.js"
            self._send(script.read_bytes(), "text/javascript; charset=utf-8")
        else:
            super().do_GET()

    def log_message(self, *_: object) -> None:
        """Suppress request logging."""

    def _send(self, body: bytes, kind: str) -> None:
        self.send_response(200)
        self.send_header("Content-Type", kind)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
