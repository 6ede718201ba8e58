"""Each tier brings its figures. A broker that is slow is asked as often as a quick one, and a large one less often."""

from __future__ import annotations

import math
import socket

import pika
import pytest
from django.db.models import F

from brokers.collect import claims, poll
from brokers.collect.answers.costs import decode
from brokers.collect.models import PollState
from brokers.collect.pacing import last_readings
from brokers.collect.pacing.poll_schedule import RETRY_LONGEST_MS, Tier
from brokers.collect.state import Condition, state_of
from brokers.registry.models import Broker
from brokers.series.metrics import Kind
from tests.collect.conftest import Tick, directory, newest, register
from tests.support.before_prometheus import before
from tests.support.brokers import TestBroker
from tests.support.builders import make_broker
from tests.support.misbehaving import answers, by_path, misbehaving

pytestmark = pytest.mark.django_db(transaction=True)


def once(broker: Broker) -> PollState:
    """One tick, due or not; on a busy machine it may fail."""
    claims.due(poll.now_ms())  # makes its state
    PollState.objects.filter(broker_id=broker.id).update(next_due_ms=0)
    claimed = claims.claim(broker.id, poll.now_ms())
    assert claimed is not None
    poll.guarded(broker.id, claimed.token)
    return PollState.objects.get(broker=broker)


def test_it_brings_the_figures_of_every_tier(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Tick
) -> None:
    channel = amqp.channel()
    channel.queue_declare("orders", durable=True)
    channel.basic_publish("", "orders", b"x" * 100)
    channel.basic_consume("orders", lambda *_: None)
    row = register(broker)
    for _ in range(60):
        tick(row)
        table = newest(row).table(Kind.QUEUE)
        slot = directory(row).slot(Kind.QUEUE, vhost, "orders")
        found = {
            name: table.value(-1 if slot is None else slot, name)
            for name in ("consumers", "message_bytes", "memory", "capacity")
        }
        if found["message_bytes"] == 100 and found["consumers"] == 1:
            break
        amqp.sleep(0.2)
    assert (found["message_bytes"], found["consumers"]) == (100, 1)
    assert found["memory"] > 0
    assert not math.isnan(found["capacity"])
    assert newest(row).table(Kind.BROKER).value(0, "unconfirmed") >= 0
    calls = decode(PollState.objects.get(broker=row).measures).calls
    lists = {Tier.LISTS} if broker.version == "3.10" else set()
    assert {call.tier for call in calls if call.tier} == {*set(Tier) - {Tier.LISTS, Tier.CONSUMERS}, *lists}
    assert not [call.error for call in calls if call.error]


@pytest.mark.slow
def test_a_broker_whose_answers_take_long_is_read_as_often_as_a_quick_one(any_broker: TestBroker) -> None:
    with before(any_broker.prometheus) as proxy:
        proxy.delay_s = 0.9
        row = register(any_broker, prometheus=(proxy.url,))
        for _ in range(3):
            state = once(row)
        every = {tier: read.every_ms for tier, read in last_readings.decode(state.pace).tiers.items()}
        assert (state.failures, state.cadence_ms) == (0, 0)
        assert set(every.values()) == {5000}
        # All that was asked has come, though together it took longer than an interval.
        assert not [call.error for call in decode(state.measures).calls if call.error]


@pytest.mark.slow
def test_a_broker_that_does_not_answer_in_time_is_asked_again_within_half_a_minute(any_broker: TestBroker) -> None:
    row = register(any_broker)
    once(row)
    # Connections are taken, and nothing is ever answered.
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"http://127.0.0.1:{silent.getsockname()[1]}"
        Broker.objects.filter(id=row.id).update(management_url=address, revision=F("revision") + 1)
        waits = []
        for _ in range(3):
            began_ms = poll.now_ms()
            waits.append(round((once(row).next_due_ms - began_ms) / 1000))
        assert waits == [10, 20, 30]
        assert waits[-1] * 1000 <= RETRY_LONGEST_MS
        state = state_of(Broker.objects.get(id=row.id), poll.now_ms())
        assert state.condition is Condition.UNREACHABLE
        assert "Warren retries every 30 s." in state.remedy
        assert not state.collector_stopped
    Broker.objects.filter(id=row.id).update(management_url=any_broker.management, revision=F("revision") + 1)
    for _ in range(5):
        state_after = once(row)
        if not state_after.failures:
            break
    assert state_after.next_due_ms - poll.now_ms() <= 5000


def test_a_poll_tells_readers_the_intervals_of_a_large_broker(tick: Tick) -> None:
    queues = [{"vhost": "/", "name": f"q{number}", "messages_ready": 1} for number in range(4000)]
    paths = {
        "/api/overview": answers({"rabbitmq_version": "4.0.5", "queue_totals": {}}),
        "/api/queues": answers(queues),
        "/api/exchanges": answers([]),
    }
    with misbehaving(by_path(paths)) as there:
        row = make_broker(management_url=there.url)
        # The first one learns how many queues there are.
        assert [tick(row), tick(row)] == [poll.PollOutcome.STORED] * 2
    row.refresh_from_db()
    assert PollState.objects.get(broker=row).cadence_ms == 10_000
    assert row.read_every_ms["broker.published"] == 20_000
    assert "queue.ready" not in row.read_every_ms
