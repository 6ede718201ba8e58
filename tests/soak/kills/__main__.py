"""Kills brokers and Warren during replays, and counts every message afterward.

    python -m tests.soak.kills --rounds 100 --seed 1 --versions 3.10,4.0,4.3

Each version has its own broker and Warren. They run in parallel, and each takes the next seed when it is free. The same
seed and version repeat a round (`--rounds 1`), as far as timing allows. Exits with 1 if a message was silently lost or
duplicated, or a replay didn't finish. A failed round saves its ledgers, counts, and Warren's database and log in
`--keep`.

The installed rabbitmq-server is used for its own version. Other versions need commands that start and stop them on
loopback. `start` prints a broker in the format of WARREN_TEST_BROKERS, with the VM's process in `nodes`:

    WARREN_KILLS_BROKERS='{"4.3": {"start": "…", "stop": "…"}}'
"""

from __future__ import annotations

import argparse
import os
import sys
import tempfile
import time
import traceback
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from itertools import takewhile
from pathlib import Path

from tests.soak.kills.broker import create_node
from tests.soak.kills.plan import make_plan
from tests.soak.kills.report import Result, format_round, format_totals, save_failed_round
from tests.soak.kills.round import Round
from tests.soak.kills.warren import Warren


def main() -> int:
    """Run the rounds and print a line for each and a table."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--versions", default="3.10", help="separated by commas")
    parser.add_argument("--minutes", type=float, default=1e9, help="begin no further round after so long")
    parser.add_argument("--keep", type=Path, default=Path("kills"), help="folder for what failing rounds leave")
    arguments = parser.parse_args()
    end = time.monotonic() + 60 * arguments.minutes
    # All versions share one iterator.
    seeds = takewhile(lambda _: time.monotonic() < end, range(arguments.seed, arguments.seed + arguments.rounds))
    versions = arguments.versions.split(",")
    results: list[Result] = []
    with tempfile.TemporaryDirectory(prefix="warren-kills-") as name, ThreadPoolExecutor(len(versions)) as lanes:
        Path(name).chmod(0o755)
        running = [
            lanes.submit(run_version, version, seeds, Path(name) / version, arguments.keep, results)
            for version in versions
        ]
    print("\n" + format_totals(results))
    for failed in filter(None, (lane.exception() for lane in running)):
        traceback.print_exception(failed)
    return 0 if results and all(result.right for result in results) else 1


def run_version(version: str, seeds: Iterator[int], folder: Path, kept: Path, results: list[Result]) -> None:
    """Run rounds on one broker and one Warren until no seed is left."""
    folder.mkdir()
    with ExitStack() as running:
        node = create_node(version, folder)
        running.callback(node.stop)
        broker = node.start()
        assert broker.version == version, f"{version} was asked for, and {broker.version} started."
        warren = Warren(folder / "warren", broker)
        running.callback(warren.stop)
        for seed in seeds:
            one = Round(make_plan(seed), node, broker, warren)
            began, verdict, error = time.monotonic(), None, ""
            try:
                verdict = one.run()
            except Exception:  # noqa: BLE001 - one round's failure is its result
                error = traceback.format_exc()
            result = Result(version, one.plan, verdict, one.stuck, one.moments, error, time.monotonic() - began)
            results.append(result)
            print(format_round(result), flush=True)
            if not result.right:
                save_failed_round(kept / f"{version}-{seed}", one, result, warren, folder / "warren")
            if error:
                with suppress(ProcessLookupError):
                    node.kill()
                one.broker = node.start()
                warren.start()
            broker = one.broker
            one.clean()


if __name__ == "__main__":
    for setting in [name for name in os.environ if name.startswith("WARREN_DATA")]:
        del os.environ[setting]
    sys.exit(main())
