"""A replay waits for a broker that has just started."""

from collections import deque

import pytest

from brokers.messages.jobs.replay.queue_pass import QueueReplayAttempt
from brokers.messages.ledger.spec import Target
from brokers.messages.sending.loop.mover import MessageMover
from brokers.rabbitmq.amqp.channel import Delivery
from brokers.rabbitmq.amqp.properties import Properties, encode_properties
from brokers.rabbitmq.errors import ErrorKind, ResponseError, UnreachableError
from brokers.registry.models import Broker
from tests.brokers.messages.test_model import model  # noqa: F401 - a fixture
from tests.support.messages.dead_letters import replay
from tests.support.simulated.model_broker import Queue

pytestmark = pytest.mark.django_db(transaction=True)

BODIES = [b"%d" % number for number in range(5)]
DOWN = UnreachableError(ErrorKind.REFUSED, "Nothing listens.", "")
STARTING = ResponseError(ErrorKind.REFUSED_REQUEST, "The vhost is down.", "")


@pytest.fixture
def rabbit(model):  # noqa: F811
    """The model of a broker, with some dead letters."""
    model.queues = {b"dead": Queue(), b"back": Queue()}
    for body in BODIES:
        model.queues[b"dead"].ready.append(
            Delivery(0, False, b"", b"work", encode_properties(Properties(message_id=body)), body)
        )
    return model


def replay_all():
    row = Broker.objects.create(name="model", management_url="http://127.0.0.1:1")
    return replay(row, "/", target=Target("queue", queue="back"))


def arrived(rabbit):
    return [message.body for message in rabbit.queues[b"back"].ready]


def fail_first(monkeypatch, clock, errors):
    """Make the first passes fail. Each item of `errors` is a pair of elapsed seconds and the error to raise."""
    errors, run_pass = deque(errors), QueueReplayAttempt.run

    def fail_or_run(queue_pass):
        if not errors:
            return run_pass(queue_pass)
        seconds, error = errors.popleft()
        clock.advance(seconds)
        raise error

    monkeypatch.setattr(QueueReplayAttempt, "run", fail_or_run)


def test_queue_without_statistics_is_not_considered_empty(rabbit, monkeypatch):
    dead, on_disk, move = rabbit.queues[b"dead"], [], MessageMover.run

    def restart_once(mover):
        monkeypatch.setattr(MessageMover, "run", move)
        rabbit.kill()
        on_disk.extend(dead.ready)
        dead.ready.clear()
        rabbit.has_figures = False
        move(mover)

    def finish_starting(*_):
        dead.ready.extend(on_disk)
        rabbit.has_figures = True

    monkeypatch.setattr(MessageMover, "run", restart_once)
    # The queue gets its messages back only after the replay has waited.
    monkeypatch.setattr(QueueReplayAttempt, "_sleep_with_heartbeats", finish_starting)
    job = replay_all()
    assert (job.state, job.counts["sent"], job.counts.get("missing", 0)) == ("done", 5, 0)
    assert arrived(rabbit) == BODIES


def test_downtime_does_not_count_toward_the_startup_timeout(rabbit, monkeypatch, clock):
    fail_first(monkeypatch, clock, [(300, DOWN), (60, STARTING)])
    job = replay_all()
    assert (job.state, job.detail) == ("done", "5 sent.")
    assert arrived(rabbit) == BODIES


def test_replay_fails_if_broker_never_finishes_starting(rabbit, monkeypatch, clock):
    fail_first(monkeypatch, clock, [(300, DOWN), (60, STARTING), (60, STARTING)])
    job = replay_all()
    assert (job.state, job.detail, job.counts["left"]) == ("failed", STARTING.detail, 5)
