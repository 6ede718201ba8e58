"""Tests for a broker that isn't polled for a while."""

import pytest

from brokers.core.clock import now_ms
from brokers.polling.models import BrokerEvent, PollState
from brokers.polling.outcome import UNASKED_MS
from brokers.registry import services
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.timeline.queries import TimelineTarget, read_timeline
from tests.brokers.polling.conftest import Poll
from tests.support.builders import make_broker
from tests.support.simulated.cluster import simulated_cluster
from tests.support.simulated.misbehaving import misbehaving_server, respond_with, route_by_path

pytestmark = pytest.mark.django_db(transaction=True)


def test_outage_is_reported_again_after_a_polling_gap(tick: Poll) -> None:
    with misbehaving_server(route_by_path({"/api/overview": respond_with({}, status=500)})) as there:
        broker = make_broker("shop", management_url=there.url)
        tick(broker)
        tick(broker)
        asked_ms = now_ms() - 2 * UNASKED_MS
        PollState.objects.filter(broker=broker).update(last_tick_ms=asked_ms)
        tick(broker)
        tick(broker)
    kinds = list(BrokerEvent.objects.order_by("id").values_list("kind", flat=True))
    assert kinds == ["unreachable", "unasked", "unreachable"]
    assert BrokerEvent.objects.get(kind="unasked").at_ms == asked_ms


@pytest.mark.gate
@pytest.mark.parametrize("is_reachable", [True, False])
def test_only_warrens_own_downtime_is_reported(tick: Poll, clock, is_reachable: bool) -> None:
    with simulated_cluster() as cluster:
        if not is_reachable:
            cluster.refuses["/"] = (403, {})
        broker = make_broker(management_url=cluster.url(), cadence_s=300)
        tick(broker)
        clock.advance(300 + 60)  # a long interval and a restart
        tick(broker)
        services.pause_broker(broker.pk)
        clock.advance(3600)
        services.resume_broker(broker.pk)
        tick(broker)
        stopped_ms = PollState.objects.get().last_tick_ms
        clock.advance(7 * 86_400)
        started_ms = now_ms()
        tick(broker)
        tick(broker)
    viewer = Rights(scopes=frozenset({Scope(Role.VIEWER, broker.pk, "/")}))
    for since_ms in (None, started_ms - 1000):
        events = read_timeline(viewer, TimelineTarget(), since_ms=since_ms).events
        (event,) = (event for event in events if event.action == "warren.downtime")
        assert (event.title, event.at_ms) == ("Warren was not monitoring for 7 days 0 h", stopped_ms)
        assert started_ms <= event.end_ms <= now_ms()
