"""Tests for poll tiers and their intervals on slow and large brokers."""

import math
import socket

import pika
import pytest
from django.db.models import F

from brokers.core.clock import now_ms
from brokers.metrics.series.metrics import Kind
from brokers.polling import claims, poll
from brokers.polling.models import PollState
from brokers.polling.pacing import last_readings
from brokers.polling.pacing.poll_schedule import RETRY_LONGEST_MS, Tier
from brokers.polling.responses.costs import decode_costs
from brokers.polling.state import Condition, get_broker_state
from brokers.registry.models import Broker
from tests.brokers.polling.conftest import Poll, load_directory, load_latest_snapshot, register
from tests.support.builders import make_broker
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.servers.prometheus_proxy import run_prometheus_proxy
from tests.support.simulated.misbehaving import misbehaving_server, respond_with, route_by_path
from tests.support.warren.polls import fetch_and_store

pytestmark = pytest.mark.django_db(transaction=True)


def poll_once(broker: Broker) -> PollState:
    """Poll now, due or not. The poll may fail on a busy machine."""
    claims.list_broker_ids_due_for_poll(now_ms())  # makes its state
    PollState.objects.filter(broker_id=broker.id).update(next_due_ms=0)
    claimed = claims.claim_poll(broker.id, now_ms())
    assert claimed is not None
    fetch_and_store(broker.id, claimed.token)
    return PollState.objects.get(broker=broker)


def test_poll_collects_every_group_of_metrics(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, tick: Poll
) -> None:
    channel = amqp.channel()
    channel.queue_declare("orders", durable=True)
    channel.basic_publish("", "orders", b"x" * 100)
    channel.basic_consume("orders", lambda *_: None)
    row = register(broker)
    for _ in range(60):
        tick(row)
        table = load_latest_snapshot(row).table(Kind.QUEUE)
        slot = load_directory(row).get_object_id(Kind.QUEUE, vhost, "orders")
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
    assert load_latest_snapshot(row).table(Kind.BROKER).value(0, "unconfirmed") >= 0
    calls = decode_costs(PollState.objects.get(broker=row).measures).calls
    lists = {Tier.LISTS} if broker.release < (4, 0) else set()
    assert {call.tier for call in calls if call.tier} == {*set(Tier) - {Tier.LISTS, Tier.CONSUMERS}, *lists}
    assert not [call.error for call in calls if call.error]


@pytest.mark.slow
def test_slow_responses_do_not_lengthen_intervals(any_broker: TestBroker) -> None:
    with run_prometheus_proxy(any_broker.prometheus) as proxy:
        proxy.delay_s = 0.9
        row = register(any_broker, prometheus=(proxy.url,))
        for _ in range(3):
            state = poll_once(row)
        every = {tier: read.every_ms for tier, read in last_readings.decode_last_fetches(state.pace).tiers.items()}
        assert (state.failures, state.cadence_ms) == (0, 0)
        assert set(every.values()) == {5000}
        # Every request completed, although together they took longer than one interval.
        assert not [call.error for call in decode_costs(state.measures).calls if call.error]


@pytest.mark.slow
def test_timeouts_lengthen_the_interval_up_to_thirty_seconds(any_broker: TestBroker) -> None:
    row = register(any_broker)
    poll_once(row)
    # This server accepts connections but never responds.
    with socket.create_server(("127.0.0.1", 0)) as silent:
        address = f"http://127.0.0.1:{silent.getsockname()[1]}"
        Broker.objects.filter(id=row.id).update(management_url=address, revision=F("revision") + 1)
        waits = []
        for _ in range(3):
            began_ms = now_ms()
            waits.append(round((poll_once(row).next_due_ms - began_ms) / 1000))
        assert waits == [10, 20, 30]
        assert waits[-1] * 1000 <= RETRY_LONGEST_MS
        state = get_broker_state(Broker.objects.get(id=row.id), now_ms())
        assert state.condition is Condition.UNREACHABLE
        assert "Warren retries every 30 s." in state.remedy
        assert not state.collector_stopped
    Broker.objects.filter(id=row.id).update(management_url=any_broker.management, revision=F("revision") + 1)
    for _ in range(5):
        state_after = poll_once(row)
        if not state_after.failures:
            break
    assert state_after.next_due_ms - now_ms() <= 5000


def test_large_broker_gets_longer_poll_intervals(tick: Poll) -> None:
    queues = [{"vhost": "/", "name": f"q{number}", "messages_ready": 1} for number in range(4000)]
    paths = {
        "/api/overview": respond_with({"rabbitmq_version": "4.0.5", "queue_totals": {}}),
        "/api/queues": respond_with(queues),
        "/api/exchanges": respond_with([]),
    }
    with misbehaving_server(route_by_path(paths)) as there:
        row = make_broker(management_url=there.url)
        # The first one learns how many queues there are.
        assert [tick(row), tick(row)] == [poll.PollOutcome.STORED] * 2
    row.refresh_from_db()
    assert PollState.objects.get(broker=row).cadence_ms == 10_000
    assert row.read_every_ms["broker.published"] == 20_000
    assert "queue.ready" not in row.read_every_ms
