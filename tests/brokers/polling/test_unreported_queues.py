"""Tests that missing or impossible queue metrics are unknown, not zero."""

import math

import numpy as np

from brokers.metrics.series.metrics import Kind
from brokers.polling.responses.types import ObjectMetrics, Scrape
from brokers.registry.slots import KnownObject
from tests.brokers.polling.test_snapshot_build import (
    MANAGEMENT,
    READY,
    RUNNING,
    build_test_snapshot,
    make_label_cache,
    make_next_base,
    make_node_samples,
    make_queue_samples,
)

QUORUM = b'{"type":"quorum"}'
CAPACITY = "rabbitmq_detailed_queue_consumer_capacity"


def test_existing_queue_without_metrics_stays_listed() -> None:
    labels = make_label_cache([("/", "told"), ("/", "ledger"), ("/", "reply")], details={"ledger": QUORUM})
    built = build_test_snapshot(Scrape(1000, RUNNING, {"a": make_node_samples({"told": 5}), "b": {}}), labels)
    queues = built.frame.table(Kind.QUEUE)
    assert queues.slots.tolist() == [0, 1]  # `reply` is not in the definitions
    assert queues.value(0, "ready") == 5
    assert math.isnan(queues.value(1, "ready"))
    assert math.isnan(queues.value(1, "delivered"))
    vhost = built.frame.table(Kind.VHOST)
    assert (vhost.value(0, "queues"), vhost.value(0, "ready")) == (2, 5)
    ledger = labels.directory.by_slot[Kind.QUEUE][1]
    labels.directory.by_slot[Kind.QUEUE][1] = KnownObject(1, ledger.vhost, ledger.name, QUORUM, 0, 900)
    labels.directory.revision += 1
    assert build_test_snapshot(
        Scrape(2000, RUNNING, {"a": make_node_samples({"told": 5}), "b": {}}), labels
    ).frame.table(Kind.QUEUE).slots.tolist() == [0]


def test_definitions_are_refreshed_once_when_metrics_disappear() -> None:
    labels = make_label_cache([("/", "told"), ("/", "ledger")], details={"ledger": QUORUM})
    first = build_test_snapshot(
        Scrape(1000, RUNNING, {"a": make_node_samples({"told": 5, "ledger": 7}), "b": {}}), labels
    )
    second = build_test_snapshot(
        Scrape(2000, RUNNING, {"a": make_node_samples({"told": 5}), "b": {}}), labels, make_next_base(first)
    )
    third = build_test_snapshot(
        Scrape(3000, RUNNING, {"a": make_node_samples({"told": 5}), "b": {}}), labels, make_next_base(second)
    )
    assert (first.missing, second.missing, third.missing) == (False, True, False)


def test_queue_missing_from_management_list_stays_listed() -> None:
    labels = make_label_cache([("/", "told"), ("/", "ledger")], details={"ledger": QUORUM})
    figures = ObjectMetrics([("/", "told")], {"ready": np.array([5.0])})
    queues = build_test_snapshot(Scrape(1000, RUNNING, queues=figures), labels, reading=MANAGEMENT).frame.table(
        Kind.QUEUE
    )
    assert queues.slots.tolist() == [0, 1]
    assert math.isnan(queues.value(1, "ready"))


def test_negative_values_make_totals_unknown() -> None:
    labels = make_label_cache([("/", "q0"), ("/", "q1")])
    snapshot = build_test_snapshot(
        Scrape(1000, RUNNING, {"a": make_node_samples({"q0": -7, "q1": 3}), "b": {}}), labels
    ).frame
    assert math.isnan(snapshot.table(Kind.QUEUE).value(0, "ready"))
    assert snapshot.table(Kind.QUEUE).value(1, "ready") == 3
    for kind in (Kind.VHOST, Kind.BROKER):
        assert math.isnan(snapshot.table(kind).value(0, "ready"))


def test_quorum_consumer_capacity_is_unknown_on_newer_rabbitmq() -> None:
    labels = make_label_cache([("/", "claims"), ("/", "old")], details={"claims": QUORUM, "old": b'{"type":"classic"}'})
    told = {READY: make_queue_samples({"claims": 0, "old": 0}), CAPACITY: make_queue_samples({"claims": 0, "old": 0})}
    for version, unknown in (("4.3.1", True), ("4.2.4", False), ("", False)):
        queues = build_test_snapshot(Scrape(1000, RUNNING[:1], {"a": told}), labels, version=version).frame.table(
            Kind.QUEUE
        )
        assert math.isnan(queues.value(0, "capacity")) is unknown
        assert queues.value(1, "capacity") == 0
