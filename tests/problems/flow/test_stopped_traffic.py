"""Steady traffic that stops is a problem only beside an event that explains it."""

import pytest

from brokers.access.models import AccessChange
from brokers.access.usage.models import CoveredPeriod, UsageState
from brokers.access.usage.operations import UsageOperation
from brokers.access.usage.store import ActivityBatch, ActivityKey, save_batch
from brokers.core.severity import Severity
from brokers.detection.detectors.stopped_traffic import DETECTOR
from brokers.findings.finding import Finding
from brokers.polling.models import BrokerEvent
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.management.cluster import AuthAttempts
from brokers.rabbitmq.management.structs import Policy
from brokers.timeline.annotations.models import Annotation
from tests.problems.flow.shop import Shop
from tests.support.warren.detectors import store_findings

PERMISSIONS = {"configure": "", "write": "^events$", "read": ".*"}


@pytest.fixture
def shop(db, clock, monkeypatch):
    shop = Shop(DETECTOR, clock)

    def list_attempts(*_):
        return [
            AuthAttempts(protocol=name, auth_attempts_failed=shop.totals[name]) for name in ("amqp091", "mqtt", "http")
        ]

    monkeypatch.setattr(Management, "list_auth_attempts", list_attempts)
    shop.run(300)
    return shop


def observe(shop, user, operation, **fields):
    UsageState.objects.get_or_create(broker=shop.broker)
    batch = ActivityBatch()
    batch.add(ActivityKey(user, "shop", operation, **fields), shop.clock.now_ms)
    save_batch(shop.broker.pk, batch)


def stop(shop, seconds=210):
    observe(shop, "web", UsageOperation.UNKNOWN_PUBLISH)
    shop.rates["loyalty"] = 0
    return shop.run(seconds).get("loyalty", "")


def unbind(shop):
    shop.bindings.remove(("inner", "loyalty"))


def deploy(shop, queues="loy*", text="2.1", vhost="shop"):
    at_ms = shop.clock.now_ms
    Annotation.objects.create(broker=shop.broker, vhost=vhost, kind="deploy", at_ms=at_ms, text=text, queues=queues)


def change_access(shop, kind, user, **fields):
    at_ms = shop.clock.now_ms
    AccessChange.objects.create(
        broker=shop.broker, kind=kind, user=user, before=PERMISSIONS, since_ms=at_ms, at_ms=at_ms, **fields
    )


def restart(shop):
    BrokerEvent.objects.create(broker=shop.broker, kind="node_restarted", at_ms=shop.clock.now_ms + 20_000)


def unlist_shovel(shop, queue="loyalty"):
    fields = {"vhost": "shop", "name": "in", "queues": (("shop", queue),), "since_ms": shop.clock.now_ms + 30_000}
    finding = Finding(code="shovel_unlisted", kind="shovel", severity=Severity.NOTICE, title="", **fields)
    store_findings(shop.broker, "links", finding)


CAUSES = {
    "“in” lost its status": unlist_shovel,
    "from “inner” to “loyalty” was deleted": unbind,
    "from “events” to “inner” was deleted": lambda shop: shop.bindings.remove(("events", "inner")),
    "exchange “inner”": lambda shop: shop.exchanges.remove("inner"),
    "exchange “events”": lambda shop: shop.exchanges.remove("events"),
    "Failed sign-ins": lambda shop: shop.rates.update(amqp091=0.1),
    "channels are closing": lambda shop: shop.rates.update(channels_closed=0.2),
    "refused a publisher": lambda shop: observe(shop, "web", UsageOperation.REFUSED),
    "user was deleted": lambda shop: change_access(shop, "user", "web"),
    "permissions were changed": lambda shop: change_access(shop, "permissions", "web"),
    "node restarted": restart,
    "deploy: “2.1”": deploy,
    # The note is on the whole broker, so it isn't quoted.
    "with a deploy.": lambda shop: deploy(shop, "", "web 2.1", None),
}
LOOK_ALIKES = {
    "no event": lambda _: None,
    "cleanup": lambda shop: (unbind(shop), shop.rates.update(events=0)),
    "replacement": lambda shop: (unbind(shop), shop.rates.update({"loyalty.v2": 1})),
    "retired subscriber": lambda shop: (unbind(shop), setattr(shop, "consumers", 0)),
    "another queue's binding": lambda shop: shop.bindings.remove(("events", "audit")),
    "another queue's shovel": lambda shop: unlist_shovel(shop, "audit"),
    "another user": lambda shop: change_access(shop, "user", "intern"),
    "another deploy": lambda shop: (deploy(shop, "billing.*"), deploy(shop, "", "billing 3")),
    "an earlier restart": lambda shop: (restart(shop), shop.run(120)),
    "earlier failed sign-ins": lambda shop: (shop.rates.update(amqp091=0.2), shop.run(90)),
    "failed HTTP sign-ins": lambda shop: shop.rates.update(http=1),
    "failed sign-ins over another protocol": lambda shop: shop.rates.update(mqtt=1),
    "wider permissions": lambda shop: change_access(shop, "permissions", "web", after=PERMISSIONS | {"write": ".*"}),
    "read permission": lambda shop: change_access(shop, "permissions", "web", after=PERMISSIONS | {"read": ""}),
    "another topic": lambda shop: change_access(shop, "topic_permissions", "web", exchange="x", after={"write": ""}),
    "refused subscriber": lambda shop: observe(shop, "bi", UsageOperation.REFUSED, name="events", detail="queue.bind"),
    "Warren's own replay": lambda shop: observe(shop, "ops", UsageOperation.REFUSED, client="Warren: replay"),
    "no listing since": lambda shop: (
        change_access(shop, "permissions", "web"),
        CoveredPeriod.objects.create(broker=shop.broker, source="polling", from_ms=0, to_ms=shop.clock.now_ms),
    ),
    "a later restart": lambda shop: [
        BrokerEvent.objects.create(broker=shop.broker, kind=kind, at_ms=shop.clock.now_ms + 1000 * seconds)
        for kind, seconds in (("unreachable", 0), ("back", 20), ("node_restarted", 150))
    ],
    "alarm": lambda shop: (deploy(shop), setattr(shop, "has_alarm", True)),
    "periodic job": lambda shop: (stop(shop, 600), shop.rates.update(loyalty=1), shop.run(300), deploy(shop)),
}


@pytest.mark.parametrize("text", CAUSES)
def test_the_event_is_named(shop, text):
    CAUSES[text](shop)
    assert text in stop(shop)
    assert [finding.delay_ms for finding in shop.result.findings] == [0]


@pytest.mark.parametrize("name", LOOK_ALIKES)
def test_healthy_stops_are_quiet(shop, name):
    LOOK_ALIKES[name](shop)
    assert not stop(shop, 330)


def test_publishers_get_time_to_resume_after_a_partition(shop):
    BrokerEvent.objects.create(broker=shop.broker, kind="node_down", at_ms=shop.clock.now_ms + 20_000)
    assert not stop(shop, 150)
    BrokerEvent.objects.create(broker=shop.broker, kind="node_up", at_ms=shop.clock.now_ms)
    assert not shop.run(60)
    assert "went down" in shop.run(180)["loyalty"]


def test_a_policy_that_hides_an_alternate_exchange_is_named(shop):
    shop.bindings.remove(("events", "inner"))
    shop.policies = [Policy(vhost="shop", name="rest", pattern="^events", definition={"alternate-exchange": "inner"})]
    shop.run(300)
    shop.policies.append(Policy(vhost="shop", name="all", pattern=".*", priority=9, definition={"max-length": 9}))
    assert "“all” was created, which removed alternate-exchange for “events”" in stop(shop)


def test_only_the_return_of_the_traffic_resolves_the_problem(shop):
    deploy(shop)
    assert not stop(shop, 150)
    assert shop.run(60)
    shop.clock.advance(30 * 86_400)
    assert shop.run(90)
    shop.totals["loyalty"] += 1
    assert shop.run(300)
    shop.rates["loyalty"] = 1
    assert not shop.run(90)
    assert not shop.endings


def test_a_late_replacement_is_not_a_recovery(shop):
    unbind(shop)
    assert stop(shop)
    shop.rates["loyalty.v2"] = 1
    assert not shop.run(240)
    assert shop.endings == ["The traffic moved to another queue."]


def test_a_sibling_that_recovers_is_not_a_replacement(shop):
    shop.bindings = {("events", "inner")}
    shop.rates["audit"] = 0
    assert stop(shop)
    shop.bindings.add(("events", "audit"))
    shop.rates["audit"] = 1
    assert set(shop.run(240)) == {"loyalty"}


def test_unroutable_messages_are_not_reported_twice(shop):
    queues = (("shop", "loyalty"),)
    finding = Finding(code="unroutable", kind="exchange", severity=Severity.CRITICAL, title="", queues=queues)
    store_findings(shop.broker, "unroutable", finding)
    unbind(shop)
    assert not stop(shop)


def test_a_refused_publisher_stands_out_from_other_clients_that_close_channels(shop):
    """The channels closed per check were recorded on RabbitMQ 3.10."""
    for closed in (14, 12, 9, 12):
        shop.totals["channels_closed"] += closed
        shop.run(30)
    stop(shop, 0)
    for closed in (27, 29, 27, 20, 21, 21):
        shop.totals["channels_closed"] += closed
        found = shop.run(30)
    assert "channels are closing" in found["loyalty"]


def test_failed_sign_ins_do_not_hide_a_restart(shop):
    restart(shop)
    shop.rates["amqp091"] = 1
    text = stop(shop)
    assert text.index("node restarted") < text.index("may be unrelated")


def test_failed_sign_ins_are_not_blamed_on_a_publisher_that_signed_in(shop):
    shop.rates["amqp091"] = 1
    stop(shop, 60)
    observe(shop, "web", UsageOperation.SIGN_IN)
    shop.run(60)
    observe(shop, "web", UsageOperation.CONNECT)
    assert not shop.run(210)


def test_a_long_rollout_is_named(shop):
    deploy(shop)
    shop.run(600)
    Annotation.objects.update(end_ms=shop.clock.now_ms)
    assert "deploy" in stop(shop)


@pytest.mark.parametrize("counter", [0, float("nan")])
def test_a_stopped_mqtt_publisher_is_found_from_deliveries(shop, counter):
    shop.uncounted = counter
    shop.run(300)
    observe(shop, "sensor", UsageOperation.CONNECT, name="MQTT")
    shop.rates["mqtt"] = 1
    assert stop(shop).endswith("may be unrelated. “sensor” disconnected at that time.")
    shop.rates["loyalty"] = 1
    assert not shop.run(90)


def test_an_uncounted_backlog_is_not_a_stop(shop):
    shop.uncounted = 0
    shop.ready = 500
    deploy(shop)
    assert not stop(shop, 330)
