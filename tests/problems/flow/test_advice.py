"""The advice for a backlog fits the evidence, and pages call a consumer stuck only if it has a finding."""

from itertools import product

import numpy as np
import pytest

from brokers.access.usage.models import UsageState
from brokers.access.usage.operations import UsageOperation
from brokers.access.usage.store import ActivityBatch, ActivityKey, save_batch
from brokers.core.clock import now_ms
from brokers.detection.analysis.snapshot import is_reported_as_stuck
from brokers.findings.current import get_current_findings
from brokers.metrics.consumer_states.pace_store import save_learned_paces
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.series.codec import Table
from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from brokers.problems.wording import describe_finding
from brokers.registry.details import QueueDetail
from tests.problems.support import store_poll
from tests.support.builders import make_broker, snapshot_queue

pytestmark = pytest.mark.django_db


def describe(state, ready, unacked, consumers, broker=None, **settings):
    metrics = {"consumer_state": state, "ready": ready, "unacked": unacked, "consumers": consumers}
    queue = snapshot_queue("shop", "otp", detail=QueueDetail(type="classic", **settings), **metrics)
    broker = store_poll(queue, broker=broker)
    [finding] = get_current_findings(broker.pk).findings
    return " ".join((*describe_finding(get_latest_snapshot(broker.pk), finding), finding.advice))


def test_missing_acks_name_the_client_without_its_address():
    text = describe(ConsumerState.FALLING_BEHIND, 0, 52, 2, main_holder="otp@10.0.0.7")
    assert "52 unacked messages, held mostly by user otp." in text
    assert "Check for a missing ack" in text


def test_a_surge_that_was_waited_out_notifies_at_once():
    broker = store_poll(snapshot_queue("shop", "otp", ready=0, unacked=0, consumers=1))
    slots = get_latest_snapshot(broker.pk).table(Kind.QUEUE).slots
    save_learned_paces(broker.pk, now_ms(), Table(slots, {"surge": np.ones(1)}))
    for ready in (500, 510):
        assert "Falling behind" in describe(ConsumerState.FALLING_BEHIND, ready, 10, 1, broker)
        assert get_current_findings(broker.pk).findings[0].delay_ms == 0


def test_a_standby_is_not_blamed():
    text = describe(ConsumerState.STALLED, 9, 10, 2, arguments={"x-single-active-consumer": True})
    assert "1 consumer has 10 unacked messages and is not acking." in text


@pytest.mark.parametrize(("age_ms", "advice"), [(30_000, "still connected"), (100_000, "Start the application")])
def test_a_lost_channel_is_not_a_stopped_application(age_ms, advice):
    broker = make_broker("shop")
    UsageState.objects.get_or_create(broker=broker)
    batch = ActivityBatch()
    batch.add(ActivityKey("otp", "shop", UsageOperation.CONNECT, client="otp-worker-*"), now_ms() - age_ms)
    save_batch(broker.pk, batch)
    assert advice in describe(ConsumerState.STOPPED, 3, 0, 0, broker, last_clients=("otp-worker-7",))


def test_every_consumer_that_a_page_calls_stuck_has_a_finding():
    queues = []
    for case in product(("quorum", "stream"), ((), ("worker",)), ConsumerState, (0, 1), (0, 10)):
        kind, stuck, state, tentative, unacked = case
        metrics = {"consumer_state": state, "tentative": tentative, "unacked": unacked, "ready": 5, "consumers": 2}
        queues.append(snapshot_queue("shop", str(case), detail=QueueDetail(kind, stuck_consumers=stuck), **metrics))
    snapshot = get_latest_snapshot(store_poll(*queues).pk)
    shown = {
        one.name for one in snapshot.table(Kind.QUEUE).objects if is_reported_as_stuck(snapshot, one.slot, "worker")
    }
    findings = get_current_findings(snapshot.broker_id).findings
    assert shown
    assert shown == {one.name for one in findings if one.code in {"stalled", "stuck_consumer"}}
