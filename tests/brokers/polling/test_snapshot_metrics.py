"""Tests for prefetch, confirm, dead-letter and vhost metrics in snapshots."""

import math
from collections.abc import Mapping
from dataclasses import replace

import msgspec
import numpy as np

from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.types import NodeReport, ObjectMetrics, Samples, Scrape
from brokers.polling.snapshot.counter_source import CounterBaseline
from brokers.registry.details import QueueDetail
from brokers.registry.slots import KnownObject, ObjectName
from tests.brokers.polling.test_snapshot_build import (
    CONSUMERS,
    MANAGEMENT,
    READY,
    RUNNING,
    UNACKED,
    build_test_snapshot,
    make_label_cache,
    make_next_base,
    make_node_samples,
    make_queue_samples,
)

CAPACITY = "rabbitmq_detailed_queue_consumer_capacity"
HEAD = "rabbitmq_detailed_queue_head_message_timestamp"
STREAM_LAG = "rabbitmq_detailed_stream_consumer_max_offset_lag"
UNCONFIRMED = "rabbitmq_detailed_channel_messages_unconfirmed"
CHANNELS = "rabbitmq_channels"


def make_single_node_scrape(families: Mapping[str, Samples]) -> Scrape:
    return Scrape(1000, RUNNING[:1], {"a": families})


def make_channel_samples(*waiting: float) -> Samples:
    return [f'channel="<0.{number}.0>"'.encode() for number in range(len(waiting))], np.array(waiting)


def make_exchange_samples(values: Mapping[str, float], vhost: str = "/", what: str = "published") -> dict[str, Samples]:
    raw = [f'vhost="{vhost}",exchange="{name}"'.encode() for name in values]
    return {f"rabbitmq_detailed_exchange_messages_{what}_total": (raw, np.array(list(values.values()), dtype=float))}


def test_queue_prefetch_is_the_sum_over_consumers() -> None:
    detail = msgspec.json.encode(QueueDetail(prefetch=30, prefetch_consumers=2))
    labels = make_label_cache([("/", "q0"), ("/", "q1"), ("/", "q2")], details={"q0": detail, "q1": detail})
    told = make_node_samples({"q0": 1, "q1": 1, "q2": 1})
    told[CONSUMERS] = make_queue_samples({"q0": 2, "q1": 3, "q2": 0})

    table = build_test_snapshot(make_single_node_scrape(told), labels).frame.table(Kind.QUEUE)

    assert table.value(0, "prefetch") == 30
    # The consumer count changed since the definitions were read, so the prefetch is unknown.
    assert math.isnan(table.value(1, "prefetch"))
    assert math.isnan(table.value(2, "prefetch"))


def test_prefetch_is_reloaded_when_definitions_change() -> None:
    labels = make_label_cache([("/", "q0")])
    told = make_single_node_scrape(make_node_samples({"q0": 1}))
    assert math.isnan(build_test_snapshot(told, labels).frame.table(Kind.QUEUE).value(0, "prefetch"))
    known = labels.directory.by_slot[Kind.QUEUE][0]
    detail = msgspec.json.encode(QueueDetail(prefetch=8, prefetch_consumers=2))
    labels.directory.by_slot[Kind.QUEUE][0] = replace(known, detail=detail)
    labels.directory.revision += 1
    assert build_test_snapshot(told, labels).frame.table(Kind.QUEUE).value(0, "prefetch") == 8


def test_metrics_that_were_not_fetched_are_not_stored() -> None:
    labels = make_label_cache([("/", "q0")])
    bare = build_test_snapshot(make_single_node_scrape(make_node_samples({"q0": 1})), labels)
    asked = build_test_snapshot(
        make_single_node_scrape(
            make_node_samples({"q0": 1})
            | {CAPACITY: make_queue_samples({"q0": 0.5}), STREAM_LAG: make_queue_samples({"q0": 12})}
        ),
        labels,
    )
    assert not {"capacity", "memory", "stream_lag"} & set(bare.frame.table(Kind.QUEUE).columns)
    assert asked.frame.table(Kind.QUEUE).value(0, "capacity") == 0.5
    assert asked.frame.table(Kind.QUEUE).value(0, "stream_lag") == 12
    assert "memory" not in asked.frame.table(Kind.QUEUE).columns


def test_totals_continue_after_a_poll_without_counters() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    counting = make_single_node_scrape(
        make_node_samples({"q0": 1, "q1": 0}, {"q0": 100}, 50) | make_exchange_samples({"amq.topic": 70})
    )
    first = build_test_snapshot(counting, labels)
    bare = make_node_samples({"q0": 1, "q1": 0})
    depth_only = {name: bare[name] for name in (READY, UNACKED)}
    second = build_test_snapshot(
        replace(make_single_node_scrape(depth_only), asked_counters=False), labels, make_next_base(first)
    )
    for kind, name in ((Kind.VHOST, "delivered"), (Kind.VHOST, "published"), (Kind.BROKER, "published")):
        assert math.isnan(second.frame.table(kind).value(0, name)), (kind, name)
    assert math.isnan(second.frame.table(Kind.QUEUE).value(1, "delivered"))
    assert math.isnan(second.frame.table(Kind.EXCHANGE).value(0, "published"))
    assert "consumers" not in second.frame.table(Kind.QUEUE).columns
    assert second.frame.table(Kind.VHOST).value(0, "ready") == 1
    # The base remains the last snapshot that had all counters.
    more = make_single_node_scrape(
        make_node_samples({"q0": 1, "q1": 0}, {"q0": 130}, 60) | make_exchange_samples({"amq.topic": 75})
    )
    third = build_test_snapshot(more, labels, CounterBaseline(first.frame, first.parts, second.frame)).frame
    assert third.table(Kind.VHOST).value(0, "delivered") == 130
    assert third.table(Kind.VHOST).value(0, "published") == 75
    assert third.table(Kind.BROKER).value(0, "published") == 60


def test_stream_lag_is_the_maximum_across_nodes() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    nodes = {
        "a": make_node_samples({"q0": 5, "q1": 0}) | {STREAM_LAG: make_queue_samples({"q0": 3})},
        "b": make_node_samples({}) | {STREAM_LAG: make_queue_samples({"q0": 40})},
    }
    table = build_test_snapshot(Scrape(1000, RUNNING, nodes), labels).frame.table(Kind.QUEUE)
    assert table.value(0, "stream_lag") == 40
    assert math.isnan(table.value(1, "stream_lag"))


def test_timestamp_of_each_queues_first_message_is_collected() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    built = build_test_snapshot(
        make_single_node_scrape(
            make_node_samples({"q0": 1, "q1": 1}) | {HEAD: make_queue_samples({"q0": 1_700_000_000, "q1": math.nan})}
        ),
        labels,
    )
    assert built.heads == {0: 1_700_000_000}
    assert build_test_snapshot(make_single_node_scrape(make_node_samples({"q0": 1})), labels).heads == {}


def test_snapshot_includes_unconfirmed_messages() -> None:
    labels = make_label_cache([("/", "q0")])
    nodes = {
        "a": make_node_samples({"q0": 5}) | {UNCONFIRMED: make_channel_samples(3, 40)},
        "b": make_node_samples({}) | {UNCONFIRMED: make_channel_samples(7)},
    }
    table = build_test_snapshot(Scrape(1000, RUNNING, nodes), labels).frame.table(Kind.BROKER)
    assert (table.value(0, "unconfirmed"), table.value(0, "unconfirmed_highest")) == (50, 40)


def test_unconfirmed_count_is_zero_without_channels() -> None:
    labels = make_label_cache([("/", "q0")])
    busy = build_test_snapshot(
        make_single_node_scrape(make_node_samples({"q0": 1}) | {CHANNELS: ([b""], np.array([4.0]))}), labels
    ).frame.table(Kind.BROKER)
    idle = build_test_snapshot(
        make_single_node_scrape(make_node_samples({"q0": 1}) | {CHANNELS: ([b""], np.array([0.0]))}), labels
    ).frame.table(Kind.BROKER)
    assert math.isnan(busy.value(0, "unconfirmed"))
    assert idle.value(0, "unconfirmed") == 0


def test_dead_letters_are_counted_by_reason() -> None:
    labels = make_label_cache([("/", "q0")])
    told = make_node_samples({"q0": 1})
    for number, reason in enumerate(("rejected", "expired", "maxlen", "delivery_limit"), 1):
        told[f"rabbitmq_global_messages_dead_lettered_{reason}_total"] = (
            [b'queue_type="c",dead_letter_strategy="at_most_once"', b'queue_type="c",dead_letter_strategy="disabled"'],
            np.array([10.0 * number, 7.0]),
        )
    table = build_test_snapshot(make_single_node_scrape(told), labels).frame.table(Kind.BROKER)
    assert table.value(0, "dead_lettered") == 100
    assert table.value(0, "dead_lettered_rejected") == 10
    assert table.value(0, "dead_lettered_delivery_limit") == 40


def test_published_messages_are_summed_per_vhost() -> None:
    labels = make_label_cache([("/", "q0")])
    known = labels.directory.by_slot[Kind.EXCHANGE]
    known[1] = KnownObject(1, "/", "orders", b"{}", 0, None)
    labels.directory.by_name[Kind.EXCHANGE][ObjectName("/", "orders")] = 1

    def poll_exchanges(
        counts: Mapping[str, float], base: CounterBaseline | None = None
    ) -> tuple[CounterBaseline, float, float]:
        told = (
            make_node_samples({"q0": 1})
            | make_exchange_samples(counts)
            | make_exchange_samples(counts, what="confirmed")
        )
        built = build_test_snapshot(make_single_node_scrape(told), labels, base)
        table = built.frame.table(Kind.VHOST)
        return make_next_base(built), table.value(0, "published"), table.value(0, "confirmed")

    base, *first = poll_exchanges({"amq.topic": 5, "orders": 100})
    base, *second = poll_exchanges({"amq.topic": 8, "orders": 120}, base)
    # The exchange was deleted and redeclared, so it counts from zero.
    base, *third = poll_exchanges({"amq.topic": 8, "orders": 4}, base)
    known[1] = replace(known[1], gone_ms=1)
    labels.directory.revision += 1
    base, *fourth = poll_exchanges({"amq.topic": 9}, base)
    assert [first, second, third, fourth] == [[105, 105], [128, 128], [132, 132], [133, 133]]


def test_vhost_counters_are_read_from_management_api() -> None:
    labels = make_label_cache([("/", "q0")])
    told = {"published": 9.0, "confirmed": 4.0, "returned": 1.0, "dropped": 2.0, "delivered": 3.0}
    vhosts = ObjectMetrics([("", "/")], {name: np.array([value]) for name, value in told.items()})
    table = build_test_snapshot(Scrape(1000, RUNNING[:1], vhosts=vhosts), labels, reading=MANAGEMENT).frame.table(
        Kind.VHOST
    )
    assert {name: table.value(0, name) for name in told} == told


def make_uptime_samples(seconds: float) -> dict[str, Samples]:
    return {"rabbitmq_erlang_uptime_seconds": ([b""], np.array([seconds]))}


def test_restart_is_detected_even_if_counters_are_higher() -> None:
    labels = make_label_cache([("/", "q0")], nodes=("a",))
    first = build_test_snapshot(
        make_single_node_scrape(
            make_node_samples({"q0": 0}, {"q0": 100}, 100)
            | make_exchange_samples({"amq.topic": 100})
            | make_uptime_samples(500)
        ),
        labels,
    )
    told = (
        make_node_samples({"q0": 0}, {"q0": 150}, 160)
        | make_exchange_samples({"amq.topic": 170})
        | make_uptime_samples(12)
    )
    then = build_test_snapshot(make_single_node_scrape(told), labels, make_next_base(first)).frame
    assert then.table(Kind.VHOST).value(0, "delivered") == 250
    assert then.table(Kind.VHOST).value(0, "published") == 270
    assert then.table(Kind.BROKER).value(0, "published") == 260


def test_restart_is_detected_even_if_uptime_has_increased() -> None:
    labels = make_label_cache([("/", "q0")], nodes=("a",))
    first = build_test_snapshot(
        make_single_node_scrape(make_node_samples({"q0": 0}, {"q0": 100}) | make_uptime_samples(8)), labels
    )
    again = build_test_snapshot(
        replace(
            make_single_node_scrape(make_node_samples({"q0": 0}, {"q0": 150}) | make_uptime_samples(9)), at_ms=31_000
        ),
        labels,
        make_next_base(first),
    ).frame
    assert again.table(Kind.VHOST).value(0, "delivered") == 250


def test_restart_of_one_node_does_not_inflate_totals() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])

    def make_cluster_scrape(first: Mapping[str, float], second: Mapping[str, float], uptime: float) -> Scrape:
        nodes = {
            "a": make_node_samples({"q0": 0, "q1": 0}, first) | make_uptime_samples(900),
            "b": make_node_samples({}, second) | make_uptime_samples(uptime),
        }
        return Scrape(1000, RUNNING, nodes)

    before = build_test_snapshot(make_cluster_scrape({"q0": 600, "q1": 5}, {"q0": 400}, 800), labels)
    then = build_test_snapshot(
        make_cluster_scrape({"q0": 610, "q1": 9}, {"q0": 7}, 10), labels, make_next_base(before)
    ).frame
    # The node counted 7 since its restart. The other node's increase on that queue is hidden by the lost counts.
    assert then.table(Kind.VHOST).value(0, "delivered") == 1005 + 7 + 4
    again = build_test_snapshot(
        make_cluster_scrape({"q0": 620, "q1": 9}, {"q0": 8}, 15), labels, CounterBaseline(then, None, then)
    )
    assert again.frame.table(Kind.VHOST).value(0, "delivered") == 1016


def test_single_node_restart_is_detected_without_prometheus() -> None:
    labels = make_label_cache([("/", "q0")], nodes=("a",))

    def make_scrape(delivered: float, uptime_s: float) -> Scrape:
        vhosts = ObjectMetrics([("", "/")], {"delivered": np.array([delivered])})
        return Scrape(1000, (NodeReport("a", running=True, uptime_s=uptime_s),), vhosts=vhosts)

    first = build_test_snapshot(make_scrape(100, 500), labels, reading=MANAGEMENT)
    then = build_test_snapshot(make_scrape(130, 4), labels, make_next_base(first), MANAGEMENT)
    later = build_test_snapshot(make_scrape(135, 9), labels, make_next_base(then), MANAGEMENT)
    values = [built.frame.table(Kind.VHOST).value(0, "delivered") for built in (first, then, later)]
    assert values == [100, 230, 235]
