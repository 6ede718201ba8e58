"""The queries of a 30-queue poll, and of a queue's first response after it. Both must stay within 20."""

import pytest
from django.db import connection
from django.test.utils import CaptureQueriesContext

from brokers import tasks
from brokers.alerts.models import Rule
from brokers.core import versions
from brokers.metrics.series.upkeep import maintain_history
from brokers.polling import claims
from brokers.polling import tasks as polling
from brokers.registry import services
from brokers.registry.settings import BrokerInput
from dashboard.accounts.models import Role
from tests.support.builders import make_user
from tests.support.simulated.cluster import simulated_cluster
from tests.support.warren.pages import signed_in

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.fixture
def poll(clock, monkeypatch):
    """Return a function that polls 5 s later. The broker has compacted history, and a rule covers its queues."""
    # A busy machine must not cause a second cache check.
    monkeypatch.setattr(versions, "_MAX_AGE_S", 4)
    clock.freeze()
    with simulated_cluster("rabbit@a") as cluster:
        queues = [cluster.declare(f"orders-{number}", consumers=1) for number in range(30)]
        login = {"username": "warren", "password": "secret", "cadence_s": 5}
        broker = services.add_broker(BrokerInput(name="shop", management_url=cluster.url(), **login))
        Rule.objects.create(name="Backlog", kind="queue", measure="ready", above=1000, changed_ms=0)

        def poll_once(seconds=5):
            clock.advance(seconds)
            for queue in queues:
                queue.published[queue.node] += 10 * seconds
                queue.acked[queue.node] += 10 * seconds
            claims.list_broker_ids_due_for_poll(clock.now_ms)
            if refresh := claims.claim_poll(broker.pk, clock.now_ms, claims.PollType.DEFINITIONS):
                polling.definitions(broker.pk, refresh.token)
            token = claims.claim_poll(broker.pk, clock.now_ms).token
            with CaptureQueriesContext(connection) as queries:
                assert tasks.poll(broker.pk, token) == "stored"
            statements = [query["sql"] for query in queries if query["sql"] not in {"BEGIN", "COMMIT"}]
            tasks.track()
            return statements

        for seconds in [60] * 25 + [5] * 10:
            poll_once(seconds)
        assert maintain_history(broker.pk)
        poll_once.broker = broker
        yield poll_once


def test_poll(poll):
    polls = sorted((poll() for _ in range(12)), key=len)
    assert len(polls[-1]) <= 20, "\n".join(polls[-1])
    assert len(polls[6]) <= 17, "\n".join(polls[6])


def test_first_response_of_a_queue(poll):
    client = signed_in(make_user(None, Role.ADMINISTRATOR))
    counts = []
    for number in range(6):
        # Enough polls for the sidebar's count to expire.
        for _ in range(3):
            poll()
        with CaptureQueriesContext(connection) as queries:
            page = client.get(f"/brokers/{poll.broker.pk}/queue", {"vhost": "/", "name": f"orders-{number}"})
        assert "Keeping up" in page.text
        counts.append(len(queries))
    # The first request fills the process's caches.
    assert max(counts[1:]) <= 16, counts
