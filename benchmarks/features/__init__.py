"""Times every feature through every interface, on a small and a large installation.

It covers pages, the API, MCP, the gateway, commands, exports and jobs, with default settings and the masking rules for
personal data. A quick feature counts with the best of three calls, but with the worst for the broker, whose CPU time
includes Warren's polling. With `--against`, that version then uses the largest installation. Linux only.
"""

import argparse
import random
import sys
import time
from pathlib import Path
from typing import Final
from urllib.parse import urlsplit

from benchmarks.features import changes, reads
from benchmarks.features.console import BROKER, Console
from benchmarks.features.installation import Installation
from benchmarks.features.report import print_costs, print_growth
from benchmarks.support.baseline import add_against_argument, list_checkouts
from benchmarks.support.cpu import find_listening_pid
from benchmarks.support.isolation import working_folder
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import run_own_broker
from tests.support.rabbitmq.versions import VERSIONS
from tests.support.waiting import wait_until
from tests.support.warren.dashboard_server import start_dashboard

# The other steps need the first two.
STEPS: Final = {
    "peek": changes.time_peek,
    "changes": changes.time_changes,
    "previews": changes.time_previews,
    "api": reads.time_api_routes,
    "pages": reads.time_pages,
    "mcp": reads.time_tools,
    "gateway": reads.time_gateway,
    "commands": reads.time_commands,
    "moves": changes.time_moves,
}
_WARM_UP_S: Final = 15


def add_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("--seed", type=int, default=random.randrange(10_000), help="(default: a new one)")
    parser.add_argument("--sizes", nargs="+", type=int, default=[10, 100], help="percent of the large installation")
    parser.add_argument("--steps", nargs="+", choices=STEPS, default=list(STEPS))
    parser.add_argument("--rows", type=int, default=40, help="how many of the slowest features to list")
    add_against_argument(parser)


def run(options: argparse.Namespace) -> None:
    sizes = sorted(options.sizes)
    with working_folder("warren-features-") as folder:
        ours, *others = list_checkouts(options.against, folder).values()
        by_size = [_use_installation(options, size, [ours], folder / str(size))[0] for size in sizes[:-1]]
        large, *baselines = _use_installation(options, sizes[-1], [ours, *others], folder / "large")
    small = by_size[0].costs if by_size else {}
    print(f"\nSeed {options.seed}, size {sizes[-1]}%")
    print_costs(large.costs, small, baselines[0].costs if baselines else {}, rows=options.rows)
    if small:
        print_growth(large.costs, small, sizes[-1] / sizes[0])
    print("Skipped, because the installation has no such object:", *large.skipped, sep="\n  ")
    for baseline in baselines:
        print(f"\n{options.against}")
        print_costs(baseline.costs, {}, {}, rows=options.rows)
    if failures := {name: error for console in (*by_size, large) for name, error in console.failures.items()}:
        sys.exit("\n".join(f"Failed: {name}: {error}" for name, error in failures.items()))


def _use_installation(options: argparse.Namespace, size: int, roots: list[Path], folder: Path) -> list[Console]:
    installation = Installation(options.seed, size)
    with run_own_broker(VERSIONS[-1], folder / "rabbitmq") as broker:
        installation.create_objects(broker)
        return [
            _use_warren(broker, installation, root, folder / f"warren-{number}", options.steps)
            for number, root in enumerate(roots)
        ]


def _use_warren(broker: TestBroker, installation: Installation, root: Path, folder: Path, steps: list[str]) -> Console:
    installation.fill_dead_letter_queue(broker, 1)
    server = start_dashboard(folder / "data", brokers=(f"{broker.management_url}#{BROKER}",), root=root)
    try:
        console = Console(server, find_listening_pid(urlsplit(broker.management).port or 0), folder)
        installation.configure(console)
        wait_until(lambda: console.call("GET", "/brokers/1/queues")["total"], 120, "Warren lists the queues")
        # After a first peek, each further kind of failure becomes a problem.
        changes.peek(console, 1)
        installation.fill_dead_letter_queue(broker, installation.dead_letters)
        time.sleep(_WARM_UP_S)
        for name, step in STEPS.items():
            if name in {"peek", "changes", *steps}:
                step(console, installation)
    finally:
        server.stop()
    return console
