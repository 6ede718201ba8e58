"""Tests for queues used over protocols other than AMQP 0-9-1, which RabbitMQ's queue counters omit."""

import math
from collections.abc import Callable, Iterator
from dataclasses import replace

import numpy as np
import pytest

from brokers.core import by_broker
from brokers.metrics import derived_columns
from brokers.metrics.consumer_states.state import ConsumerState
from brokers.metrics.consumer_states.streams.positions import StreamPositions, Subscription, update_positions
from brokers.metrics.counters.uncounted import MissedTraffic, OtherProtocolCounts
from brokers.metrics.series import store
from brokers.metrics.series.codec import Snapshot, Table
from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.protocols import count_non_amqp091_traffic, detect_amqp091_only_queues
from brokers.polling.responses.types import Scrape
from brokers.rabbitmq.management.structs import ChannelDetails, Consumer, QueueRef
from brokers.registry.details import QueueDetail
from brokers.registry.slots import ObjectIndex, ObjectName
from tests.support.builders import append_snapshot, make_broker, snapshot_queue

pytestmark = pytest.mark.gate

NOW, POLL = 1_760_000_000_000, 5_000
IDLE, OK, BEHIND, _STARVED, STALLED, STOPPED = map(float, ConsumerState)
Figures = dict[str, float]
# Returns the queue's metrics at a given second.
Played = Callable[[float], Figures]


class PolledQueue:
    """A broker with one queue, polled every five seconds."""

    def __init__(self, detail: QueueDetail) -> None:
        self.broker = make_broker()
        append_snapshot(self.broker, {Kind.QUEUE: [snapshot_queue("/", "jobs", detail=detail)]}, at_ms=NOW - 3_600_000)
        self.directory = ObjectIndex(self.broker.id)
        self.directory.refresh()
        self.last: Snapshot | None = None
        self.at = 0
        self.inputs = derived_columns.PollInputs()

    def play(
        self, polls: int, queue: Played, others: Callable[[float], OtherProtocolCounts], every_ms: int = POLL
    ) -> list[Figures]:
        """Simulate polls and return the queue's stored metrics after each."""
        found = []
        for _ in range(polls):
            self.at += every_ms
            figures = {"redelivered": 0.0, "stream_lag": math.nan, **queue(self.at / 1000)}
            columns = {name: np.array([value]) for name, value in figures.items()}
            snapshot = Snapshot(NOW + self.at, {Kind.QUEUE: Table(np.zeros(1, dtype=np.uint32), columns)})
            told = replace(self.inputs, last=self.last, protocols=others(self.at / 1000))
            self.last = derived_columns.add_derived_columns(self.broker.id, snapshot, self.directory, told)
            store.save_snapshot(self.broker.id, self.last, POLL)
            table = self.last.table(Kind.QUEUE)
            found.append({name: float(values[0]) for name, values in table.columns.items()})
        return found


@pytest.fixture
def watched(db: None) -> Iterator[Callable[[QueueDetail], PolledQueue]]:
    """A factory for polled queues that clears their in-memory state after the test."""
    made: list[PolledQueue] = []

    def make(detail: QueueDetail) -> PolledQueue:
        made.append(PolledQueue(detail))
        return made[-1]

    yield make
    for one in made:
        by_broker.clear_broker_caches(one.broker.id)


def simulate_constant_depth(ready: float, unacked: float = 6.0, consumers: float = 2.0) -> Played:
    """Return a queue with constant depth and counters at zero."""
    counted = dict.fromkeys(("published", "delivered", "acknowledged"), 0.0)
    return lambda _s: {"ready": ready, "unacked": unacked, "consumers": consumers, **counted}


def count_busy_protocols(seconds: float) -> OtherProtocolCounts:
    return OtherProtocolCounts(150 * seconds, 150 * seconds, 0.0)


def count_idle_protocols(_seconds: float) -> OtherProtocolCounts:
    return OtherProtocolCounts(0.0, 0.0, 0.0)


def list_states(found: list[Figures]) -> list[float]:
    return [one["consumer_state"] for one in found]


def test_queue_counters_are_unknown_for_amqp_1_0_traffic(watched: Callable[[QueueDetail], PolledQueue]) -> None:
    """The queue passes 150 messages/s and always holds 36, but none of its counters move."""
    found = watched(QueueDetail(type="classic")).play(12, simulate_constant_depth(30), count_busy_protocols)
    for one in found:
        unknown = ("published", "delivered", "acknowledged", "redelivered", "time_lag", "lag_source", "consumer_state")
        assert all(math.isnan(one[name]) for name in unknown), one
        assert one["uncounted"] == MissedTraffic.ENTERING | MissedTraffic.LEAVING


def test_consumer_is_stalled_if_no_protocol_shows_traffic(
    watched: Callable[[QueueDetail], PolledQueue],
) -> None:
    found = watched(QueueDetail(type="classic")).play(10, simulate_constant_depth(30), count_idle_protocols)
    assert set(list_states(found)[3:]) == {STALLED}
    assert found[-1]["uncounted"] == 0


def test_stall_is_detected_despite_amqp_1_0_traffic(
    watched: Callable[[QueueDetail], PolledQueue],
) -> None:
    """The definitions show that the queue's consumers use AMQP 0-9-1, so their deliveries are counted."""
    found = watched(QueueDetail(type="classic", consumers_counted=True)).play(
        10, simulate_constant_depth(30), count_busy_protocols
    )
    assert set(list_states(found)[3:]) == {STALLED}
    assert found[-1]["acknowledged"] == 0


def test_consumers_are_healthy_if_the_backlog_is_falling(
    watched: Callable[[QueueDetail], PolledQueue],
) -> None:
    def get_draining_metrics(seconds: float) -> Figures:
        return simulate_constant_depth(max(0.0, 500 - 4 * seconds), 0.0, 1.0)(seconds)

    one = watched(QueueDetail(type="quorum", consumers_counted=False))
    found = one.play(30, get_draining_metrics, count_busy_protocols)
    assert set(list_states(found)[2:]) == {OK}
    assert all(math.isnan(poll["time_lag"]) for poll in found[:24])
    assert found[-1]["time_lag"] == 0
    # Once the other protocols are idle, zero counts are trusted.
    assert list_states(one.play(30, get_draining_metrics, lambda _s: count_busy_protocols(450), 30_000))[-1] == IDLE


def test_steadily_growing_queue_is_reported_as_falling_behind(watched: Callable[[QueueDetail], PolledQueue]) -> None:
    def get_metrics(seconds: float) -> Figures:
        return simulate_constant_depth(3 * seconds)(seconds)

    found = list_states(
        watched(QueueDetail(type="classic", consumers_counted=False)).play(60, get_metrics, count_busy_protocols)
    )
    assert set(found[-10:]) == {BEHIND}
    assert not {STALLED, STOPPED} & set(found)


def test_missing_consumers_are_reported_despite_other_protocol_traffic(
    watched: Callable[[QueueDetail], PolledQueue],
) -> None:
    found = watched(QueueDetail(type="classic")).play(10, simulate_constant_depth(30, 0, 0), count_busy_protocols)
    assert set(list_states(found)[3:]) == {STOPPED}


def test_mqtt_publish_rate_is_unknown(watched: Callable[[QueueDetail], PolledQueue]) -> None:
    """Only departures are counted, which is enough to compute the lag."""

    def get_metrics(seconds: float) -> Figures:
        took = 10.0 * seconds
        return {"ready": 100, "unacked": 0, "consumers": 1, "published": 0, "delivered": took, "acknowledged": took}

    found = watched(QueueDetail(type="classic", consumers_counted=True)).play(30, get_metrics, count_busy_protocols)
    assert all(math.isnan(one["published"]) for one in found)
    assert found[-1]["acknowledged"] == 1_500
    assert set(list_states(found)[3:]) == {OK}
    assert found[-1]["time_lag"] == pytest.approx(10, abs=6)


def test_stream_publish_rate_is_derived_from_its_length(watched: Callable[[QueueDetail], PolledQueue]) -> None:
    """Five messages a second by the stream protocol; retention cuts it once. Its reader keeps up."""

    def get_metrics(seconds: float) -> Figures:
        cut = 200 if seconds > 60 else 0
        return {**simulate_constant_depth(5 * seconds - cut, 0, 1)(seconds), "stream_lag": 3.0}

    read = watched(QueueDetail(type="stream", consumers_counted=False))
    found = read.play(20, get_metrics, lambda s: OtherProtocolCounts(0, 0, 5 * s))
    appended = np.diff([one["published"] for one in found])
    assert sorted(set(appended)) == [0, 25]
    assert list(appended).count(0) == 1
    assert set(list_states(found)[2:]) == {OK}
    assert math.isnan(found[-1]["delivered"])


def make_samples(**of: float) -> tuple[list[bytes], np.ndarray]:
    """Return samples by `PROTOCOL__QUEUE_TYPE` or by protocol."""
    labels = []
    for name in of:
        protocol, _, kind = name.partition("__")
        labels.append(
            f'protocol="{protocol}"'.encode() + (f',queue_type="rabbit_{kind}_queue"'.encode() if kind else b"")
        )
    return labels, np.array(list(of.values()))


def test_node_counters_are_summed_by_protocol() -> None:
    received, delivered = "rabbitmq_global_messages_received_total", "rabbitmq_global_messages_delivered_total"
    nodes = {
        "one": {
            received: make_samples(amqp091=9, amqp10=2, mqtt50=1, stream=40),
            delivered: make_samples(amqp091__classic=9, amqp10__quorum=3, mqtt311__mqtt_qos0=50, stream__stream=7),
        },
        "two": {received: make_samples(amqp10=4), delivered: make_samples(amqp10__stream=1)},
    }
    assert count_non_amqp091_traffic(
        Scrape(at_ms=1, nodes=None, exposed=nodes, asked_counters=True)
    ) == OtherProtocolCounts(7, 3, 8)
    missing = {**nodes, "three": {}}
    assert math.isnan(
        count_non_amqp091_traffic(Scrape(at_ms=1, nodes=None, exposed=missing, asked_counters=True)).entered
    )


def test_consumer_protocol_is_inferred_from_its_channel_name() -> None:
    def make_consumer(queue: str, channel: ChannelDetails | None) -> Consumer:
        return Consumer(queue=QueueRef(vhost="/", name=queue), channel_details=channel)

    named, nameless = ChannelDetails(name="127.0.0.1:1 -> 127.0.0.1:2 (1)"), ChannelDetails(name="")
    consumers = [
        *(make_consumer("old", named), make_consumer("mixed", named), make_consumer("mixed", ChannelDetails())),
        *(make_consumer("mqtt", nameless), make_consumer("untold", None), make_consumer("untold", named)),
    ]
    told = {ObjectName("/", "old"): True, ObjectName("/", "mixed"): False, ObjectName("/", "mqtt"): False}
    assert detect_amqp091_only_queues(consumers) == told


@pytest.mark.parametrize("has_offset", [True, False])
@pytest.mark.parametrize(
    ("lags", "problems"),
    [
        pytest.param([0, 0, 300, 600, 900, 1200, 1500, 0, 0, 0], [5, 6], id="slow"),
        pytest.param([0, 0, 300, 600, 100, 0, 0], [], id="brief"),
        pytest.param([9000, 8000, 7000, 6000, 5000, 4000], [], id="replay"),
        pytest.param([500, 540, 480, 530, 490, 520], [], id="steady"),
    ],
)
def test_a_slow_stream_consumer_is_found_without_an_exported_lag(
    watched: Callable[[QueueDetail], PolledQueue], has_offset: bool, lags: list[int], problems: list[int]
) -> None:
    queue = watched(QueueDetail(type="stream", consumers_counted=not has_offset))
    stream = StreamPositions()
    found = []
    for minute, lag in enumerate(lags):
        end = 10_000 + 600 * minute
        consumer = Subscription(1, "billing", end - lag, lag > 0, *((end - lag, lag) if has_offset else ()))
        stream = update_positions(stream, [consumer], end, NOW + queue.at, lambda: (0, 0))
        queue.inputs = derived_columns.PollInputs(live=not has_offset, stream_positions={0: stream})
        polls = queue.play(4, lambda s: simulate_constant_depth(10_000 + 10 * s, 0, 1)(s), count_idle_protocols, 15_000)
        if polls[-1]["consumer_state"] == BEHIND and not polls[-1]["tentative"]:
            found.append(minute)
    assert found == problems


def test_a_stream_that_has_no_depth_at_first_gets_a_publish_count(
    watched: Callable[[QueueDetail], PolledQueue],
) -> None:
    """The management API lists a new stream before its first statistics."""
    queue = watched(QueueDetail(type="stream"))
    queue.play(1, simulate_constant_depth(math.nan), count_idle_protocols)
    found = queue.play(2, lambda s: simulate_constant_depth(s)(s), count_idle_protocols)
    assert [one["published"] for one in found] == [10, 15]
