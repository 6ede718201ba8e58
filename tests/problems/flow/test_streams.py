"""Stream consumers that hang or leave, and super streams."""

import msgspec
import numpy as np
import pytest

from brokers.detection.detectors.streams import DETECTOR
from brokers.findings.current import get_current_findings
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.consumer_states.streams.columns import correct_consumer_states, find_stopped_readings
from brokers.metrics.consumer_states.streams.positions import StreamPositions, Subscription, update_positions
from brokers.metrics.consumer_states.work_hints import CODES, WorkHints
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.polling.models import PollState
from brokers.polling.responses.streams import StreamReaderSummary
from brokers.rabbitmq.libraries.work_patterns import WorkPattern
from brokers.registry.details import QueueDetail
from brokers.registry.models import BrokerObject
from dashboard.accounts.rights import Role
from tests.problems.support import store_poll
from tests.support.builders import make_user, snapshot_queue
from tests.support.warren.detectors import run_detector

MINUTE_MS = 60_000


def follow(minute, name="billing", key=1):
    return Subscription(key, name, 600 * minute, is_full=False, offset=600 * minute, behind=0)


def play(minutes, list_consumers):
    """Publish 600 messages a minute. A consumer leaves halfway between two listings."""
    stream = StreamPositions()
    for minute in range(1, minutes + 1):
        departure = minute * MINUTE_MS - 30_000, 600 * minute - 300
        stream = update_positions(
            stream, list_consumers(minute), 600 * minute, minute * MINUTE_MS, lambda d=departure: d
        )
    return stream


def leave_after_five(minute):
    return [follow(minute)] * (minute <= 5)


def judge(stream, consumers, last_state=ConsumerState.OK):
    values = {"published": stream.published, "consumers": consumers, "consumer_state": last_state, "tentative": 0}
    table = Table(np.zeros(1, np.uint32), {name: np.array([float(value)]) for name, value in values.items()})
    snapshot = Snapshot(stream.read_ms, {Kind.QUEUE: table})
    return find_stopped_readings(snapshot, snapshot, {0: stream})


def test_a_consumer_that_left_keeps_its_offset_and_its_lag_grows():
    assert judge(play(7, leave_after_five), 0) == [(0, 900, ConsumerState.STOPPED, False, 90)]
    stream = play(8, lambda minute: [*leave_after_five(minute), follow(minute, "audit", 2)])
    assert judge(stream, 1) == [(0, 1500, ConsumerState.STOPPED, True, 150)]
    assert [(one.name, one.offset) for one in stream.missing] == [("billing", 3300)]


def test_the_time_after_the_last_listing_counts_as_following():
    stream = play(2, leave_after_five)
    assert update_positions(stream, [], 1800, 3 * MINUTE_MS, lambda: (170_000, 1700)).missing


def test_a_lagging_consumer_that_dies_stays_a_problem():
    for minutes in (5, 6):
        [reading] = judge(play(minutes, leave_after_five), 0, ConsumerState.FALLING_BEHIND)
        assert reading.is_confirmed


def test_hung_consumers_of_both_protocols_are_stuck():
    amqp = Subscription(1, "billing", 3000, is_full=True, may_rest=True)
    for hung, lag in ((follow(5), 2400), (amqp, 1800)):
        stream = play(9, lambda minute, hung=hung: leave_after_five(minute) or [hung])
        assert judge(stream, 1) == [(0, lag, ConsumerState.STALLED, True, 180)]


@pytest.mark.parametrize(("minutes", "state"), [(15, ConsumerState.OK), (25, ConsumerState.STOPPED)])
def test_a_batch_reader_is_missing_only_when_it_is_late(minutes, state):
    hints = WorkHints(np.array([CODES[WorkPattern.BATCH]]), np.array([600.0]), np.array([False]), np.array([False]))
    columns = {"consumer_state": np.zeros(1), "tentative": np.zeros(1)}
    correct_consumer_states(columns, judge(play(minutes, leave_after_five), 0), hints)
    assert columns["consumer_state"] == [state]


HEALTHY = {
    "one-off replay": lambda minute: [follow(20 * minute)] * (minute < 8),
    "short tail": lambda minute: [follow(minute)] * (minute < 3),
    "visitor": lambda minute: [follow(minute), *[follow(minute, "debug", 2)] * (4 < minute < 10)],
    "restart": lambda minute: leave_after_five(minute) or [follow(minute, key=2)] * (minute > 7),
    "renamed": lambda minute: leave_after_five(minute) or [follow(minute, "invoicing", 2)],
    "scale-in": lambda minute: [*leave_after_five(minute), follow(minute, key=2)],
    "standby": lambda minute: [follow(minute), Subscription(2, "billing", 0, is_full=False, may_rest=True)],
    "busy": lambda minute: [follow(minute)._replace(is_full=True)],
}


@pytest.mark.parametrize("name", HEALTHY)
def test_healthy_readers_are_quiet(name):
    stream = play(15, HEALTHY[name])
    assert not judge(stream, len(stream.connected))


@pytest.mark.parametrize("stays", [True, False])
def test_a_publish_counter_that_trails_the_last_offset_is_no_lag(stays):
    stream = play(5, leave_after_five)
    for minute in range(6, 12):
        stream = update_positions(stream, [follow(5)] * stays, 3050, minute * MINUTE_MS, lambda: (5 * MINUTE_MS, 3000))
    assert not judge(stream, stays)


def test_a_super_stream_is_one_problem_with_one_lag(db, client):
    detail = QueueDetail(type="stream", super_stream="invoices")
    metrics = {"ready": 4800, "unacked": 0, "published": 4800, "consumers": 0, "consumer_state": ConsumerState.STOPPED}
    broker = store_poll(
        *(snapshot_queue("shop", f"invoices-{n}", detail=detail, time_lag=150 + n, **metrics) for n in range(3))
    )
    slots = BrokerObject.objects.filter(kind=Kind.QUEUE).values_list("slot", flat=True)
    summary = StreamReaderSummary(positions=dict.fromkeys(slots, play(8, leave_after_five)))
    PollState.objects.update(stream_readers=msgspec.json.encode(summary))
    run_detector(DETECTOR, broker)
    [finding] = get_current_findings(broker.pk).findings
    assert (finding.name, finding.messages, len(finding.queues)) == ("invoices", 4500, 3)

    url = f"/api/v1/brokers/{broker.pk}/super-streams/shop/invoices"
    client.force_login(make_user("maya", (Role.VIEWER, broker, "shop")))
    body = client.get(url).json()
    assert (body["time_lag"], body["stream_lag"], body["consumers"][0]["status"]) == (152, 4500, "missing")
    client.force_login(make_user("tom", (Role.VIEWER, broker, "other")))
    assert client.get(url).status_code == 404
