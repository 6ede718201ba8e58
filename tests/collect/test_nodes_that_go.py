"""A node of a cluster goes and comes back: sums carry on, and its queues are down and up with it."""

from __future__ import annotations

import pytest

from brokers import by_broker
from brokers.collect import poll
from brokers.collect.models import PollState
from brokers.collect.outcome import PollOutcome
from brokers.collect.pacing import definitions_refresh
from brokers.collect.pacing.definitions_refresh import DefinitionSigns, RefreshUrgency, refresh_urgency
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from tests.collect.conftest import Tick, detail, directory, newest
from tests.support.builders import make_broker
from tests.support.played_cluster import PlayedCluster, played

pytestmark = pytest.mark.django_db(transaction=True)
ONE, TWO, THREE = "one@localhost", "two@localhost", "three@localhost"


def counted(row: Broker, kind: Kind = Kind.VHOST) -> list[float]:
    slot = directory(row).slot(Kind.VHOST, "", "/") if kind is Kind.VHOST else 0
    assert slot is not None
    return [newest(row).table(kind).value(slot, name) for name in ("published", "acknowledged")]


def traffic(cluster: PlayedCluster, number: int) -> None:
    """On each node that runs, publish so many messages to its queue and acknowledge half of them."""
    for name, node in cluster.nodes.items():
        if node.runs:
            queue = cluster.queues[("/", f"on-{name}")]
            queue.published[name] += number
            queue.acked[name] += number // 2


@pytest.mark.parametrize("remembered", [True, False])
def test_sums_carry_on_when_a_node_goes_and_comes_back(tick: Tick, remembered: bool) -> None:
    def again(row: Broker) -> None:
        if not remembered:  # another worker polls
            by_broker.forget()
        assert tick(row) is PollOutcome.STORED

    with played(ONE, TWO, THREE) as cluster:
        for name in cluster.nodes:
            cluster.declare(f"on-{name}", name)
        traffic(cluster, 200)
        row = make_broker(management_url=cluster.url())
        again(row)
        assert counted(row) == [600, 300]

        cluster.stop(TWO)
        again(row)
        assert counted(row) == [600, 300]
        traffic(cluster, 10)
        again(row)
        assert counted(row) == [620, 310]

        cluster.start(TWO)
        again(row)
        assert counted(row) == [620, 310]
        traffic(cluster, 10)
        again(row)
        assert counted(row) == [650, 325]
        assert counted(row, Kind.BROKER)[0] == 650


def test_what_the_others_counted_meanwhile_is_not_lost(tick: Tick) -> None:
    """Between two polls a node dies, and the others count on."""
    with played(ONE, TWO) as cluster:
        for name in cluster.nodes:
            cluster.declare(f"on-{name}", name)
        traffic(cluster, 1000)
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        cluster.stop(TWO)
        traffic(cluster, 40)
        assert tick(row) is PollOutcome.STORED
        assert counted(row) == [2040, 1020]
        # It restarts and counts more than before within one interval between polls.
        cluster.start(TWO)
        traffic(cluster, 2000)
        assert tick(row) is PollOutcome.STORED
        assert counted(row) == [6040, 3020]


@pytest.fixture
def quickly_read(read: Tick) -> Tick:
    """Read the definitions, and let them have cost nothing, however busy this machine is."""

    def done(row: Broker) -> PollOutcome:
        outcome = read(row)
        PollState.objects.filter(broker=row).update(definitions_measures=b"")
        return outcome

    return done


def due_at_once(row: Broker) -> bool:
    """Tell whether the definitions are to be read by the next tick."""
    return PollState.objects.get(broker=row).definitions_due_ms <= poll.now_ms() + 5000


def test_its_queues_are_down_and_up_with_it(tick: Tick, quickly_read: Tick) -> None:
    with played(ONE, TWO) as cluster:
        cluster.declare("orders", TWO, ready=7)
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        assert quickly_read(row) is PollOutcome.STORED
        assert tick(row) is PollOutcome.STORED
        assert not due_at_once(row)
        for happens, state in ((cluster.stop, "down"), (cluster.start, "running")):
            happens(TWO)
            assert tick(row) is PollOutcome.STORED
            assert due_at_once(row)
            assert quickly_read(row) is PollOutcome.STORED
            assert detail(row, Kind.QUEUE, "/", "orders").state == state


def test_streams_that_moved_or_were_deleted_are_right_within_two_polls(tick: Tick, quickly_read: Tick) -> None:
    """The node that led a stream before goes on telling of it for up to two minutes."""
    with played(ONE, TWO) as cluster:
        cluster.declare("orders", ONE, ready=7)
        streams = [cluster.declare(f"log-{n}", TWO, "moved", ready=1, type="stream") for n in range(4)]
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        assert quickly_read(row) is PollOutcome.STORED
        assert tick(row) is PollOutcome.STORED
        assert leaders(row) == {ONE: 1, TWO: 4}

        for stream in streams[:2]:
            stream.node, stream.lingers = ONE, (TWO,)
        assert tick(row) is PollOutcome.STORED
        assert due_at_once(row)
        assert quickly_read(row) is PollOutcome.STORED
        assert tick(row) is PollOutcome.STORED
        assert leaders(row) == {ONE: 3, TWO: 2}

        cluster.deleted |= {name: cluster.queues.pop(name) for name in list(cluster.queues) if name[0] == "moved"}
        cluster.vhosts.remove("moved")
        assert tick(row) is PollOutcome.STORED
        assert due_at_once(row)
        assert quickly_read(row) is PollOutcome.STORED
        assert tick(row) is PollOutcome.STORED
        assert leaders(row) == {ONE: 1, TWO: 0}
        assert newest(row).table(Kind.BROKER).value(0, "queues") == 1
        assert len(newest(row).table(Kind.VHOST).slots) == 1


def test_it_does_not_read_definitions_all_the_time_where_something_always_changes() -> None:
    def tick(number: int) -> RefreshUrgency:
        signs = DefinitionSigns(frozenset({ONE}), (number,), b"", ())
        return refresh_urgency(7, signs, number * 5000)

    by_broker.forget()
    assert tick(0) is RefreshUrgency.NONE
    told = [tick(number) for number in range(1, 721)]  # an hour
    assert told[:4] == [RefreshUrgency.AT_ONCE] * 3 + [RefreshUrgency.SOON]
    assert told.count(RefreshUrgency.AT_ONCE) <= 3 + 12
    assert (
        refresh_urgency(
            7, DefinitionSigns(frozenset({ONE}), (720,), b"", ()), 720 * 5000 + definitions_refresh.RESTLESS_MS
        )
        is RefreshUrgency.NONE
    )


def leaders(row: Broker) -> dict[str, float]:
    names, table = directory(row).by_slot[Kind.NODE], newest(row).table(Kind.NODE)
    return {names[slot].name: table.value(slot, "leaders") for slot in table.slots.tolist()}
