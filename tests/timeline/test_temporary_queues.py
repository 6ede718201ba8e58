"""Temporary queues are summarized by family, and are never listed as changes."""

import json

import pytest
import zstandard

from brokers.core.clock import now_ms
from brokers.polling.definitions.fetch import BrokerDefinitions
from brokers.rabbitmq.management.structs import Binding, Consumer, Policy, Queue, QueueRef, Vhost
from brokers.timeline import tasks
from brokers.timeline.models import AffectedObject, Baseline, TemporaryQueueSummary
from brokers.timeline.recorder import record_changes
from brokers.timeline.temporary_queues import MAX_FAMILIES
from dashboard.accounts.rights import Rights, Role, Scope
from dashboard.timeline.queries import TimelineTarget, list_changes_in_preceding_hour, list_chart_markers, read_timeline
from tests.support.builders import make_broker

pytestmark = pytest.mark.django_db
ADMIN = Rights(scopes=frozenset({Scope(Role.ADMINISTRATOR)}))
EXPIRY = Policy(vhost="shop", name="expiry", pattern=".*", definition={"expires": 60_000})
PODS = [f"cache.web-7d9f8c6b5d-xkqz{letter}" for letter in "bcdf"]


def record(broker, *names, consumed=True, **settings):
    settings = {"vhost": "shop", "type": "classic", "durable": True, "policy": "expiry", **settings}
    definitions = BrokerDefinitions(
        vhosts=[Vhost(name="shop")],
        closed=frozenset(),
        exchanges=[],
        policies=[EXPIRY],
        queues=[Queue(name=name, **settings) for name in names],
        bindings=[Binding(vhost="shop", source="events", destination=name, destination_type="queue") for name in names],
        consumers=[Consumer(queue=QueueRef(vhost="shop", name=name)) for name in names if consumed],
    )
    record_changes(broker, definitions, now_ms())


def read_events(rights=ADMIN, **filters):
    return sorted((one.title, one.detail) for one in read_timeline(rights, TimelineTarget(), **filters).events)


def test_churn_is_one_event_and_no_change():
    shop = make_broker()
    record(shop, "orders.1")
    for pod in PODS:
        record(shop, pod)
        record(shop, pod, consumed=False)
    summary = ("Temporary queues cache.web-*", "At least 4 declared and 3 deleted")
    assert read_events() == [("Queue orders.1 deleted", ""), summary]
    assert read_events(search=PODS[0]) == read_events(search="temporary") == [summary]
    assert read_events(Rights(scopes=frozenset({Scope(Role.VIEWER, shop.pk, "other")}))) == []
    assert not AffectedObject.objects.filter(name__in=PODS).exists()
    target = TimelineTarget(shop.pk)
    for events in (list_changes_in_preceding_hour(ADMIN, target, now_ms()), list_chart_markers(ADMIN, [target])):
        assert [event.title for event in events] == ["Queue orders.1 deleted"]


@pytest.mark.parametrize(("settings", "tracked"), [({}, PODS), ({"exclusive": True}, []), ({"auto_delete": True}, [])])
def test_only_the_bindings_of_expiring_queues_are_stored(settings, tracked):
    record(make_broker(), *PODS, **settings)
    stored = json.loads(zstandard.decompress(bytes(Baseline.objects.get().state)))["shop"]
    assert stored["objects"]["queue"] == {}
    assert stored["bindings"] == [["events", "queue", name, "", ""] for name in tracked]


def test_queue_that_becomes_temporary_is_not_reported_as_deleted():
    shop = make_broker()
    for policy in (None, "expiry", None):
        record(shop, PODS[0], policy=policy)
    assert read_events() == []
    record(shop, PODS[0], auto_delete=True)
    assert read_events() == [(f"Queue {PODS[0]} redeclared", "auto-delete not set → true")]


def test_summaries_are_limited_in_number_and_age(clock):
    shop = make_broker()
    record(shop)
    record(shop, *("x" * length for length in range(1, MAX_FAMILIES + 6)), exclusive=True)
    assert read_events()[0] == ("Other temporary queues", "At least 5 declared")
    for days, count in ((399, MAX_FAMILIES + 1), (2, 0)):
        clock.advance(days * 86_400)
        tasks.delete_old_changes()
        assert TemporaryQueueSummary.objects.count() == count


def test_active_family_of_uuids_has_no_wildcard_and_no_end(clock):
    shop = make_broker()
    for digit in "123":
        clock.advance(60)
        record(shop, f"0c7f3a52-9d1e-4b6a-8f27-5e4d3c2b1a0{digit}", exclusive=True)
    [event] = read_timeline(ADMIN, TimelineTarget()).events
    assert event.title == "Temporary queues with generated names"
    assert event.time_span_text.startswith("Last activity ")
