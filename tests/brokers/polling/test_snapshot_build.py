"""Tests for building a snapshot from node responses."""

import math
from collections.abc import Mapping

import numpy as np
import pytest

from brokers.metrics.series.metrics import METRICS, Kind
from brokers.metrics.series.rates import compute_rates
from brokers.polling.responses.types import NodeReport, ObjectMetrics, Samples, Scrape
from brokers.polling.snapshot.build import BuiltSnapshot, build_snapshot
from brokers.polling.snapshot.counter_source import CounterBaseline, CounterSource
from brokers.polling.snapshot.labels import LabelCache
from brokers.registry.slots import KnownObject, ObjectIndex, ObjectName
from tests.support.cases import all_cases

PROMETHEUS = CounterSource("prometheus", counters_exposed=True)
MANAGEMENT = CounterSource("management", counters_exposed=False)
READY = "rabbitmq_detailed_queue_messages_ready"
UNACKED = "rabbitmq_detailed_queue_messages_unacked"
CONSUMERS = "rabbitmq_detailed_queue_consumers"
DELIVERED = "rabbitmq_detailed_queue_messages_delivered_ack_total"
FETCHED = "rabbitmq_detailed_queue_get_ack_total"
INTO = "rabbitmq_detailed_queue_exchange_messages_published_total"
RECEIVED = "rabbitmq_global_messages_received_total"


def make_label_cache(
    queues: list[tuple[str, str]], nodes: tuple[str, ...] = ("a", "b"), details: Mapping[str, bytes] | None = None
) -> LabelCache:
    """Return a label cache for these queues, their vhosts and the nodes, with slots in the given order."""
    directory = ObjectIndex(1, revision=1)
    vhosts = list(dict.fromkeys(vhost for vhost, _ in queues))
    names = {
        Kind.QUEUE: [ObjectName(*queue) for queue in queues],
        Kind.VHOST: [ObjectName("", vhost) for vhost in vhosts],
        Kind.NODE: [ObjectName("", node) for node in nodes],
        Kind.EXCHANGE: [ObjectName("/", "amq.topic")],
    }
    for kind, found in names.items():
        directory.by_name[kind] = {name: slot for slot, name in enumerate(found)}
        directory.by_slot[kind] = {
            slot: KnownObject(slot, name.vhost, name.name, (details or {}).get(name.name, b"{}"), 0, None)
            for slot, name in enumerate(found)
        }
    return LabelCache(directory)


def make_queue_samples(values: Mapping[str, float], vhost: str = "/") -> Samples:
    return [f'vhost="{vhost}",queue="{name}"'.encode() for name in values], np.array(list(values.values()), dtype=float)


def make_node_samples(
    ready: Mapping[str, float], delivered: Mapping[str, float] | None = None, received: float = 0.0
) -> dict[str, Samples]:
    return {
        READY: make_queue_samples(ready),
        UNACKED: make_queue_samples(dict.fromkeys(ready, 1.0)),
        CONSUMERS: make_queue_samples(dict.fromkeys(ready, 2.0)),
        DELIVERED: make_queue_samples(delivered or {}),
        RECEIVED: ([b'protocol="amqp091"', b'protocol="stream"'], np.array([received, 0.0])),
        "rabbitmq_connections": ([b""], np.array([3.0])),
    }


RUNNING = (NodeReport("a", running=True), NodeReport("b", running=True))


def build_test_snapshot(
    scrape: Scrape,
    labels: LabelCache,
    base: CounterBaseline | None = None,
    reading: CounterSource = PROMETHEUS,
    version: str = "4.0.5",
) -> BuiltSnapshot:
    return build_snapshot(scrape, labels, base or CounterBaseline(), reading, version)


def make_next_base(built: BuiltSnapshot) -> CounterBaseline:
    return CounterBaseline(built.frame, built.parts, built.frame)


def test_queue_metrics_are_summed_across_nodes() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    scrape = Scrape(
        1000,
        RUNNING,
        {"a": make_node_samples({"q0": 5}, {"q1": 4}, 10), "b": make_node_samples({"q1": 7}, {"q1": 6}, 20)},
    )
    snapshot = build_test_snapshot(scrape, labels).frame
    assert snapshot.complete
    assert snapshot.table(Kind.QUEUE).column("ready").tolist() == [5, 7]
    # Channels on both nodes delivered from q1. None delivered from q0, which counts as zero.
    assert snapshot.table(Kind.QUEUE).column("delivered").tolist() == [0, 10]
    assert snapshot.table(Kind.VHOST).column("ready").tolist() == [12]
    broker = snapshot.table(Kind.BROKER)
    assert (broker.value(0, "ready"), broker.value(0, "unacked"), broker.value(0, "consumers")) == (12, 2, 4)
    assert (broker.value(0, "published"), broker.value(0, "connections"), broker.value(0, "queues")) == (30, 6, 2)
    assert snapshot.table(Kind.NODE).column("leaders").tolist() == [1, 1]


def test_snapshot_has_only_registered_metrics() -> None:
    labels = make_label_cache([("/", "q0")])
    snapshot = build_test_snapshot(
        Scrape(1000, RUNNING, {"a": make_node_samples({"q0": 5}), "b": make_node_samples({})}), labels
    ).frame
    for kind, table in snapshot.tables.items():
        assert set(table.columns) <= {metric.name for metric in METRICS[kind]}, kind


def test_queues_on_an_unresponsive_node_stay_listed() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    whole = build_test_snapshot(
        Scrape(
            1000,
            RUNNING,
            {"a": make_node_samples({"q0": 5}, received=10), "b": make_node_samples({"q1": 7}, received=20)},
        ),
        labels,
    )
    part = build_test_snapshot(
        Scrape(6000, RUNNING, {"a": make_node_samples({"q0": 6}, received=11)}, silent=("b",)),
        labels,
        make_next_base(whole),
    )
    snapshot = part.frame
    assert not snapshot.complete
    queues = snapshot.table(Kind.QUEUE)
    assert queues.slots.tolist() == [0, 1]
    assert queues.value(0, "ready") == 6
    for slot, metric in ((1, "ready"), (1, "consumers"), (0, "delivered"), (1, "delivered")):
        assert math.isnan(queues.value(slot, metric)), (slot, metric)
    for metric in ("ready", "published", "connections", "queues"):
        assert math.isnan(snapshot.table(Kind.BROKER).value(0, metric)), metric
    assert math.isnan(snapshot.table(Kind.VHOST).value(0, "ready"))
    # The base remains the last complete snapshot, so no counts are lost when the node responds again.
    again = build_test_snapshot(
        Scrape(
            11_000,
            RUNNING,
            {"a": make_node_samples({"q0": 6}, received=15), "b": make_node_samples({"q1": 9}, received=26)},
        ),
        labels,
        CounterBaseline(whole.frame, whole.parts, snapshot),
    )
    assert again.frame.table(Kind.BROKER).value(0, "published") == 41
    assert again.frame.table(Kind.BROKER).value(0, "ready") == 15


def test_totals_are_unknown_while_a_node_is_down() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    whole = build_test_snapshot(
        Scrape(
            1000,
            RUNNING,
            {"a": make_node_samples({"q0": 5}, received=10), "b": make_node_samples({"q1": 7}, received=20)},
        ),
        labels,
    )
    nodes = (NodeReport("a", running=True), NodeReport("b", running=False))
    down = build_test_snapshot(
        Scrape(6000, nodes, {"a": make_node_samples({"q0": 6}, received=12)}), labels, make_next_base(whole)
    ).frame
    assert down.complete
    assert down.table(Kind.QUEUE).slots.tolist() == [0, 1]
    assert math.isnan(down.table(Kind.QUEUE).value(1, "ready"))
    broker = down.table(Kind.BROKER)
    assert math.isnan(broker.value(0, "ready"))
    assert (broker.value(0, "published"), broker.value(0, "nodes_running")) == (32, 1)


@all_cases(
    "second_node, detail, incomplete",
    [
        (NodeReport("b", running=False), b'{"state":"running"}', True),
        (NodeReport("b", running=True, uptime_s=10), b'{"state":"running"}', True),
        (NodeReport("b", running=True), b'{"state":"crashed"}', True),
        (NodeReport("b", running=True), b'{"state":"running"}', False),  # just declared or deleted
        (NodeReport("b", running=False), b'{"type":"stream"}', False),
    ],
)
def test_unavailable_queue_does_not_affect_totals_of_other_vhosts(
    second_node: NodeReport, detail: bytes, incomplete: bool
) -> None:
    labels = make_label_cache([("/", "q0"), ("other", "q1")], details={"q1": detail})
    snapshot = build_test_snapshot(
        Scrape(1000, (RUNNING[0], second_node), {"a": make_node_samples({"q0": 6})}), labels
    ).frame
    assert snapshot.table(Kind.VHOST).value(0, "ready") == 6
    for name in ("ready", "unacked"):
        assert math.isnan(snapshot.table(Kind.VHOST).value(1, name)) is incomplete
        assert math.isnan(snapshot.table(Kind.BROKER).value(0, name)) is incomplete


def test_partial_overview_total_is_ignored_if_a_node_is_down() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    queues = ObjectMetrics([("/", "q0"), ("/", "q1")], {name: np.array([6, np.nan]) for name in ("ready", "unacked")})
    nodes = (RUNNING[0], NodeReport("b", running=False))
    snapshot = build_test_snapshot(
        Scrape(1000, nodes, queues=queues, overview={"ready": 6}), labels, reading=MANAGEMENT
    ).frame
    assert math.isnan(snapshot.table(Kind.BROKER).value(0, "ready"))


def test_queue_reported_by_no_node_is_dropped() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    whole = build_test_snapshot(
        Scrape(1000, RUNNING, {"a": make_node_samples({"q0": 5}), "b": make_node_samples({"q1": 7})}), labels
    )
    then = build_test_snapshot(
        Scrape(6000, RUNNING, {"a": make_node_samples({"q0": 5}), "b": make_node_samples({})}),
        labels,
        make_next_base(whole),
    ).frame
    assert then.table(Kind.QUEUE).slots.tolist() == [0]
    assert then.table(Kind.BROKER).value(0, "ready") == 5


def test_vhost_counters_survive_queue_deletion_and_restart() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    first = build_test_snapshot(
        Scrape(
            1000,
            RUNNING,
            {"a": make_node_samples({"q0": 0, "q1": 0}, {"q0": 100, "q1": 50}), "b": make_node_samples({})},
        ),
        labels,
    )
    assert first.frame.table(Kind.VHOST).value(0, "delivered") == 150
    deleted = build_test_snapshot(
        Scrape(6000, RUNNING, {"a": make_node_samples({"q0": 0}, {"q0": 110}), "b": make_node_samples({})}),
        labels,
        make_next_base(first),
    )
    assert deleted.frame.table(Kind.VHOST).value(0, "delivered") == 160
    restarted = build_test_snapshot(
        Scrape(11_000, RUNNING, {"a": make_node_samples({"q0": 0}, {"q0": 3}), "b": make_node_samples({})}),
        labels,
        make_next_base(deleted),
    )
    assert restarted.frame.table(Kind.VHOST).value(0, "delivered") == 163


def test_leaders_value_is_used_if_two_nodes_report_a_queue() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")], details={"q0": b'{"node":"b"}'})
    built = build_test_snapshot(
        Scrape(1000, RUNNING, {"a": make_node_samples({"q0": 5, "q1": 1}), "b": make_node_samples({"q0": 7, "q1": 1})}),
        labels,
    )
    queues = built.frame.table(Kind.QUEUE)
    assert queues.value(0, "ready") == 7
    assert math.isnan(queues.value(1, "ready"))
    assert built.contested == (0, 1)


def test_snapshot_is_built_from_management_api_alone() -> None:
    labels = make_label_cache([("/", "q0"), ("v2", "q1")], nodes=("a",))
    figures = ObjectMetrics(
        [("v2", "q1"), ("/", "q0"), ("v2", "q1")],
        {
            "ready": np.array([7.0, 5.0, 7.0]),
            "unacked": np.array([0.0, 1.0, 0.0]),
            "published": np.array([9.0, 8.0, 9.0]),
        },
    )
    vhosts = ObjectMetrics([("", "/"), ("", "v2")], {"published": np.array([80.0, 90.0])})
    scrape = Scrape(
        1000, RUNNING, None, queues=figures, vhosts=vhosts, overview={"published": 170.0, "connections": 4.0}
    )
    first = build_test_snapshot(scrape, labels, reading=MANAGEMENT)
    assert first.frame.table(Kind.QUEUE).column("ready").tolist() == [5, 7]
    assert first.frame.table(Kind.BROKER).value(0, "ready") == 12
    assert first.frame.table(Kind.BROKER).value(0, "connections") == 4
    assert first.frame.table(Kind.BROKER).value(0, "published") == 170
    assert first.frame.table(Kind.VHOST).column("published").tolist() == [80, 90]
    assert math.isnan(first.frame.table(Kind.BROKER).value(0, "dead_lettered"))
    # After a restart resets the statistics, the new counts are added to the totals.
    again = Scrape(
        6000,
        RUNNING,
        None,
        queues=figures,
        vhosts=ObjectMetrics([("", "/"), ("", "v2")], {"published": np.array([3.0, 91.0])}),
        overview={"published": 4.0},
    )
    second = build_test_snapshot(again, labels, make_next_base(first), MANAGEMENT).frame
    assert second.table(Kind.VHOST).column("published").tolist() == [83, 91]
    assert second.table(Kind.BROKER).value(0, "published") == 174


def test_totals_have_a_gap_when_the_management_api_counter_drops() -> None:
    labels = make_label_cache([("/", "q0")])

    def make_scrape(at_ms: int, published: float) -> Scrape:
        vhosts = ObjectMetrics([("", "/")], {"published": np.array([published])})
        return Scrape(at_ms, RUNNING, None, vhosts=vhosts, overview={"published": published})

    built = build_test_snapshot(make_scrape(1000, 100e6), labels, reading=MANAGEMENT)
    for at_ms, published, total in ((6000, 60e6, math.nan), (11_000, 60e6, 0), (16_000, 60e6 + 5, 5)):
        built = build_test_snapshot(make_scrape(at_ms, published), labels, make_next_base(built), MANAGEMENT)
        for kind in (Kind.VHOST, Kind.BROKER):
            assert built.frame.table(kind).value(0, "published") == pytest.approx(total, nan_ok=True)


def test_unfetched_consumer_counts_are_not_stored() -> None:
    labels = make_label_cache([("/", "q0"), ("empty", "none")])
    told = {name: samples for name, samples in make_node_samples({"q0": 5}).items() if name != CONSUMERS}
    vhosts = build_test_snapshot(Scrape(1000, RUNNING[:1], {"a": told}), labels).frame.table(Kind.VHOST)
    assert "consumers" not in vhosts.columns
    assert vhosts.value(0, "ready") == 5


def test_stale_uptime_is_not_mistaken_for_a_restart() -> None:
    labels = make_label_cache([("/", "q0")], nodes=("a",))
    uptime = {"rabbitmq_erlang_uptime_seconds": ([b""], np.array([500.0]))}
    vhosts = ObjectMetrics([("", "/")], {"published": np.array([1e6])})
    mixed = CounterSource("prometheus and management", counters_exposed=False)
    seen = (NodeReport("a", running=True, uptime_s=480.0),)
    first = build_test_snapshot(
        Scrape(1000, seen, {"a": make_node_samples({"q0": 5}) | uptime}, vhosts=vhosts), labels, reading=mixed
    )
    second = build_test_snapshot(
        Scrape(6000, seen, {"a": make_node_samples({"q0": 5})}, vhosts=vhosts), labels, make_next_base(first), mixed
    )
    assert second.frame.table(Kind.VHOST).value(0, "published") == 1e6


def test_rates_are_unknown_at_each_switch_between_prometheus_and_management_api() -> None:
    labels = make_label_cache([("/", "q0")])
    times_ms = np.arange(1, 7) * 10_000
    sources = (PROMETHEUS, PROMETHEUS, MANAGEMENT, MANAGEMENT, PROMETHEUS, PROMETHEUS)
    base = CounterBaseline()
    totals = []
    for at_ms, source in zip(times_ms.tolist(), sources, strict=True):
        count = at_ms // 1000
        if source is PROMETHEUS:
            samples = {"a": make_node_samples({"q0": 0}, {"q0": count}, count), "b": make_node_samples({})}
            scrape = Scrape(at_ms, RUNNING, samples)
        else:
            delivered = {"delivered": np.array([5e6 + count])}
            queues = ObjectMetrics([("/", "q0")], delivered)
            vhosts = ObjectMetrics([("", "/")], delivered)
            scrape = Scrape(at_ms, RUNNING, None, queues=queues, vhosts=vhosts, overview={"published": 5e6 + count})
        built = build_test_snapshot(scrape, labels, base, source)
        base = make_next_base(built)
        table = built.frame.table
        totals.append((table(Kind.VHOST).value(0, "delivered"), table(Kind.BROKER).value(0, "published")))

    rates = compute_rates(times_ms, np.array(totals).T, 60_000)

    np.testing.assert_array_equal(rates, [[np.nan, 1] * 3] * 2)


def test_unreadable_vhost_has_unknown_metrics() -> None:
    labels = make_label_cache([("/", "q0"), ("closed", "q1")], details={"closed": b'{"readable":false}'})
    figures = ObjectMetrics([("/", "q0")], {"ready": np.array([5.0])})
    snapshot = build_test_snapshot(
        Scrape(1000, RUNNING, None, queues=figures, overview={"ready": 20.0}), labels, reading=MANAGEMENT
    ).frame
    assert math.isnan(snapshot.table(Kind.VHOST).value(1, "ready"))
    # The overview counts every vhost.
    assert snapshot.table(Kind.BROKER).value(0, "ready") == 20


def test_dropped_messages_are_not_counted_as_dead_letters() -> None:
    labels = make_label_cache([("/", "q0")], nodes=("a",))
    one = make_node_samples({"q0": 5})
    for reason in ("maxlen", "expired", "rejected", "delivery_limit"):
        one[f"rabbitmq_global_messages_dead_lettered_{reason}_total"] = (
            [
                b'queue_type="rabbit_classic_queue",dead_letter_strategy="at_most_once"',
                b'queue_type="rabbit_classic_queue",dead_letter_strategy="disabled"',
            ],
            np.array([2.0, 100.0]),
        )
    snapshot = build_test_snapshot(Scrape(1000, (NodeReport("a", running=True),), {"a": one}), labels).frame
    assert snapshot.table(Kind.BROKER).value(0, "dead_lettered") == 8


def test_empty_scrape_gives_an_empty_snapshot() -> None:
    labels = LabelCache(ObjectIndex(1))
    snapshot = build_test_snapshot(Scrape(1000, (), {}), labels).frame
    assert snapshot.table(Kind.BROKER).value(0, "ready") == 0
    assert len(snapshot.table(Kind.QUEUE).slots) == 0
