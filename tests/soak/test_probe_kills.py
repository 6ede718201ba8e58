"""Kills 300 running probes, and checks that they leave nothing on the broker.

Run with `python -m benchmarks.probe_kills [VERSION]`. Takes two minutes.
"""

from __future__ import annotations

import argparse
import itertools
import multiprocessing
import random
import sys
import time
from multiprocessing.connection import Connection

from benchmarks.probe_broker import temporary_vhost
from brokers.probe import flow
from brokers.rabbitmq.amqp.address import Address

KILLS, WAIT_S = 300, 150


def _probe_forever(address: Address, queue_type: str, protocol: str, parent: Connection) -> None:
    parent.send("started")
    while True:
        flow.run_probe(address, queue_type, protocol=protocol)


def _time_round_ms(address: Address, queue_type: str, protocol: str) -> float:
    """Time a whole round, including the verification and the lock."""
    began = time.monotonic()
    flow.run_probe(address, queue_type, protocol=protocol)
    return (time.monotonic() - began) * 1000


def main() -> None:
    """Kill probes at random points in a round, and exit with 1 if anything is left behind."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("version", nargs="?")
    with temporary_vhost(parser.parse_args().version) as (broker, _, address):
        protocols = flow.PROTOCOLS if broker.release >= (4,) else flow.PROTOCOLS[:1]
        kinds = list(itertools.product(("classic", "quorum"), protocols))
        round_ms = {kind: _time_round_ms(address, *kind) for kind in kinds}
        ours, theirs = multiprocessing.Pipe()
        for kind in itertools.islice(itertools.cycle(kinds), KILLS):
            process = multiprocessing.get_context("fork").Process(target=_probe_forever, args=(address, *kind, theirs))
            process.start()
            ours.recv()
            time.sleep(random.uniform(0, 1.5 * round_ms[kind] / 1000))
            process.kill()
            process.join()
        killed, vhost = time.monotonic(), address.vhost
        paths = {
            "queues": f"queues/{vhost}",
            "bindings": f"bindings/{vhost}",
            "connections": f"vhosts/{vhost}/connections",
        }
        while (waited_s := time.monotonic() - killed) < WAIT_S:
            left = {name: len(broker.api("GET", path)) for name, path in paths.items()}
            print(f"{waited_s:3.0f} s after {KILLS} kills: {left}", flush=True)
            if not any(left.values()):
                return
            time.sleep(10)
        sys.exit(f"These stay: {[broker.api('GET', path)[:3] for path in paths.values()]}")


if __name__ == "__main__":
    main()
