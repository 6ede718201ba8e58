"""Tests for totals and queue states when a cluster node stops and restarts."""

import pytest

from brokers.core import by_broker
from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.polling.outcome import PollOutcome
from brokers.polling.pacing import definitions_refresh
from brokers.polling.pacing.definitions_refresh import DefinitionsFingerprint, RefreshUrgency, determine_refresh_urgency
from brokers.registry.models import Broker
from tests.brokers.polling.conftest import Poll, load_detail, load_directory, load_latest_snapshot
from tests.support.builders import make_broker
from tests.support.simulated.cluster import SimulatedCluster, simulated_cluster

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]
ONE, TWO, THREE = "one@localhost", "two@localhost", "three@localhost"


def get_counter_totals(row: Broker, kind: Kind = Kind.VHOST) -> list[float]:
    slot = load_directory(row).get_object_id(Kind.VHOST, "", "/") if kind is Kind.VHOST else 0
    assert slot is not None
    return [load_latest_snapshot(row).table(kind).value(slot, name) for name in ("published", "acknowledged")]


def simulate_traffic(cluster: SimulatedCluster, number: int) -> None:
    """On each running node, publish `number` messages to its queue and acknowledge half of them."""
    for name, node in cluster.nodes.items():
        if node.runs:
            queue = cluster.queues[("/", f"on-{name}")]
            queue.published[name] += number
            queue.acked[name] += number // 2


@pytest.mark.parametrize("remembered", [True, False])
def test_totals_continue_across_a_node_restart(tick: Poll, remembered: bool) -> None:
    def poll_again(row: Broker) -> None:
        if not remembered:  # another worker polls
            by_broker.clear_broker_caches()
        assert tick(row) is PollOutcome.STORED

    with simulated_cluster(ONE, TWO, THREE) as cluster:
        for name in cluster.nodes:
            cluster.declare(f"on-{name}", name)
        simulate_traffic(cluster, 200)
        row = make_broker(management_url=cluster.url())
        poll_again(row)
        assert get_counter_totals(row) == [600, 300]

        cluster.stop(TWO)
        poll_again(row)
        assert get_counter_totals(row) == [600, 300]
        simulate_traffic(cluster, 10)
        poll_again(row)
        assert get_counter_totals(row) == [620, 310]

        cluster.start(TWO)
        poll_again(row)
        assert get_counter_totals(row) == [620, 310]
        simulate_traffic(cluster, 10)
        poll_again(row)
        assert get_counter_totals(row) == [650, 325]
        assert get_counter_totals(row, Kind.BROKER)[0] == 650


def test_traffic_is_counted_while_one_node_is_down(tick: Poll) -> None:
    with simulated_cluster(ONE, TWO) as cluster:
        for name in cluster.nodes:
            cluster.declare(f"on-{name}", name)
        simulate_traffic(cluster, 1000)
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        cluster.stop(TWO)
        simulate_traffic(cluster, 40)
        assert tick(row) is PollOutcome.STORED
        assert get_counter_totals(row) == [2040, 1020]
        # It restarts and counts more than before within one interval between polls.
        cluster.start(TWO)
        simulate_traffic(cluster, 2000)
        assert tick(row) is PollOutcome.STORED
        assert get_counter_totals(row) == [6040, 3020]


@pytest.fixture
def quickly_read(read: Poll) -> Poll:
    """Read the definitions and clear their measured cost, so that machine load has no effect."""

    def read_without_cost(row: Broker) -> PollOutcome:
        outcome = read(row)
        PollState.objects.filter(broker=row).update(definitions_measures=b"")
        return outcome

    return read_without_cost


def is_refresh_due(row: Broker) -> bool:
    """Return whether the definitions are due by the next poll."""
    return PollState.objects.get(broker=row).definitions_due_ms <= now_ms() + 5000


def test_queue_state_reflects_whether_its_node_is_up(tick: Poll, quickly_read: Poll) -> None:
    with simulated_cluster(ONE, TWO) as cluster:
        cluster.declare("orders", TWO, ready=7)
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        assert quickly_read(row) is PollOutcome.STORED
        assert tick(row) is PollOutcome.STORED
        assert not is_refresh_due(row)
        for happens, state in ((cluster.stop, "down"), (cluster.start, "running")):
            happens(TWO)
            assert tick(row) is PollOutcome.STORED
            assert is_refresh_due(row)
            assert quickly_read(row) is PollOutcome.STORED
            assert load_detail(row, Kind.QUEUE, "/", "orders").state == state


def test_moved_or_deleted_stream_is_noticed_within_two_polls(tick: Poll, quickly_read: Poll) -> None:
    """A stream's former leader keeps reporting it for up to two minutes."""
    with simulated_cluster(ONE, TWO) as cluster:
        cluster.declare("orders", ONE, ready=7)
        streams = [cluster.declare(f"log-{n}", TWO, "moved", ready=1, type="stream") for n in range(4)]
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        assert quickly_read(row) is PollOutcome.STORED
        assert tick(row) is PollOutcome.STORED
        assert count_leaders_by_node(row) == {ONE: 1, TWO: 4}

        for stream in streams[:2]:
            stream.node, stream.lingers = ONE, (TWO,)
        assert tick(row) is PollOutcome.STORED
        assert is_refresh_due(row)
        assert quickly_read(row) is PollOutcome.STORED
        assert tick(row) is PollOutcome.STORED
        assert count_leaders_by_node(row) == {ONE: 3, TWO: 2}

        cluster.deleted |= {name: cluster.queues.pop(name) for name in list(cluster.queues) if name[0] == "moved"}
        cluster.vhosts.remove("moved")
        assert tick(row) is PollOutcome.STORED
        assert is_refresh_due(row)
        assert quickly_read(row) is PollOutcome.STORED
        assert tick(row) is PollOutcome.STORED
        assert count_leaders_by_node(row) == {ONE: 1, TWO: 0}
        assert load_latest_snapshot(row).table(Kind.BROKER).value(0, "queues") == 1
        assert len(load_latest_snapshot(row).table(Kind.VHOST).slots) == 1


def test_definition_refreshes_are_rate_limited() -> None:
    def get_urgency(number: int) -> RefreshUrgency:
        signs = DefinitionsFingerprint(frozenset({ONE}), (number,), b"", ())
        return determine_refresh_urgency(7, signs, number * 5000)

    by_broker.clear_broker_caches()
    assert get_urgency(0) is RefreshUrgency.NONE
    told = [get_urgency(number) for number in range(1, 721)]  # an hour
    assert told[:4] == [RefreshUrgency.AT_ONCE] * 3 + [RefreshUrgency.SOON]
    assert told.count(RefreshUrgency.AT_ONCE) <= 3 + 12
    assert (
        determine_refresh_urgency(
            7, DefinitionsFingerprint(frozenset({ONE}), (720,), b"", ()), 720 * 5000 + definitions_refresh.RESTLESS_MS
        )
        is RefreshUrgency.NONE
    )


def count_leaders_by_node(row: Broker) -> dict[str, float]:
    names, table = load_directory(row).by_slot[Kind.NODE], load_latest_snapshot(row).table(Kind.NODE)
    return {names[slot].name: table.value(slot, "leaders") for slot in table.slots.tolist()}
