"""Runs the benchmarks, prints a table and writes results/latest.json.

Usage: `python -m benchmarks [VERSION] [--parts …]`. `charts` draws a chart in Chromium. `pages` loads the dashboard
with 10,000 queues. `history` compares storage size and read times with Prometheus. `polling` compares the cost of
polling with the official UI and Prometheus, on a dedicated broker unless a version is given. Running all parts takes
about an hour.
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
from pathlib import Path

from benchmarks import charts, history, pages, polling
from benchmarks.results import Result, format_results, save_results
from dashboard.demo.local_rabbitmq import find_rabbitmq_server_executable
from tests.support.brokers import RUN_DIR, choose_source, get_test_broker, list_broker_versions, stop_session_brokers
from tests.support.own_broker import OwnBroker

PARTS = ("charts", "pages", "history", "polling")


def main() -> None:
    """Run the requested parts. The default is all parts, on the newest test broker."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("version", nargs="?", help="which of the tests' brokers pages and polling are measured with")
    parser.add_argument("--parts", nargs="+", choices=PARTS, default=PARTS)
    parser.add_argument("--folder", type=Path, help="where to work, on a disk with some GB; a temporary one by default")
    asked = parser.parse_args()
    folder = asked.folder or Path(tempfile.mkdtemp(prefix="warren-bench-"))
    folder.mkdir(parents=True, exist_ok=True)
    folder.joinpath("pid").write_text(str(os.getpid()))
    os.environ[RUN_DIR] = str(folder)
    results: list[Result] = []
    for part in asked.parts:
        found = {
            "charts": _benchmark_charts,
            "pages": _benchmark_pages,
            "history": _benchmark_history,
            "polling": _benchmark_polling,
        }[part](folder, asked.version)
        print(f"\n{part}, {os.cpu_count()} cores\n{format_results(found)}", flush=True)
        results += found
        save_results(results)


def _benchmark_charts(_folder: Path, _version: str | None) -> list[Result]:
    return charts.run()


def _benchmark_pages(folder: Path, version: str | None) -> list[Result]:
    choose_source()
    found = list_broker_versions()
    if not found:
        sys.exit("There is no RabbitMQ to measure against: see CONTRIBUTING.md on how tests find brokers.")
    try:
        return pages.run(get_test_broker(version or found[-1]))
    finally:
        stop_session_brokers(folder)


def _benchmark_history(folder: Path, _version: str | None) -> list[Result]:
    return history.run(folder / "history")


def _benchmark_polling(folder: Path, version: str | None) -> list[Result]:
    if version:
        choose_source()
        return polling.run(get_test_broker(version), folder / "polling")
    if find_rabbitmq_server_executable() is None:
        sys.exit("Polling is measured on a broker of its own: install Debian's rabbitmq-server.")
    node = OwnBroker(folder / "polling" / "rabbitmq")
    broker = node.start()
    try:
        return polling.run(broker, folder / "polling")
    finally:
        node.stop()


if __name__ == "__main__":
    main()
