"""The node whose address was entered dies: another one that the cluster named is asked until it is back."""

from __future__ import annotations

import pytest

from brokers.collect.asking import failover
from brokers.collect.models import BrokerEvent, PollState
from brokers.collect.outcome import PollOutcome
from brokers.collect.state import Condition, state_of
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import unreachable_address_of
from brokers.series.metrics import Kind
from tests.collect.conftest import Tick, directory, newest
from tests.support.builders import make_broker
from tests.support.played_cluster import played

pytestmark = pytest.mark.django_db(transaction=True)
ONE, TWO, THREE = "one@localhost", "two@localhost", "three@localhost"


def running(row: Broker) -> dict[str, float]:
    names = directory(row).by_slot[Kind.NODE]
    table = newest(row).table(Kind.NODE)
    return {names[slot].name: table.value(slot, "running") for slot in table.slots.tolist()}


def test_it_asks_another_node_and_goes_back(tick: Tick, monkeypatch: pytest.MonkeyPatch) -> None:
    with played(ONE, TWO, THREE) as cluster:
        cluster.declare("on-one", ONE, ready=3)
        cluster.declare("on-two", TWO, ready=4)
        row = make_broker(management_url=cluster.url(ONE))
        assert tick(row) is PollOutcome.STORED

        cluster.stop(ONE)
        row.refresh_from_db()
        assert tick(row) is PollOutcome.STORED
        row.refresh_from_db()
        away = unreachable_address_of(row)
        assert away is not None
        assert (away.node, away.instead in {TWO, THREE}) == (ONE, True)
        assert "refused the connection" in away.sentence
        assert running(row) == {ONE: 0.0, TWO: 1.0, THREE: 1.0}
        assert state_of(row, PollState.objects.get(broker=row).last_ok_ms or 0).condition is Condition.LIVE
        assert list(BrokerEvent.objects.filter(broker=row).values_list("severity", "node")) == [("critical", ONE)]

        # It is tried now and then, soon where the cluster says that it runs again.
        cluster.start(ONE)
        assert tick(row) is PollOutcome.STORED
        row.refresh_from_db()
        assert unreachable_address_of(row) is not None
        monkeypatch.setattr(failover, "TRY_RUNNING_MS", 0)
        assert tick(row) is PollOutcome.STORED
        row.refresh_from_db()
        assert unreachable_address_of(row) is None
        asked = len(cluster.nodes[ONE].asked)
        assert tick(row) is PollOutcome.STORED
        assert "/api/nodes" in cluster.nodes[ONE].asked[asked:]


def test_it_says_so_where_no_other_node_can_be_asked(tick: Tick) -> None:
    """Prometheus answers, the management API of the only node does not."""
    with played(ONE) as cluster, played(name="depot") as prometheus:
        prometheus.nodes["rabbit@localhost"].name = ONE
        cluster.nodes[ONE].prometheus_port = prometheus.nodes["rabbit@localhost"].port
        prometheus.declare("orders", ONE, ready=3)
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        assert unreachable_address_of(row) is None
        cluster.hang_up(ONE)
        assert tick(row) is PollOutcome.STORED
        row.refresh_from_db()
        away = unreachable_address_of(row)
        assert away is not None
        assert (away.url, away.node) == ("", ONE)


def test_a_broker_whose_prometheus_fails_is_asked_by_the_management_api_that_answers(tick: Tick) -> None:
    with played(ONE) as cluster:
        cluster.declare("orders", ONE, ready=7)
        row = make_broker(management_url=cluster.url(ONE))
        assert tick(row) is PollOutcome.STORED
        cluster.refuses["/metrics/detailed?family=queue_coarse_metrics"] = (500, "")
        assert tick(row) is PollOutcome.FAILED
        assert tick(row) is PollOutcome.STORED, PollState.objects.get(broker=row).error_sentence
        assert newest(row).table(Kind.QUEUE).column("ready").tolist() == [7]
        assert not BrokerEvent.objects.filter(broker=row).exists()
