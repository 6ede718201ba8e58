"""Tests that caching slot positions between polls changes no values."""

import numpy as np
import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from brokers.metrics.series.codec import encode_snapshot
from brokers.polling.responses.types import Samples, Scrape
from brokers.polling.snapshot.counter_source import CounterBaseline
from brokers.polling.snapshot.labels import LabelCache
from brokers.polling.snapshot.slot_positions import IdArrayCache, sum_by_object_id
from brokers.rabbitmq.prometheus.incremental_parser import IncrementalParser
from tests.brokers.polling.test_snapshot_build import (
    CONSUMERS,
    DELIVERED,
    INTO,
    READY,
    RUNNING,
    UNACKED,
    build_test_snapshot,
    make_label_cache,
    make_next_base,
)
from tests.support.examples import scale_examples

QUEUES = [(vhost, f"q{number}") for number in range(6) for vhost in ("/", "b")]
FAMILIES = (READY, UNACKED, CONSUMERS, DELIVERED, INTO)

slots = st.lists(st.integers(-1, 9), max_size=12).map(lambda told: np.array(told, dtype=np.int64))
wanted = st.sets(st.integers(0, 9), max_size=10).map(lambda told: np.array(sorted(told), dtype=np.int64))


@given(st.lists(slots, max_size=3), wanted, st.integers(1, 3))
def test_values_for_the_same_object_are_summed(given_slots: list[np.ndarray], there: np.ndarray, again: int) -> None:
    placing = IdArrayCache()
    for turn in range(again):
        parts = [(one, np.arange(len(one), dtype=np.float64) + turn) for one in given_slots]
        expected = [
            [value for one, values in parts for slot, value in zip(one, values, strict=True) if slot == at]
            for at in there
        ]
        found = sum_by_object_id(there, parts, placing)
        assert np.array_equal(found, [sum(said) if said else np.nan for said in expected], equal_nan=True)
        assert sum_by_object_id(there, parts, placing, unsaid=0.0).tolist() == [sum(said) for said in expected]
        placing.prune()


def test_pruning_removes_unused_cache_entries() -> None:
    placing, held, there = IdArrayCache(), np.array([2, 0]), np.array([0, 1, 2])
    first = placing.find_positions(held, there)
    for _ in range(9):
        placing.find_positions(held.copy(), there)
        assert placing.find_positions(held, there) is first
        placing.prune()
        assert len(placing._kept) <= 3
    for _ in range(6):
        placing.prune()
    assert not placing._kept


@st.composite
def ticks(draw: st.DrawFn) -> dict[str, dict[tuple[str, str], int]]:
    """Draw a node's samples, mostly for the same queues in the same order. Some polls omit consumers."""
    order = draw(st.sampled_from([QUEUES, QUEUES[::-1], QUEUES[2:], QUEUES[:5], QUEUES[:3] + QUEUES[6:]]))
    told = {}
    for family in FAMILIES:
        there = draw(st.sampled_from([order, order, order[:3], order[1:]])) if family in (DELIVERED, INTO) else order
        if family != CONSUMERS or draw(st.booleans()):
            told[family] = dict(zip(there, draw(st.lists(st.integers(0, 3), min_size=12, max_size=12)), strict=False))
    return told


def format_exposition(told: dict[str, dict[tuple[str, str], int]]) -> bytes:
    lines = [
        f'{family}{{vhost="{vhost}",queue="{name}"}} {value}\n'
        for family, values in told.items()
        for (vhost, name), value in values.items()
    ]
    return "".join([*lines, "other 1\n"]).encode()


@pytest.mark.slow
@settings(max_examples=scale_examples(150), deadline=None)
@given(st.lists(st.tuples(ticks(), ticks(), st.booleans()), min_size=2, max_size=6))
def test_cached_and_uncached_snapshots_are_identical(told: list[tuple[dict, dict, bool]]) -> None:  # type: ignore[type-arg]
    held, again = make_label_cache(QUEUES), {"a": IncrementalParser(), "b": IncrementalParser()}
    base: tuple[CounterBaseline, CounterBaseline] = (CounterBaseline(), CounterBaseline())
    for number, (one, other, silent) in enumerate(told):
        bodies = {
            "a": format_exposition(one),
            "b": format_exposition({family: {} for family in other} if silent else other),
        }
        gone = ("b",) if silent else ()
        read = {node: again[node].parse_samples(body, FAMILIES) for node, body in bodies.items() if node not in gone}
        fresh: dict[str, dict[str, Samples]] = {
            node: {family: (list(labels), values.copy()) for family, (labels, values) in found.items()}
            for node, found in read.items()
        }
        new: LabelCache = LabelCache(held.directory)
        kept = build_test_snapshot(Scrape(1000 * number, RUNNING, read, silent=gone), held, base[0])
        anew = build_test_snapshot(Scrape(1000 * number, RUNNING, fresh, silent=gone), new, base[1])
        assert encode_snapshot(kept.frame) == encode_snapshot(anew.frame)
        assert kept.contested == anew.contested
        base = make_next_base(kept), make_next_base(anew)
