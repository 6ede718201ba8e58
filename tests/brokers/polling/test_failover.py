"""Tests for failing over to another node while the configured one is down."""

import pytest

from brokers.metrics.series.metrics import Kind
from brokers.polling.fetching import failover
from brokers.polling.models import BrokerEvent, PollState
from brokers.polling.outcome import PollOutcome
from brokers.polling.state import Condition, get_broker_state
from brokers.registry.models import Broker
from brokers.registry.unreachable_address import get_unreachable_status
from tests.brokers.polling.conftest import Poll, load_directory, load_latest_snapshot
from tests.support.builders import make_broker
from tests.support.simulated.cluster import simulated_cluster

pytestmark = pytest.mark.django_db(transaction=True)
ONE, TWO, THREE = "one@localhost", "two@localhost", "three@localhost"


def get_running_by_node(row: Broker) -> dict[str, float]:
    names = load_directory(row).by_slot[Kind.NODE]
    table = load_latest_snapshot(row).table(Kind.NODE)
    return {names[slot].name: table.value(slot, "running") for slot in table.slots.tolist()}


def test_polling_switches_to_another_node_and_back(tick: Poll, monkeypatch: pytest.MonkeyPatch) -> None:
    with simulated_cluster(ONE, TWO, THREE) as cluster:
        cluster.declare("on-one", ONE, ready=3)
        cluster.declare("on-two", TWO, ready=4)
        row = make_broker(management_url=cluster.url(ONE))
        assert tick(row) is PollOutcome.STORED

        cluster.stop(ONE)
        row.refresh_from_db()
        assert tick(row) is PollOutcome.STORED
        row.refresh_from_db()
        away = get_unreachable_status(row)
        assert away is not None
        assert (away.node, away.instead in {TWO, THREE}) == (ONE, True)
        assert "refused the connection" in away.detail
        assert get_running_by_node(row) == {ONE: 0.0, TWO: 1.0, THREE: 1.0}
        assert get_broker_state(row, PollState.objects.get(broker=row).last_ok_ms or 0).condition is Condition.LIVE
        assert list(BrokerEvent.objects.filter(broker=row).values_list("severity", "node")) == [("critical", ONE)]

        # The configured node is retried periodically, and sooner once the cluster reports it running.
        cluster.start(ONE)
        assert tick(row) is PollOutcome.STORED
        row.refresh_from_db()
        assert get_unreachable_status(row) is not None
        monkeypatch.setattr(failover, "TRY_RUNNING_MS", 0)
        assert tick(row) is PollOutcome.STORED
        row.refresh_from_db()
        assert get_unreachable_status(row) is None
        asked = len(cluster.nodes[ONE].asked)
        assert tick(row) is PollOutcome.STORED
        assert "/api/nodes" in cluster.nodes[ONE].asked[asked:]


def test_unreachable_url_is_recorded_when_failover_is_impossible(tick: Poll) -> None:
    """Prometheus answers, the management API of the only node does not."""
    with simulated_cluster(ONE) as cluster, simulated_cluster(name="depot") as prometheus:
        prometheus.nodes["rabbit@localhost"].name = ONE
        cluster.nodes[ONE].prometheus_port = prometheus.nodes["rabbit@localhost"].port
        prometheus.declare("orders", ONE, ready=3)
        row = make_broker(management_url=cluster.url())
        assert tick(row) is PollOutcome.STORED
        assert get_unreachable_status(row) is None
        cluster.hang_up(ONE)
        assert tick(row) is PollOutcome.STORED
        row.refresh_from_db()
        away = get_unreachable_status(row)
        assert away is not None
        assert (away.url, away.node) == ("", ONE)


def test_prometheus_failure_falls_back_to_management_api(tick: Poll) -> None:
    with simulated_cluster(ONE) as cluster:
        cluster.declare("orders", ONE, ready=7)
        row = make_broker(management_url=cluster.url(ONE))
        assert tick(row) is PollOutcome.STORED
        cluster.refuses["/metrics/detailed?family=queue_coarse_metrics"] = (500, "")
        assert tick(row) is PollOutcome.FAILED
        assert tick(row) is PollOutcome.STORED, PollState.objects.get(broker=row).error_detail
        assert load_latest_snapshot(row).table(Kind.QUEUE).column("ready").tolist() == [7]
        assert not BrokerEvent.objects.filter(broker=row).exists()
