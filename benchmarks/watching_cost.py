"""What watching many queues costs a broker, beside the official UI's page of queues, sorted by ready messages.

    python -m benchmarks.watching_cost [VERSION …] [--queues 10000]

Each call that Warren makes is repeated, and its CPU time counts as often as the poll schedule has it. The page is
left open for a while. Both take the CPU time of the broker's process above idle, so it must run on this machine, and
nobody else may use it.
"""

from __future__ import annotations

import argparse
import time
from contextlib import nullcontext
from pathlib import Path
from urllib.parse import urljoin, urlsplit

import requests

from benchmarks import cpu
from benchmarks.apart import set_up, working_folder
from benchmarks.load import many_queues
from tests.support.brokers import TestBroker, broker_of, choose_source, versions

# What the official UI asks every 5 s while somebody looks for backlogs.
_PAGE = "queues?page=1&page_size=100&name=&use_regex=false&pagination=true&sort=messages_ready&sort_reverse=true"
_OPEN_S = 40
# So often each call is repeated, and a long one so often.
_CALLS, _LEAST, _LONG_S = 8, 2, 0.5


def main() -> None:
    """Measure one version after the other and print what was found."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("versions", nargs="*")
    parser.add_argument("--queues", type=int, default=10_000, help="0: those that the broker has already")
    asked = parser.parse_args()
    choose_source()
    with working_folder("warren-watching-") as folder:
        _run(folder, asked.versions or versions(), asked.queues)


def _run(folder: Path, wanted: list[str], queues: int) -> None:
    set_up(folder, "CRITICAL")
    for version in wanted:
        broker = broker_of(version)
        with many_queues(broker, queues) if queues else nullcontext():
            there = broker.api("GET", "overview")["object_totals"]["queues"]
            time.sleep(10)
            _measure(broker, there)


def _measure(broker: TestBroker, queues: int) -> None:
    beam = cpu.listener(urlsplit(broker.management).port or 15672)
    session = requests.Session()
    session.auth = (broker.username, broker.password)
    idle = cpu.idle(beam, 8)
    total = 0.0
    for what, every_ms in _scheduled(broker, queues).items():
        cost_ms = _cost_ms(session, broker, beam, what, idle)
        total += cost_ms * 1000 / every_ms
        print(f"  {cost_ms:6.0f} ms every {every_ms / 1000:4.0f} s: {what[:110]}", flush=True)
    before, began = cpu.seconds(beam), time.monotonic()
    while time.monotonic() - began < _OPEN_S:
        due = time.monotonic() + 5
        session.get(urljoin(f"{broker.management}/api/", _PAGE), timeout=60)
        time.sleep(max(0.0, due - time.monotonic()))
    took = time.monotonic() - began
    page = ((cpu.seconds(beam) - before) / took - idle) * 1000
    print(
        f"RabbitMQ {broker.version}, {queues:,} queues, CPU in ms a second: Warren {total:.1f}, "
        f"the official page {page:.1f}, ratio {total / page:.2f}",
        flush=True,
    )


def _scheduled(broker: TestBroker, queues: int) -> dict[str, int]:
    """Return how often Warren makes each call, in milliseconds, by path and query."""
    from brokers.collect.asking.capabilities import find
    from brokers.collect.asking.scrape import scrape
    from brokers.collect.definitions.ask import read
    from brokers.collect.models import PollState
    from brokers.collect.pacing.plan import plan
    from brokers.collect.pacing.poll_schedule import Tier
    from brokers.leases import now_ms
    from brokers.registry.connections import http_clients
    from brokers.registry.credentials import Secrets, seal
    from brokers.registry.models import Broker

    row = Broker(
        id=1, management_url=broker.management, username=broker.username, sealed=seal(Secrets(password=broker.password))
    )
    clients = http_clients(row)
    found = find(clients, row, PollState(broker=row), now_ms())
    chosen = plan(found.abilities, queues, 5000, packed=not clients.local)
    every: dict[str, int] = {}
    # Details have the consumers with them, so that these are not asked for beside them.
    for due in (set(chosen.tiers) - {Tier.DETAILS}, {Tier.DETAILS}):
        for call in scrape(clients, chosen, due).measures:
            assert not call.error, call.error
            every[call.what] = chosen.every_ms[Tier(call.tier)]
    definitions = {call.what: chosen.definitions_every_ms for call in read(clients).measures}
    return every | {what: every_ms for what, every_ms in definitions.items() if what not in every}


def _cost_ms(session: requests.Session, broker: TestBroker, beam: int, what: str, idle: float) -> float:
    """Return the CPU time of one call, in milliseconds."""
    managed = what.startswith("/api/")
    url = broker.management + what if managed else urljoin(broker.prometheus, what)
    headers = {"Accept-Encoding": "gzip" if managed else "identity"}
    spent, took, count = 0.0, 0.0, 0
    while count < _LEAST or (count < _CALLS and took / count < _LONG_S):
        began, before = time.monotonic(), cpu.seconds(beam)
        session.get(url, headers=headers, timeout=60).raise_for_status()
        one = time.monotonic() - began
        spent += cpu.seconds(beam) - before - idle * one
        took += one
        count += 1
        # The management API answers what comes again from its cache, for five times as long as it took.
        time.sleep(min(10.0, 6 * one) if managed else 0.0)
    return max(0.0, spent / count * 1000)


if __name__ == "__main__":
    main()
