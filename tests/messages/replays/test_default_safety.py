"""With no options, a replay and Put back lose nothing to a delay queue, a TTL, a refused retry or a changed key."""

import time
from collections import Counter
from contextlib import contextmanager

import pika
import pytest

from tests.messages.replays.interfaces import Interfaces
from tests.support.messages.consumers import create_user, is_consumer_listed, run_consumer, try_publish
from tests.support.waiting import wait_until

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True), pytest.mark.usefixtures("worker")]

BODIES = [b"%d" % number for number in range(20)]


@pytest.fixture
def interfaces(api, watched_broker, vhost):
    return Interfaces(api, watched_broker, vhost)


def add_subscriber(shop):
    shop.channel.queue_declare("audit", durable=True)
    shop.channel.queue_bind("audit", "orders", "#")


def publish(shop, exchange, key, bodies=BODIES):
    for body in bodies:
        shop.channel.basic_publish(exchange, key, body, pika.BasicProperties(delivery_mode=2))


def reject_all(shop):
    shop.wait("work", len(BODIES))
    for _ in BODIES:
        method = shop.channel.basic_get("work")[0]
        shop.channel.basic_reject(method.delivery_tag, requeue=False)


def wait_for_consumer(shop, queue):
    wait_until(lambda: is_consumer_listed(shop.broker, shop.vhost, queue), 30, "the consumer is listed")


@contextmanager
def run_retrying_consumer(shop, write):
    """Retry each message once through the received exchange and key, and ack regardless. Yields the results."""
    results = Counter()
    attempted = set()

    def handle(channel, method, properties, body):
        if body in attempted:
            results["handled"] += 1
        elif error := try_publish(channel.connection, method.exchange, method.routing_key, body, properties):
            results[error] += 1
        attempted.add(body)
        channel.basic_ack(method.delivery_tag)

    with create_user(shop.broker, shop.vhost, write=write) as user, run_consumer(user, shop.vhost, "work", handle):
        wait_for_consumer(shop, "work")
        yield results


def test_replay_bypasses_an_expiring_delay_queue(shop, interfaces):
    def declare_delay_queue(ttl_ms):
        route = {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "work"}
        shop.channel.queue_delete("work.delay")
        shop.channel.queue_declare(
            "work.delay", durable=True, arguments=route | {"x-message-ttl": ttl_ms, "x-expires": 3000}
        )

    declare_delay_queue(ttl_ms=0)
    publish(shop, "", "work.delay")
    reject_all(shop)
    shop.wait("dead", len(BODIES))
    # RabbitMQ deletes this queue before any message leaves it.
    declare_delay_queue(ttl_ms=5000)

    interfaces.replay_by_api()
    shop.wait("dead", 0)
    shop.wait("work", len(BODIES), 5)
    assert shop.bodies("work") == BODIES


def test_only_subscriber_can_retry_through_the_received_exchange(shop, interfaces):
    shop.dead_letter(BODIES)
    with run_retrying_consumer(shop, write="^orders$") as results:
        interfaces.replay_by_mcp()
        wait_until(lambda: results.total() >= len(BODIES), 20, "every message has a result", lambda: str(results))
    assert results == {"handled": len(BODIES)}
    assert shop.count("dead") == 0


def test_messages_stay_until_the_consumer_may_retry(shop, interfaces):
    shop.dead_letter(BODIES)
    add_subscriber(shop)
    with run_retrying_consumer(shop, write="^orders$") as results:
        assert interfaces.replay_by_mcp() is None
        assert interfaces.replay_by_api().counts["held"] == len(BODIES)
        shop.wait("work", 0)
    assert results == {}
    shop.wait("dead", len(BODIES))

    wait_until(lambda: not is_consumer_listed(shop.broker, shop.vhost, "work"), 30, "the consumer is gone")
    with run_retrying_consumer(shop, write=r"^orders$|^warren\.replay\.work$") as results:
        interfaces.replay_by_mcp()
        wait_until(lambda: results.total() >= len(BODIES), 20, "every message has a result", lambda: str(results))
    assert results == {"handled": len(BODIES)}
    assert (shop.count("dead"), shop.count("audit")) == (0, 0)


def test_replay_does_not_outrun_the_ttl_of_its_target(shop, interfaces):
    """The consumer needs 8 seconds for all messages, and they expire after 5."""
    bodies = [b"%d" % number for number in range(160)]
    shop.channel.queue_declare("quotes", durable=True, arguments={"x-message-ttl": 5000})
    shop.channel.queue_declare("quotes_error", durable=True)
    publish(shop, "", "quotes_error", bodies)
    handled = []

    def handle(channel, method, _properties, body):
        time.sleep(0.05)
        handled.append(body)
        channel.basic_ack(method.delivery_tag)

    with run_consumer(shop.broker, shop.vhost, "quotes", handle):
        wait_for_consumer(shop, "quotes")
        interfaces.replay_by_api("quotes_error", to_queue="quotes")
        wait_until(lambda: len(handled) >= len(bodies), 5, "all are handled", lambda: f"Handled: {len(handled)}")
    assert Counter(handled) == Counter(bodies)
    assert shop.count("quotes_error") == 0


@pytest.mark.parametrize("has_other_subscriber", [False, True])
def test_rejections_after_put_back_reach_the_dead_letter_queue(watched_broker, vhost, shop, api, has_other_subscriber):
    channel = shop.channel
    channel.exchange_declare("dlx", "topic", durable=True)
    channel.queue_bind("dead", "dlx", "order.*")
    channel.queue_delete("work")
    channel.queue_declare("work", durable=True, arguments={"x-dead-letter-exchange": "dlx"})
    channel.queue_bind("work", "orders", "order.*")
    publish(shop, "orders", "order.created")
    if has_other_subscriber:
        add_subscriber(shop)

    path = f"/brokers/{watched_broker.pk}"
    assert api.status(f"{path}/queues/{vhost}/work/messages/take", "POST", {"count": len(BODIES)}) == 200
    assert shop.count("work") == 0
    assert api.status(f"{path}/inbox/put-back", "POST", {"vhost": vhost, "queue": "work", "ids": None}) == 200
    reject_all(shop)

    shop.wait("dead", len(BODIES), 5)
    assert shop.bodies("dead") == BODIES
    if has_other_subscriber:
        assert shop.count("audit") == 0
