"""Tests that a known load is counted exactly, despite short-lived channels or a killed broker."""

import time
from collections import Counter
from collections.abc import Callable, Iterator
from urllib.parse import quote

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.polling import poll
from brokers.polling.models import PollState
from brokers.registry.models import Broker
from tests.brokers.polling.conftest import Poll, load_latest_snapshot, register
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.rabbitmq.own_broker import OwnBroker
from tests.support.traffic.counter_totals import CounterTotals, find_count_mismatches
from tests.support.traffic.known_load import KnownLoad, Sums, run_load_in_background
from tests.support.waiting import scale_timeout

# Some tests start their own nodes.
pytestmark = [pytest.mark.slow, pytest.mark.django_db(transaction=True), pytest.mark.timeout(420)]

# RabbitMQ's statistics come every 5 s, and the management API's list may be asked every 60 s only.
SETTLED_S = 90.0
# Before 4.0 nobody counts these by exchange.
BY_EXCHANGE = frozenset({("exchange", what) for what in ("confirmed", "returned", "dropped")})
MESSAGES = frozenset(
    ("broker", f"dead_lettered{reason}") for reason in ("", "_rejected", "_expired", "_maxlen", "_delivery_limit")
)
# Other tests also change these on a shared broker.
BROKER_WIDE = MESSAGES | {
    ("broker", what)
    for what in (
        *("published", "confirmed", "received_confirm", "returned", "dropped"),
        *("delivered", "acknowledged", "redelivered"),
    )
}
# What the load does not count.
CHURN = frozenset(
    ("broker", f"{what}_{how}")
    for what, hows in (
        ("connections", ("opened", "closed")),
        ("channels", ("opened", "closed")),
        ("queues", ("created", "deleted")),
    )
    for how in hows
)


@pytest.fixture
def load(broker: TestBroker, vhost: str) -> Iterator[KnownLoad]:
    found = KnownLoad(broker, vhost)
    found.declare()
    yield found
    found.drop_connections()


def poll_until_settled(row: Broker, tick: Poll, good: Callable[[], object]) -> None:
    """Poll until `good` returns no differences or `SETTLED_S` passes."""
    end = time.monotonic() + SETTLED_S
    while time.monotonic() < end:
        assert tick(row) == poll.PollOutcome.STORED, PollState.objects.get(broker=row).error_detail
        if not good():
            return
        time.sleep(0.5)


def _find_undercounted_queues(broker: TestBroker, vhost: str, load: KnownLoad) -> dict[str, tuple[int, int]]:
    """Return (sent, reported) for each queue that the broker itself undercounts.

    This was seen once on 3.10, on a busy machine.
    """
    told = {
        one["name"]: one.get("message_stats", {}).get("publish", 0)
        for one in broker.api("GET", f"queues/{quote(vhost, safe='')}")
    }
    sent = {name: load.sent["queue", name, "published"] for name in load.queues}
    return {name: (count, told[name]) for name, count in sent.items() if told[name] < count}


def test_messages_on_short_lived_channels_are_all_counted(
    broker: TestBroker, vhost: str, load: KnownLoad, tick: Poll
) -> None:
    row = register(broker)
    tick(row)
    tally = CounterTotals(row, vhost)
    tally.update_sums()
    with run_load_in_background(load):
        while load.rounds < 20:
            assert tick(row) == poll.PollOutcome.STORED
            # No counter ever falls.
            before = Counter(tally.sums)
            counted = tally.update_sums()
            assert not {key: sum_ for key, sum_ in before.items() if counted[key] < sum_}
            time.sleep(1)
    leave = CHURN | BROKER_WIDE | (BY_EXCHANGE if broker.release < (4, 0) else frozenset())
    poll_until_settled(row, tick, lambda: find_count_mismatches(load.sent, tally.update_sums(), leave=leave))
    found = find_count_mismatches(load.sent, tally.update_sums(), leave=leave)
    # A count is right if it is the one that RabbitMQ reported.
    for name, counts in _find_undercounted_queues(broker, vhost, load).items():
        if found.get(f"queue {name} published") == counts:
            del found[f"queue {name} published"]
    assert found == {}, PollState.objects.get(broker=row).unknown
    assert load.sent["vhost", vhost, "returned"] == load.sent["vhost", vhost, "dropped"] == 3 * load.rounds
    # Broker totals include other tests' traffic, so they are at least what was sent here.
    assert not {key: sent for key, sent in load.sent.items() if tally.sums[key] < sent and key[0] == "broker"}


def test_collected_totals_survive_a_broker_crash(own_broker: OwnBroker, tick: Poll) -> None:
    broker = own_broker.start()
    vhost = broker.make_vhost("sums")
    row = register(broker)
    tick(row)
    tally = CounterTotals(row, vhost)
    tally.update_sums()
    load = KnownLoad(broker, vhost)
    load.declare()

    def send_and_compare(rounds: int, lost: Sums, leave: frozenset[tuple[str, str]]) -> dict[str, tuple[int, int]]:
        for _ in range(rounds):
            load.round()

        def find_differences() -> dict[str, tuple[int, int]]:
            return find_count_mismatches(load.sent - lost, tally.update_sums(), leave=leave)

        poll_until_settled(row, tick, find_differences)
        return find_differences()

    # The broker is private, so its totals must be exact too, including dead letters by reason.
    assert send_and_compare(5, Counter(), CHURN | BY_EXCHANGE) == {}
    counted = Counter(load.sent)
    load.round()
    lost = load.sent - counted
    own_broker.kill()
    load.drop_connections()
    assert tick(row) is not poll.PollOutcome.STORED
    own_broker.start()
    poll_until_broker_is_back(row, tick, load.queues)
    assert send_and_compare(5, lost, CHURN | BY_EXCHANGE | MESSAGES) == {}
    # On startup a quorum queue replays its log, and the broker counts its dead letters again.
    for key in (key for key in load.sent if (key[0], key[2]) in MESSAGES):
        assert load.sent[key] - lost[key] <= tally.sums[key] <= 2 * load.sent[key], key
    load.drop_connections()


def poll_until_broker_is_back(row: Broker, tick: Poll, queues: tuple[str, ...]) -> None:
    """Poll until the broker is back with all its queues. A quorum queue takes a while to elect a leader."""
    end = time.monotonic() + scale_timeout(60)
    while tick(row) is not poll.PollOutcome.STORED or len(load_latest_snapshot(row).table(Kind.QUEUE).slots) < len(
        queues
    ):
        assert time.monotonic() < end, PollState.objects.get(broker=row).error_detail
        time.sleep(0.5)
