"""A queue whose node starts again while Warren is connected to another node of the cluster."""

from collections import Counter

import pytest

from brokers.core.clock import now_ms
from brokers.messages.ledger.spec import Target
from brokers.messages.reading.peek import queue_read
from brokers.messages.sending.loop import mover
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.registry.models import Broker
from tests.brokers.messages.test_model import model  # noqa: F401 - a fixture
from tests.support.messages.dead_letters import enqueue_replay, run_job_inline
from tests.support.simulated.model_broker import ModelChannel, Queue

pytestmark = pytest.mark.django_db(transaction=True)


@pytest.mark.parametrize("window", [20, 1000])
def test_queue_restart_causes_no_duplicates_or_leftovers(model, monkeypatch, window):  # noqa: F811
    row = Broker.objects.create(name="model", management_url="http://127.0.0.1:1")
    model.queues = {b"dead": Queue(), b"back": Queue()}
    for number in range(60):
        body = b"%d" % number
        properties = encode_properties(Properties(message_id=body))
        model.queues[b"dead"].ready.append(Delivery(0, False, b"", b"work", properties, body))
    monkeypatch.setattr(mover, "BATCH_SIZE", 10)
    monkeypatch.setattr(queue_read, "WINDOW", window)
    forget, turn, turns = ModelChannel._apply_acks, mover.MessageMover._commit_progress_and_publish_batch, []
    # RabbitMQ ignores acknowledgements for a queue that has started again.
    monkeypatch.setattr(
        ModelChannel, "_apply_acks", lambda self, tags: forget(self, [t for t in tags if t in self._held])
    )

    def restart_after_two(moving, coming):
        turn(moving, coming)
        turns.append(1)
        if len(turns) == 2:
            for channel in [one for connection in model.connections for one in connection.channels if one._held]:
                channel.cancelled, channel._queue = channel._queue is not None, None
                channel._requeue(sorted(channel._held))
            model.restarted_ms = now_ms() + 1

    monkeypatch.setattr(mover.MessageMover, "_commit_progress_and_publish_batch", restart_after_two)
    run_job_inline(enqueue_replay(row, "/", target=Target("queue", queue="back")))
    run_job_inline(enqueue_replay(row, "/", target=Target("queue", queue="back")))
    assert Counter(one.body for one in model.queues[b"back"].ready) == Counter(b"%d" % number for number in range(60))
    assert not model.queues[b"dead"].ready
