"""Compares Warren's message counts with a known load sent through one-second channels.

    python -m benchmarks.sums [--seconds 60] [--versions 3.10 4.3] [--restart COMMAND]

`--restart` is a shell command that restarts the broker halfway through the load, with {version} substituted. No poller
can count messages sent between the last poll and the restart. The table lists them as *at stake*, and a sum is correct
if it is short by no more than that.
"""

from __future__ import annotations

import argparse
import subprocess
import sys
import time
from collections import Counter
from pathlib import Path
from typing import TYPE_CHECKING

from benchmarks.apart import set_up_django, working_folder
from brokers.clock import now_ms
from tests.support.brokers import TestBroker, choose_source, get_test_broker, list_broker_versions

if TYPE_CHECKING:
    from tests.support.counted import CounterTotals
    from tests.support.known_load import KnownLoad, Sums

POLL_S = 5.0
# The maximum delay of counts. The management API has a 5 s statistics interval and a response cache. Prometheus has
# almost none, because a channel reports its counts when it closes.
LAG_S, EXPOSED_LAG_S = 10.0, 0.5
SETTLED_S = 90.0


def main() -> int:
    """Print the results, and return the number of wrong sums."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--seconds", type=float, default=60.0)
    parser.add_argument("--versions", nargs="*", default=None)
    parser.add_argument("--restart", default="")
    asked = parser.parse_args()
    choose_source()
    with working_folder("warren-sums-") as folder:
        return _check_all_versions(folder, asked)


def _check_all_versions(folder: Path, asked: argparse.Namespace) -> int:
    set_up_django(folder, "CRITICAL")
    from django.core.management import call_command

    call_command("migrate", verbosity=0, interactive=False)
    return sum(
        _check_broker_sums(get_test_broker(version), asked) for version in asked.versions or list_broker_versions()
    )


def _check_broker_sums(broker: TestBroker, asked: argparse.Namespace) -> int:
    """Send the load, restart the broker if requested, and return the number of wrong sums."""
    from brokers.registry import services
    from tests.support.counted import CounterTotals
    from tests.support.known_load import KnownLoad, run_load_in_background

    vhost = broker.make_vhost("sums")
    row = services.add_broker(
        services.BrokerInput(
            name=f"RabbitMQ {broker.version}",
            management_url=broker.management,
            username=broker.username,
            password=broker.password,
            prometheus_urls=(),
        )
    )
    load = KnownLoad(broker, vhost)
    at_stake: Sums = Counter()
    try:
        load.declare()
        # The first poll fetches only queue depths.
        for _ in range(2):
            _poll_once(row.id)
        tally = CounterTotals(row, vhost)
        tally.update_sums()
        with run_load_in_background(load):
            ticked = _poll_repeatedly(row.id, asked.seconds / 2)
            if asked.restart:
                lag_s = LAG_S if broker.release < (4, 0) else EXPOSED_LAG_S
                before = [sums for at, sums in load.history if at < ticked - lag_s]
                subprocess.run(asked.restart.format(version=broker.version), shell=True, check=True, timeout=120)
                at_stake = load.sent - (before[-1] if before else Counter())
            _poll_repeatedly(row.id, asked.seconds / 2)
        ended = time.monotonic()
        settled = _poll_until_settled(row.id, load, tally, ended)
    finally:
        load.drop_connections()
        broker.delete_vhost(vhost)
    return _print_sums(broker.version, load, tally.update_sums(), at_stake, settled)


def _poll_once(broker_id: int) -> None:
    from brokers.collect import claims, poll
    from brokers.collect.models import PollState

    PollState.objects.filter(broker_id=broker_id).update(next_due_ms=0)
    claimed = claims.claim_poll(broker_id, now_ms())
    if claimed is not None:
        poll.poll_broker_and_log_errors(broker_id, claimed.token)


def _poll_repeatedly(broker_id: int, seconds: float) -> float:
    """Poll for `seconds`, and return the monotonic start time of the last poll."""
    began = time.monotonic()
    ends = began + seconds
    while time.monotonic() < ends:
        began = time.monotonic()
        _poll_once(broker_id)
        time.sleep(max(0.0, POLL_S - (time.monotonic() - began)))
    return began


def _poll_until_settled(broker_id: int, load: KnownLoad, tally: CounterTotals, ended: float) -> float:
    """Poll until the counts stop changing, and return the seconds from `ended` to the last change."""
    last, changed = Counter(tally.update_sums()), ended
    while time.monotonic() < min(ended + SETTLED_S, max(changed, ended) + 3 * LAG_S):
        _poll_repeatedly(broker_id, POLL_S)
        now = Counter({key: tally.update_sums()[key] for key in load.sent if key[0] != "broker"})
        if now != Counter({key: last[key] for key in now}):
            last, changed = now, time.monotonic()
        if now == Counter({key: load.sent[key] for key in now}):
            break
    return changed - ended


def _print_sums(version: str, load: KnownLoad, counted: Sums, at_stake: Sums, settled: float) -> int:
    print(
        f"\nRabbitMQ {version}: {load.rounds} rounds, a new channel of each kind in each; settled {settled:.0f} s after"
    )
    print(f"{'what':44} {'sent':>9} {'counted':>9} {'at stake':>9}")
    wrong = 0
    for key in sorted(load.sent):
        kind, name, what = key
        sent, found = load.sent[key], counted[key]
        if kind == "exchange" and what != "published" and not found:
            verdict = "not counted by exchange before 4.0"
        elif kind == "broker":
            verdict = "others count here too" if found > sent else ""
            if found < sent - at_stake[key]:
                verdict, wrong = "WRONG", wrong + 1
        else:
            good = sent - at_stake[key] <= found <= sent
            verdict = ("" if found == sent else "within") if good else "WRONG"
            wrong += not good
        label = f"{kind} {'' if kind == 'vhost' else name} {what}"
        print(f"{label:44} {sent:9,} {found:9,} {at_stake[key]:9,} {verdict}")
    return wrong


if __name__ == "__main__":
    sys.exit(1 if main() else 0)
