"""Tests that a replay to one queue delivers the original routing key."""

import pika
import pytest

from brokers.messages.jobs.preview.dry_run import dry_run_replay
from brokers.messages.ledger.spec import ReplaySpec, Target
from brokers.messages.sending.routing.destination import CANNOT_KEEP_KEY, WOULD_BE_DROPPED
from brokers.messages.store.safety_copies import get_safety_copies
from brokers.registry import services
from brokers.registry.settings import BrokerInput
from tests.support.messages.archive import read_body
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.waiting import wait_until

pytestmark = pytest.mark.django_db(transaction=True)
KEEP = Target("own_queue", keep_routing_key=True)


@pytest.fixture
def shop(broker, vhost):
    """The queue `billing` has one dead letter in `dead`, which a topic exchange routed by its original key."""
    made = Shop(broker, vhost)
    channel = made.channel
    channel.exchange_declare("dlx", "topic", durable=True)
    channel.queue_bind("dead", "dlx", "pay.#")
    channel.queue_declare("billing", durable=True, arguments={"x-dead-letter-exchange": "dlx"})
    channel.queue_bind("billing", "orders", "pay.*")
    channel.basic_publish("orders", "pay.captured", b"1", pika.BasicProperties(delivery_mode=2))
    reject(made)
    yield made
    made.close()


def reject(shop, queue="billing"):
    """Reject the next message, and return the exchange and routing key that it arrived with."""
    method = shop.channel.basic_get(queue)[0]
    shop.channel.basic_reject(method.delivery_tag, requeue=False)
    shop.wait("dead", 1)
    return method.exchange, method.routing_key


def list_replay_exchanges(shop):
    names = [exchange["name"] for exchange in shop.broker.api("GET", f"exchanges/{shop.vhost}")]
    return [name for name in names if name.startswith("warren.")]


@pytest.fixture
def register_with_permissions(broker, vhost):
    def register(configure, write):
        broker.api("PUT", f"users/{vhost}", {"password": "secret", "tags": "monitoring"})
        broker.api("PUT", f"permissions/{vhost}/{vhost}", {"configure": configure, "write": write, "read": ".*"})
        given = BrokerInput(name="b", management_url=broker.management, username=vhost, password="secret")
        return services.add_broker(given)

    yield register
    broker.api("DELETE", f"users/{vhost}")


def test_key_is_kept_unasked_if_a_repeated_failure_needs_it(broker, vhost, shop):
    replay(register_test_broker(broker), vhost, target=Target("own_queue"))
    assert reject(shop) == ("orders", "pay.captured")
    assert not list_replay_exchanges(shop)


@pytest.mark.gate
def test_other_subscribers_get_no_copy(vhost, shop, register_with_permissions):
    registered = register_with_permissions(r"^warren\.", ".*")
    shop.channel.queue_bind("work", "orders", "#")
    report = dry_run_replay(registered, ReplaySpec(vhost, "dead", target=KEEP))
    assert (report.replay_exchanges, list_replay_exchanges(shop)) == (("warren.replay.billing",), [])
    assert (report.go[0].queues, report.lost_if_rejected) == (("billing",), "")

    for _ in range(2):
        replay(registered, vhost, target=KEEP)
        [(method, properties, body)] = shop.take("billing")
        shop.channel.basic_publish(method.exchange, method.routing_key, body, properties)
        assert reject(shop) == ("warren.replay.billing", "pay.captured")
    assert (shop.count("work"), properties.headers["x-warren-replays"]) == (0, 2)

    replay(registered, vhost)
    assert reject(shop) == ("orders", "pay.captured")
    shop.channel.queue_delete("billing")
    wait_until(lambda: not list_replay_exchanges(shop), 10, "the exchange is deleted with its queue")


@pytest.mark.slow
def test_key_that_an_earlier_replay_replaced_is_restored(broker, vhost, shop):
    registered = register_test_broker(broker)
    shop.channel.queue_bind("dead", "dlx", "billing")
    replay(registered, vhost, target=Target("exchange", key="billing"))
    assert reject(shop) == ("", "billing")
    replay(registered, vhost, target=KEEP)
    assert reject(shop) == ("orders", "pay.captured")


@pytest.mark.slow
def test_forbidden_original_exchange_is_avoided(vhost, shop, register_with_permissions):
    replay(register_with_permissions(r"^warren\.", r"^(warren\.|billing)"), vhost, target=KEEP)
    assert reject(shop) == ("warren.replay.billing", "pay.captured")


@pytest.mark.slow
@pytest.mark.parametrize(("configure", "write"), [("", ".*"), (".*", "^billing"), (".*", "^warren")])
def test_message_is_held_if_no_way_is_permitted(vhost, shop, register_with_permissions, configure, write):
    registered = register_with_permissions(configure, write)
    shop.channel.queue_bind("work", "orders", "#")
    assert (
        dry_run_replay(registered, ReplaySpec(vhost, "dead", target=KEEP))
        .stay[0]
        .reason.startswith(f"{WOULD_BE_DROPPED} Give")
    )
    shop.channel.queue_bind("dead", "dlx", "billing")
    assert (
        dry_run_replay(registered, ReplaySpec(vhost, "dead", target=KEEP))
        .stay[0]
        .reason.startswith(f"{CANNOT_KEEP_KEY} Give")
    )
    assert replay(registered, vhost, target=KEEP).counts["held"] == 1
    assert (shop.count("dead"), list_replay_exchanges(shop)) == (1, [])


@pytest.mark.slow
def test_message_of_a_deleted_queue_is_never_lost(broker, vhost, shop):
    registered = register_test_broker(broker)
    shop.channel.queue_bind("work", "orders", "#")
    shop.channel.queue_delete("billing")
    assert dry_run_replay(registered, ReplaySpec(vhost, "dead", target=KEEP)).gone == ("billing",)
    assert replay(registered, vhost, target=KEEP).counts["unroutable"] == 1
    assert (shop.count("dead"), list_replay_exchanges(shop)) == (1, [])

    assert dry_run_replay(registered, ReplaySpec(vhost, "dead")).safety_copies == 1
    assert replay(registered, vhost).counts["safety_copies"] == 1
    assert shop.bodies("work") == [read_body(get_safety_copies().get())] == [b"1"]
