"""Messages that are neither ready nor unacked because RabbitMQ 4.3 delays their redelivery."""

import datetime as dt

import pytest

from brokers.metrics.current_values import get_metric_value
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.accounts.rights import load_rights
from dashboard.common.queues.visible_queue import find_queue
from dashboard.queues.queries.page import build_queue_page
from tests.brokers.polling.conftest import Poll, load_directory, read, tick
from tests.support.builders import make_broker, make_user
from tests.support.simulated.cluster import simulated_cluster

__all__ = ["read", "tick"]
pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.parametrize("exposed", [True, False], ids=["Prometheus", "management API"])
def test_total_includes_messages_waiting_for_a_retry(tick: Poll, read: Poll, exposed: bool) -> None:
    with simulated_cluster() as cluster:
        if not exposed:
            cluster.nodes["rabbit@localhost"].plugins = ("rabbitmq_management",)
        cluster.declare("invoices", type="quorum", held_back=27, arguments={"x-delayed-retry-type": "all"})
        broker = make_broker("depot", management_url=cluster.url())
        read(broker)
        for _ in range(2):
            tick(broker)
    shown = get_latest_snapshot(broker.pk)
    slot = load_directory(broker).get_object_id(Kind.QUEUE, "/", "invoices")
    assert shown is not None
    assert slot is not None
    assert [get_metric_value(shown, Kind.QUEUE, slot, name) for name in ("ready", "unacked", "total")] == [0, 0, 27]
    assert get_metric_value(shown, Kind.BROKER, 0, "total") == 27
    rights = load_rights(make_user("v", Role.VIEWER))
    known = find_queue(rights, broker.pk, "/", "invoices", shown.at_ms)
    assert known is not None
    standing = build_queue_page(rights, known, dt.UTC, shown.at_ms).standing
    assert (standing.word, standing.description.split(".")[0]) == ("Delayed", "27 messages are waiting to be retried")
