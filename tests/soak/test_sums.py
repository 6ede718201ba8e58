"""Compares Warren's message counts with a known load, sent through one-second channels while Warren polls.

No poller can count messages sent between the last poll and a broker restart. The table lists them as *at stake*, and a
sum is correct if it is short by no more than that.
"""

import time
from collections import Counter

import pytest

from tests.soak.size import SOAK_MARKS, choose_size
from tests.support.messages.dead_letters import register_test_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.traffic.counter_totals import CounterTotals
from tests.support.traffic.known_load import KnownLoad, Sums, run_load_in_background
from tests.support.traffic.lag_run import run_poll_now

pytestmark = [*SOAK_MARKS, pytest.mark.django_db(transaction=True)]

SECONDS = choose_size(20, full=60)
POLL_S = 5.0
# The maximum delay of counts. The management API has a 5 s statistics interval and a response cache. Prometheus has
# almost none, because a channel reports its counts when it closes.
LAG_S, EXPOSED_LAG_S = 10.0, 0.5
SETTLED_S = 90.0


def test_counters_match_a_known_load(broker: TestBroker) -> None:
    assert _count_wrong_sums(broker) == 0


@pytest.mark.faults
def test_counters_match_a_known_load_across_a_restart(own_broker: OwnBroker) -> None:
    assert _count_wrong_sums(own_broker.start(), restart=own_broker) == 0


def _count_wrong_sums(broker: TestBroker, restart: OwnBroker | None = None) -> int:
    """Send the load, restart the given node halfway through, and print the sums."""
    vhost = broker.make_vhost("sums")
    row = register_test_broker(broker)
    load = KnownLoad(broker, vhost)
    at_stake: Sums = Counter()
    try:
        load.declare()
        # The first poll fetches only queue depths.
        for _ in range(2):
            run_poll_now(row.id)
        tally = CounterTotals(row, vhost)
        tally.update_sums()
        with run_load_in_background(load):
            ticked = _poll_repeatedly(row.id, SECONDS / 2)
            if restart:
                lag_s = LAG_S if broker.release < (4, 0) else EXPOSED_LAG_S
                before = [sums for at, sums in load.history if at < ticked - lag_s]
                restart.stop()
                restart.start()
                at_stake = load.sent - (before[-1] if before else Counter())
            _poll_repeatedly(row.id, SECONDS / 2)
        ended = time.monotonic()
        settled = _poll_until_settled(row.id, load, tally, ended)
    finally:
        load.drop_connections()
        broker.delete_vhost(vhost)
    assert load.rounds
    return _print_sums(broker.version, load, tally.update_sums(), at_stake, settled)


def _poll_repeatedly(broker_id: int, seconds: float) -> float:
    """Poll for `seconds`, and return the monotonic start time of the last poll."""
    began = time.monotonic()
    ends = began + seconds
    while time.monotonic() < ends:
        began = time.monotonic()
        run_poll_now(broker_id)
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
