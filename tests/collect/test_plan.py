"""What is asked of a broker follows from what it can do and from its size; what can't be had has its reason."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.collect.pacing import reasons
from brokers.collect.pacing.plan import Abilities, CountedBy, PollPlan
from brokers.collect.pacing.plan import plan as planned
from brokers.collect.pacing.plan_words import cadences, explained
from brokers.collect.pacing.poll_schedule import Tier
from brokers.series.metrics import METRICS, Kind

NODES = {"rabbit@a": "http://a:15692", "rabbit@b": "http://b:15692"}
NEW = Abilities("4.0.5", NODES, counters_exposed=True)
OLD = Abilities("3.10.8", NODES)
BARE = Abilities("4.0.5", {}, prometheus_missing="There is no Prometheus here.")


def plan(abilities: Abilities, objects: int = 20) -> PollPlan:
    return explained(planned(abilities, objects, 5000), abilities)


def test_it_asks_prometheus_alone_where_that_counts_everything() -> None:
    chosen = plan(NEW)
    assert chosen.source is CountedBy.PROMETHEUS
    assert (chosen.queues, chosen.exchanges, chosen.vhosts, chosen.overview) == (None,) * 4
    assert chosen.families[Tier.DEPTH] == ("queue_coarse_metrics", "vhost_status")
    assert "queue_delivery_metrics" in chosen.families[Tier.COUNTERS]
    assert chosen.plain is Tier.COUNTERS
    assert chosen.nodes
    assert chosen.unknown == {}
    assert Tier.LISTS not in chosen.tiers
    assert any("2 nodes" in sentence for sentence in chosen.sentences)


def test_it_asks_the_management_api_for_counters_up_to_3_13() -> None:
    chosen = plan(OLD)
    assert chosen.source is CountedBy.MIXED
    assert (chosen.queues, chosen.exchanges, chosen.vhosts) == (Tier.LISTS, Tier.LISTS, Tier.COUNTERS)
    assert Tier.COUNTERS not in chosen.families
    assert "3.10.8" in chosen.unknown["exchange.confirmed"]
    assert "queue.published" not in chosen.unknown


@pytest.mark.parametrize("abilities", [NEW, OLD, BARE])
def test_it_says_that_a_broker_has_no_streams_rather_than_that_their_lag_is_not_due(abilities: Abilities) -> None:
    chosen = planned(abilities, 20, 5000, channels=5000)
    said = explained(chosen, abilities, streams=False).unknown
    assert said["queue.stream_lag"] == "The broker has no streams."
    for streams in (True, None):
        told = explained(chosen, abilities, streams=streams).unknown
        assert told.pop("queue.stream_lag") != said["queue.stream_lag"]
        assert told == {name: why for name, why in said.items() if name != "queue.stream_lag"}


def test_it_asks_the_management_api_for_all_where_there_is_no_prometheus() -> None:
    chosen = plan(BARE)
    assert chosen.source is CountedBy.MANAGEMENT
    assert chosen.overview
    assert chosen.queues is Tier.DEPTH
    assert set(chosen.tiers) == {Tier.DEPTH, Tier.COUNTERS, Tier.LISTS}
    assert "There is no Prometheus here." in chosen.unknown["broker.dead_lettered"]
    assert "There is no Prometheus here." in chosen.unknown["queue.stream_lag"]
    assert "There is no Prometheus here." in chosen.sentences


def test_it_does_not_ask_for_what_was_refused_and_says_what_that_costs() -> None:
    refused = dict.fromkeys(("/api/queues", "/api/nodes", "/api/vhosts", "/api/exchanges", "/api/overview"), "No.")
    chosen = plan(Abilities("4.0.5", {}, refused=refused))
    assert (chosen.queues, chosen.exchanges, chosen.vhosts, chosen.overview) == (None,) * 4
    assert not chosen.nodes
    for name in ("queue.ready", "queue.published", "vhost.ready", "vhost.published", "node.memory_used"):
        assert chosen.unknown[name] == "No."
    assert chosen.unknown["broker.published"] == "No."


def test_it_tells_why_a_server_of_another_make_has_no_counts() -> None:
    chosen = plan(Abilities("2.4", {}, counts=False, counts_missing="It does not report."))
    assert chosen.unknown["queue.redelivered"] == "It does not report."
    assert not chosen.reading.counted


@given(
    st.booleans(),
    st.booleans(),
    st.sets(st.sampled_from([reasons.NODES, reasons.QUEUES, reasons.VHOSTS, reasons.EXCHANGES, reasons.OVERVIEW])),
    st.sampled_from([10, 10_000, 200_000]),
)
def test_it_gives_reasons_only_for_figures_that_there_are(
    exposed: bool, counted: bool, refused: set[str], objects: int
) -> None:
    chosen = plan(
        Abilities("4.0.5", NODES if exposed else {}, counts=counted, refused=dict.fromkeys(refused, "No.")),
        objects,
    )
    there = {f"{kind}.{metric.name}" for kind, metrics in METRICS.items() for metric in metrics}
    assert set(chosen.unknown) <= there
    assert all(chosen.unknown.values())
    assert set(cadences(chosen)) <= there
    lost = reasons.now(dict.fromkeys(refused, "No."), ["rabbit@a"], exposed=exposed)
    assert set(lost) <= there


@pytest.mark.parametrize(
    ("silent", "says"),
    [
        (["a"], "a didn't respond, so cluster totals are incomplete."),
        (["a", "b", "c"], "a, b and c didn't respond, so cluster totals are incomplete."),
    ],
)
def test_it_names_the_nodes_that_did_not_answer(silent: list[str], says: str) -> None:
    lost = reasons.now({}, silent, exposed=True)
    assert lost["broker.ready"] == lost["vhost.published"] == says
    assert "broker.nodes_running" not in lost
    assert not any(name.startswith(f"{Kind.QUEUE}.") for name in lost)


def test_it_names_what_is_read_less_often_and_tells_readers_how_long_it_stands() -> None:
    chosen = plan(OLD, 10_000)
    assert "3.10.8" in chosen.unknown["queue.published"]
    assert "every 2 min" in chosen.unknown["queue.published"]
    assert "every 60 s" in chosen.unknown["queue.consumers"]
    assert "every 6.7 min" in chosen.unknown["queue.capacity"]
    told = cadences(chosen)
    assert (told["queue.published"], told["broker.published"], told["queue.capacity"]) == (120_000, 60_000, 400_000)
    assert "queue.ready" not in told
