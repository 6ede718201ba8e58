"""Messages that are neither ready nor unacknowledged: RabbitMQ 4.3 delays the next try of those that were returned."""

from __future__ import annotations

import datetime as dt

import pytest

from brokers.measures.current_values import value
from brokers.series.latest_snapshot import present
from brokers.series.metrics import Kind
from dashboard.accounts.models import Role
from dashboard.accounts.rights import rights_of
from dashboard.queries.queue_page.page import queue_page
from dashboard.queries.queue_page.visible_queue import find_queue
from tests.collect.conftest import Tick, directory, read, tick
from tests.support.builders import make_broker, make_user
from tests.support.played_cluster import played

__all__ = ["read", "tick"]
pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.parametrize("exposed", [True, False], ids=["Prometheus", "management API"])
def test_they_count_and_wait_for_their_next_try(tick: Tick, read: Tick, exposed: bool) -> None:
    with played() as cluster:
        if not exposed:
            cluster.nodes["rabbit@localhost"].plugins = ("rabbitmq_management",)
        cluster.declare("invoices", type="quorum", held_back=27, arguments={"x-delayed-retry-type": "all"})
        broker = make_broker("depot", management_url=cluster.url())
        read(broker)
        for _ in range(2):
            tick(broker)
    shown = present(broker.pk)
    slot = directory(broker).slot(Kind.QUEUE, "/", "invoices")
    assert shown is not None
    assert slot is not None
    assert [value(shown, Kind.QUEUE, slot, name) for name in ("ready", "unacked", "total")] == [0, 0, 27]
    assert value(shown, Kind.BROKER, 0, "total") == 27
    rights = rights_of(make_user("v", Role.VIEWER))
    known = find_queue(rights, broker.pk, "/", "invoices", shown.at_ms)
    assert known is not None
    standing = queue_page(rights, known, dt.UTC, shown.at_ms).standing
    assert (standing.word, standing.sentence.split(".")[0]) == ("Delayed", "27 messages are waiting to be retried")
