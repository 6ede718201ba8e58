"""Tests that large messages are published alone.

An oversized message makes the broker close the channel, which puts all others in flight in doubt.
"""

from types import SimpleNamespace

import pika
import pytest

from brokers.messages.ledger.ledger import MessageOutcome
from brokers.messages.sending.batch import Batch, ReplayMessage
from brokers.messages.sending.loop import intake
from brokers.messages.sending.loop.batch_publisher import BatchPublisher
from brokers.rabbitmq.amqp.errors import build_close_error
from tests.brokers.messages.test_replay import SENT, counts
from tests.support.messages.dead_letters import Shop, register_test_broker, replay


@pytest.mark.parametrize(("count", "outcome"), [(1, MessageOutcome.REFUSED), (2, MessageOutcome.DOUBT)])
def test_size_error_rejects_a_message_only_if_published_alone(count, outcome):
    tags = iter(range(1, 9))
    channel = SimpleNamespace(
        connection=None, error=None, publish_refusal=b"", publish=lambda *_: next(tags), process=list
    )
    out = SimpleNamespace(edited_body=None, exchange=b"", routing_key=b"work", properties=b"")
    source = SimpleNamespace(raw=SimpleNamespace(body=b""))
    flight, batch = (
        BatchPublisher(channel, lambda _: MessageOutcome.REFUSED),
        Batch(
            0,
            [ReplayMessage(source, None, out, MessageOutcome.INTENT, source.raw.body, False) for _ in range(count)],
        ),
    )
    flight.publish(batch)
    channel.error = build_close_error(
        406, "PRECONDITION_FAILED - message size 17 is larger than 16", "there", connection=False
    )
    flight.stop_waiting_for_confirms()
    assert {one.outcome for one in batch.messages} == {outcome}


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_large_message_is_published_alone(broker, vhost, monkeypatch):
    shop = Shop(broker, vhost)
    shop.dead_letter([b"large" * 100 if number in {30, 90} else b"%d" % number for number in range(300)])
    alone = []
    publish = BatchPublisher.publish

    def watch(flight, batch):
        if any(len(one.source.raw.body) >= 500 for one in batch.messages):
            alone.append(len(flight) + len(batch.messages))
        return publish(flight, batch)

    monkeypatch.setattr(intake, "LARGE", 500)
    monkeypatch.setattr(BatchPublisher, "publish", watch)
    assert counts(replay(register_test_broker(broker), vhost)) == SENT | {"sent": 300}
    assert alone == [1, 1]
    shop.close()


@pytest.mark.django_db(transaction=True)
def test_message_is_skipped_if_its_headers_would_be_too_large(broker, vhost):
    shop = Shop(broker, vhost)
    trace = pika.BasicProperties(headers={"x-exception-stacktrace": "T" * 130_950})
    shop.dead_letter([b"0", b"1", b"2", b"3"], lambda number: trace if number == 1 else pika.BasicProperties())
    assert counts(replay(register_test_broker(broker), vhost)) == SENT | {"sent": 3, "held": 1, "left": 1}
    assert shop.bodies("work") == [b"0", b"2", b"3"]
    shop.close()
