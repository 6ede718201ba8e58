"""Compares Warren's stored consumer lag with the true age of each queue's oldest message.

    python -m benchmarks.lag_truth [--short] [--show QUEUE] [--record FILE]
    python -m benchmarks.lag_truth --replay FILE [--show QUEUE]

Runs for ten minutes on all test brokers at once, with classic and quorum queues. A sample is *within* if its error is
at most one poll interval + 5% of the true age. It is *within a beat* if that holds for any time in the previous five
seconds, because RabbitMQ's queues report their depth only every 5 s. Some samples are marked *at least* (correct if the
true age is no lower) or *about*. *Of the others* is the share of samples not marked *about* that are within.

A run's polls and true ages can be recorded, and the lag can be recomputed from a recording without a broker.
"""

from __future__ import annotations

import argparse
import sys
import time
from pathlib import Path
from typing import Any

from benchmarks.apart import set_up_django, working_folder
from tests.support.aged_load import AgedLoad, build_queue_scenarios
from tests.support.brokers import choose_source, get_test_broker, list_broker_versions

LONG_S, SHORT_S = 600.0, 48.0


def main() -> int:
    """Print the results, and return 1 if an exact sample is outside the tolerance."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--short", action="store_true", help="the run of less than a minute that the tests do")
    parser.add_argument("--show", default="", help="print all moments of queues whose name has this in it")
    parser.add_argument("--versions", nargs="*", default=None)
    parser.add_argument("--record", type=Path, help="write what was polled, and the truth, to this file as JSON")
    parser.add_argument("--replay", type=Path, help="compute the lag anew from such a file")
    options = parser.parse_args()
    if not options.replay:
        choose_source()
    with working_folder("warren-lag-") as folder:
        return _run_or_replay(folder, options)


def _run_or_replay(folder: Path, options: argparse.Namespace) -> int:
    set_up_django(folder, "ERROR")
    from tests.support import lag_judge

    if options.replay:
        return _print_results(
            options, [lag_judge.recompute_lag(record) for record in lag_judge.load_recordings(options.replay)]
        )
    return _run_on_brokers(folder, options)


def _run_on_brokers(folder: Path, options: argparse.Namespace) -> int:
    from django.core.management import call_command

    from brokers.registry import services
    from tests.support import lag_judge, lag_run

    call_command("migrate", verbosity=0, interactive=False)
    seconds = SHORT_S if options.short else LONG_S
    brokers = {version: get_test_broker(version) for version in (options.versions or list_broker_versions())}
    vhosts = {version: broker.make_vhost("lag") for version, broker in brokers.items()}
    loads = {}
    try:
        rows = {}
        for version, broker in brokers.items():
            rows[version] = services.add_broker(
                services.BrokerInput(
                    name=f"RabbitMQ {version}",
                    management_url=broker.management,
                    username=broker.username,
                    password=broker.password,
                    prometheus_urls=(),
                )
            )
            queues = build_queue_scenarios("classic", short=options.short) + build_queue_scenarios(
                "quorum", short=options.short
            )
            loads[version] = AgedLoad(broker, vhosts[version], queues, seconds, folder)
        for row in rows.values():
            lag_run.run_poll_now(row.id)
            lag_run.run_poll_now(row.id)  # the first poll fetches only queue depths
            lag_run.read_definitions(row.id)
        time.sleep(2)
        for load in loads.values():
            load.start()
        lag_run.poll_for([row.id for row in rows.values()], seconds + 3)
        truths = {}
        for version, load in loads.items():
            try:
                truths[version] = load.wait(60)
            except AssertionError as error:
                print(f"{version}: {error}")
        records = [
            lag_judge.build_recording(rows[version], version, vhosts[version], truths[version]) for version in truths
        ]
    finally:
        for load in loads.values():
            load.end()
        for version, broker in brokers.items():
            broker.delete_vhost(vhosts[version])
    if options.record:
        lag_judge.save_recordings(records, options.record)
    return _print_results(options, records) or int(len(records) < len(rows))


def _print_results(options: argparse.Namespace, records: list[Any]) -> int:
    from tests.support import lag_judge

    print(f"{'queue':24} moments  within  a beat   worst   of allowed  (beat)  unknown  at least  about  of the others")
    bad = 0
    for record in records:
        for row in lag_judge.evaluate_lag(record):
            bad += row.moments - row.about - row.sure_within_a_beat
            print(
                f"{record.version:5}{row.queue:19} {row.moments:6}  {row.within / max(1, row.moments):6.1%}  "
                f"{row.within_a_beat / max(1, row.moments):6.1%}  {row.worst_s:6.1f} s  {row.worst_share:6.2f}   "
                f"{row.worst_beat:6.2f}   {row.unknown:7}  {row.at_least:8}  {row.about:5}"
                f"  {row.sure_within / max(1, row.moments - row.about):13.1%}"
            )
            if options.show and options.show in f"{record.version} {row.queue}":
                print("\n".join("    " + line for line in row.lines))
    return int(bool(bad))


if __name__ == "__main__":
    sys.exit(main())
