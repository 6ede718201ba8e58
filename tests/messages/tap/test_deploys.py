"""A tap is never a message's route, even while a deploy rebinds the watched queue."""

import pytest

from tests.messages.tap.support import drain, publish, watch

pytestmark = [pytest.mark.gate, pytest.mark.django_db(transaction=True)]


@pytest.mark.parametrize("has_alternate", [True, False])
@pytest.mark.parametrize(("kind", "name"), [("queue", "work"), ("exchange", "orders")])
def test_rebinding_a_watched_queue_loses_no_message(broker, here, vhost, amqp, has_alternate, kind, name):
    broker.api("PUT", f"vhosts/{vhost}", {"tracing": True})
    channel = amqp.channel()
    channel.confirm_delivery()
    channel.exchange_declare("orders", "topic", arguments={"alternate-exchange": "amq.fanout"} if has_alternate else {})
    for queue, exchange in (("work", "orders"), ("spare", "amq.fanout")):
        channel.queue_declare(queue, durable=True)
        channel.queue_bind(queue, exchange, "order.*")
    outcomes = []
    with watch(here, vhost, name, kind) as session:
        assert session.has_started, session.end_reason
        for _ in range(10):
            channel.queue_unbind("work", "orders", "order.*")
            outcomes += [publish(channel, "orders", "order.new", b"unbound") for _ in range(5)]
            channel.queue_bind("work", "orders", "order.*")
            publish(channel, "orders", "order.new", b"bound")
    assert (len(drain(channel, "spare")), outcomes.count("returned")) == ((50, 0) if has_alternate else (0, 50))
    assert drain(channel, "work") == [b"bound"] * 10
    assert session.buffer.received == (10 if kind == "queue" else 60)
