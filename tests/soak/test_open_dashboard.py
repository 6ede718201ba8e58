"""A 12-panel dashboard stays open through a restart of Warren, and memory levels off in the browser and the server."""

import os
import time
from statistics import median
from urllib.parse import quote

import psutil
import pytest
import yaml
from playwright.sync_api import expect

from tests.support.waiting import scale_timeout
from tests.support.warren.browser import sign_in_page

MINUTES = float(os.environ.get("WARREN_TEST_DASHBOARD_MINUTES", "30"))
pytestmark = [pytest.mark.browser, pytest.mark.slow, pytest.mark.timeout(MINUTES * 60 + 900)]
SAMPLES_PER_HALF, READINGS_PER_SAMPLE = 15, 7
QUEUES = [f"wall.{number}" for number in range(5)]
QUEUE_METRICS = ("ready", "unacked", "total", "consumers", "message_bytes", "memory", "time_lag", "publish_rate")
SERIES = [
    *({"metric": metric, "pattern": "wall.*"} for metric in QUEUE_METRICS),
    *({"metric": metric, "kind": "node", "top": 3} for metric in ("memory_used", "disk_free")),
    *({"metric": metric, "kind": "broker", "broker": "shop"} for metric in ("publish_rate", "connections")),
]
BROWSER_COLUMNS, SERVER_COLUMNS = ("JS heap MB", "DOM nodes", "Listeners"), ("Web MB", "All processes MB")
# Records, for each panel, the time of the newest known value that it received live and then drew. A reload loses this.
WATCH_PANELS = """() => {
  window.drawnUpTo = {};
  const received = {};
  document.addEventListener("warren:chart", ({ target, detail: { points } }) => {
    const isKnown = (_, index) => Object.values(points.values).some((values) => Number.isFinite(values[index]));
    received[target.dataset.chart] = points.times.findLast(isKnown) ?? received[target.dataset.chart];
  }, true);
  document.addEventListener("warren:drawn", ({ target }) => {
    drawnUpTo[target.dataset.chart] = received[target.dataset.chart] ?? 0;
  }, true);
}"""


def measure(devtools, server) -> dict[str, float]:
    """Return the browser's counters after garbage collection, and the server's private memory (USS)."""
    devtools.send("HeapProfiler.collectGarbage")
    heap = devtools.send("Runtime.getHeapUsage")["usedSize"] / 1e6
    counters = devtools.send("Memory.getDOMCounters")
    processes = {"up": psutil.Process(server.process.pid), **server.children()}
    memory = {name: process.memory_full_info().uss / 1e6 for name, process in processes.items()}
    values = heap, counters["nodes"], counters["jsEventListeners"], memory["web"], sum(memory.values())
    return dict(zip((*BROWSER_COLUMNS, *SERVER_COLUMNS), values, strict=True))


def run_traffic(page, broker, vhost, seconds) -> None:
    end = time.monotonic() + seconds
    with broker.connect(vhost) as connection:
        channel = connection.channel()
        while time.monotonic() < end:
            for number, queue in enumerate(QUEUES):
                channel.basic_publish("", queue, b"order")
                if int(time.monotonic()) % (number + 2):
                    channel.basic_get(queue, auto_ack=True)
            page.wait_for_timeout(500)


def wait_for_new_points(page, broker, vhost) -> None:
    since_ms, end = time.time() * 1000, time.monotonic() + scale_timeout(120)
    while sum(at_ms > since_ms for at_ms in page.evaluate("drawnUpTo").values()) < len(SERIES):
        assert time.monotonic() < end, f"Not all panels drew a point after {since_ms}: {page.evaluate('drawnUpTo')}"
        run_traffic(page, broker, vhost, 2)


def test_open_dashboard_survives_a_restart_and_memory_levels_off(
    any_broker, vhost, make_dashboard, new_context, complaints
):
    queues = f"queues/{quote(vhost, safe='')}"
    temporary = ["wall.temporary-0"]
    for queue in (*QUEUES, *temporary):
        any_broker.api("PUT", f"{queues}/{queue}", {"durable": True})
    server = make_dashboard(brokers=(f"{any_broker.management_url}#shop",))
    file = yaml.safe_dump({"name": "Wall", "panels": [{"series": [series]} for series in SERIES]})
    server.manage("dashboards", "apply", "-", input_text=file)
    page = new_context(viewport={"width": 1920, "height": 1080}).new_page()
    sign_in_page(page, server)
    # The range is full after a sixth of the run. From then on, more memory can't be explained by more points.
    page.goto(f"{server.url}/dashboards/1?fullscreen=1&range={round(MINUTES * 10)}s")
    page.evaluate(WATCH_PANELS)
    # The first locator loads Playwright's own script into the page, which must not count as growth.
    expect(page.locator("[data-panel]")).to_have_count(len(SERIES))
    wait_for_new_points(page, any_broker, vhost)
    devtools, began, samples = page.context.new_cdp_session(page), time.monotonic(), []
    print("\nMinute", *(f"{name:>16}" for name in (*BROWSER_COLUMNS, *SERVER_COLUMNS)))

    def watch_for_half_of_the_run() -> None:
        for _ in range(SAMPLES_PER_HALF):
            # Replacing a queue changes the series of eight panels, and renders the page again.
            # Each sixth of the run ends without that, so that it has samples of a settled page.
            if len(samples) % 5 < 2:
                any_broker.api("DELETE", f"{queues}/{temporary[-1]}")
                temporary.append(f"wall.temporary-{len(temporary)}")
                any_broker.api("PUT", f"{queues}/{temporary[-1]}", {"durable": True})
            readings = []
            for _ in range(READINGS_PER_SAMPLE):
                run_traffic(page, any_broker, vhost, MINUTES * 30 / SAMPLES_PER_HALF / READINGS_PER_SAMPLE)
                readings.append(measure(devtools, server))
            # While the page draws an update, it holds up to 1.5 MB more. The lowest reading is one between updates.
            samples.append({name: min(one[name] for one in readings) for name in readings[0]})
            print(f"{(time.monotonic() - began) / 60:6.1f}", *(f"{value:16.1f}" for value in samples[-1].values()))

    watch_for_half_of_the_run()
    assert complaints.found == []
    assert server.stop() == 0
    expect(page.get_by_text("No connection to Warren")).to_be_in_viewport()
    server = make_dashboard(server.data_dir, environment=server.environment)
    restarted = time.monotonic()
    wait_for_new_points(page, any_broker, vhost)
    print(f"Restarted. All {len(SERIES)} panels drew new points {time.monotonic() - restarted:.0f} s later.")
    expect(page.locator("[data-live-notice], [data-late]")).to_have_count(0)
    # Chromium logs each failed attempt to connect.
    complaints.found[:] = [text for text in complaints.found if "net::ERR_" not in text]
    watch_for_half_of_the_run()
    wait_for_new_points(page, any_broker, vhost)
    expect(page.locator("[data-panel]").first).to_contain_text(temporary[-1])

    def compute_growth(name: str, first: int) -> float:
        return median(one[name] for one in samples[-5:]) / median(one[name] for one in samples[first : first + 5]) - 1

    # The last sixth is compared with the sixth before it, and for the browser also with the first half's end.
    recent = {name: compute_growth(name, -10) for name in samples[0]}
    since_restart = {name: compute_growth(name, SAMPLES_PER_HALF - 5) for name in BROWSER_COLUMNS}
    for label, growth in (("in the last sixth", recent), ("in the second half", since_restart)):
        print(f"Growth {label}:", ", ".join(f"{name} {share:+.1%}" for name, share in growth.items()))
    assert max(recent.values()) < 0.05, recent
    assert max(since_restart.values()) < 0.10, since_restart
