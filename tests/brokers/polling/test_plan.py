"""Tests for planning polls from a broker's capabilities and size."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.metrics.series.metrics import METRICS, Kind
from brokers.polling.pacing import reasons
from brokers.polling.pacing.plan import CounterApi, PollingCapabilities, PollPlan
from brokers.polling.pacing.plan import build_poll_plan as planned
from brokers.polling.pacing.plan_descriptions import add_descriptions_to_poll_plan, get_metric_intervals
from brokers.polling.pacing.poll_schedule import Tier

NODES = {"rabbit@a": "http://a:15692", "rabbit@b": "http://b:15692"}
NEW = PollingCapabilities("4.0.5", NODES, counters_exposed=True)
OLD = PollingCapabilities("3.10.8", NODES)
BARE = PollingCapabilities("4.0.5", {}, prometheus_missing="There is no Prometheus here.")


def build_plan(abilities: PollingCapabilities, objects: int = 20) -> PollPlan:
    return add_descriptions_to_poll_plan(planned(abilities, objects, 5000), abilities)


def test_rabbitmq_4_is_polled_through_prometheus() -> None:
    chosen = build_plan(NEW)
    assert chosen.source is CounterApi.PROMETHEUS
    assert (chosen.queues, chosen.exchanges, chosen.vhosts, chosen.overview) == (None,) * 4
    assert chosen.families[Tier.DEPTH] == ("queue_coarse_metrics", "vhost_status")
    assert "queue_delivery_metrics" in chosen.families[Tier.COUNTERS]
    assert chosen.plain is Tier.COUNTERS
    assert chosen.nodes
    assert chosen.unknown == {}
    assert Tier.LISTS not in chosen.tiers
    assert any("2 nodes" in detail for detail in chosen.details)


def test_rabbitmq_3_counters_come_from_the_management_api() -> None:
    chosen = build_plan(OLD)
    assert chosen.source is CounterApi.MIXED
    assert (chosen.queues, chosen.exchanges, chosen.vhosts) == (Tier.LISTS, Tier.LISTS, Tier.COUNTERS)
    assert Tier.COUNTERS not in chosen.families
    assert "3.10.8" in chosen.unknown["exchange.confirmed"]
    assert "queue.published" not in chosen.unknown


@pytest.mark.parametrize("abilities", [NEW, OLD, BARE])
def test_missing_stream_lag_has_an_explanation(abilities: PollingCapabilities) -> None:
    chosen = planned(abilities, 20, 5000, channels=5000)
    said = add_descriptions_to_poll_plan(chosen, abilities, streams=False).unknown
    assert said["queue.stream_lag"] == "The broker has no streams."
    for streams in (True, None):
        told = add_descriptions_to_poll_plan(chosen, abilities, streams=streams).unknown
        assert told.pop("queue.stream_lag") != said["queue.stream_lag"]
        assert told == {name: why for name, why in said.items() if name != "queue.stream_lag"}


def test_management_api_is_polled_if_prometheus_is_unavailable() -> None:
    chosen = build_plan(BARE)
    assert chosen.source is CounterApi.MANAGEMENT
    assert chosen.overview
    assert chosen.queues is Tier.DEPTH
    assert set(chosen.tiers) == {Tier.DEPTH, Tier.COUNTERS, Tier.LISTS}
    assert "There is no Prometheus here." in chosen.unknown["broker.dead_lettered"]
    assert "There is no Prometheus here." in chosen.unknown["queue.stream_lag"]
    assert "There is no Prometheus here." in chosen.details


def test_forbidden_endpoints_are_skipped_with_a_reason() -> None:
    refused = dict.fromkeys(("/api/queues", "/api/nodes", "/api/vhosts", "/api/exchanges", "/api/overview"), "No.")
    chosen = build_plan(PollingCapabilities("4.0.5", {}, refused=refused))
    assert (chosen.queues, chosen.exchanges, chosen.vhosts, chosen.overview) == (None,) * 4
    assert not chosen.nodes
    for name in ("queue.ready", "queue.published", "vhost.ready", "vhost.published", "node.memory_used"):
        assert chosen.unknown[name] == "No."
    assert chosen.unknown["broker.published"] == "No."


def test_counters_the_broker_does_not_report_have_an_explanation() -> None:
    chosen = build_plan(PollingCapabilities("2.4", {}, counts=False, counts_missing="It does not report."))
    assert chosen.unknown["queue.redelivered"] == "It does not report."
    assert not chosen.reading.counted


@given(
    st.booleans(),
    st.booleans(),
    st.sets(st.sampled_from([reasons.NODES, reasons.QUEUES, reasons.VHOSTS, reasons.EXCHANGES, reasons.OVERVIEW])),
    st.sampled_from([10, 10_000, 200_000]),
)
def test_explanations_refer_only_to_existing_metrics(
    exposed: bool, counted: bool, refused: set[str], objects: int
) -> None:
    chosen = build_plan(
        PollingCapabilities("4.0.5", NODES if exposed else {}, counts=counted, refused=dict.fromkeys(refused, "No.")),
        objects,
    )
    there = {f"{kind}.{metric.name}" for kind, metrics in METRICS.items() for metric in metrics}
    assert set(chosen.unknown) <= there
    assert all(chosen.unknown.values())
    assert set(get_metric_intervals(chosen)) <= there
    lost = reasons.explain_poll_failures(dict.fromkeys(refused, "No."), ["rabbit@a"], exposed=exposed)
    assert set(lost) <= there


@pytest.mark.parametrize(
    ("silent", "says"),
    [
        (["a"], "a didn't respond, so cluster totals are incomplete."),
        (["a", "b", "c"], "a, b and c didn't respond, so cluster totals are incomplete."),
    ],
)
def test_explanation_mentions_the_unresponsive_nodes(silent: list[str], says: str) -> None:
    lost = reasons.explain_poll_failures({}, silent, exposed=True)
    assert lost["broker.ready"] == lost["vhost.published"] == says
    assert "broker.nodes_running" not in lost
    assert not any(name.startswith(f"{Kind.QUEUE}.") for name in lost)


def test_rarely_polled_metrics_report_their_poll_interval() -> None:
    chosen = build_plan(OLD, 10_000)
    assert "3.10.8" in chosen.unknown["queue.published"]
    assert "every 2 min" in chosen.unknown["queue.published"]
    assert "every 60 s" in chosen.unknown["queue.consumers"]
    assert "every 6.7 min" in chosen.unknown["queue.capacity"]
    told = get_metric_intervals(chosen)
    assert (told["queue.published"], told["broker.published"], told["queue.capacity"]) == (120_000, 60_000, 400_000)
    assert "queue.ready" not in told
