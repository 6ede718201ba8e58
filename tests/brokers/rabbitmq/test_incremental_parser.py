"""Tests that incremental parsing of Prometheus responses matches a full parse."""

import random

import hypothesis
import hypothesis.strategies as st
import numpy as np
import pytest

from brokers.rabbitmq.prometheus import exposition
from brokers.rabbitmq.prometheus.exposition import Samples, TruncatedExpositionError
from brokers.rabbitmq.prometheus.incremental_parser import IncrementalParser, ParsersByUrl
from tests.support.cases import all_cases
from tests.support.examples import scale_examples

NAMES = frozenset({"ready", "unacked", "up", "absent"})


def build_body(told: dict[str, list[int | float | str]], scrape: int = 0) -> bytes:
    """Return a body as RabbitMQ writes it: a few metrics of the same queues, and something that always differs."""
    parts = [f"# TYPE scrape_seconds untyped\nscrape_seconds 0.{scrape}\n"]
    for name, values in told.items():
        parts.append(f"# TYPE {name} gauge\n# HELP {name} What it is\n")
        parts += [f'{name}{{vhost="/",queue="q {at}"}} {value}\n' for at, value in enumerate(values)]
    return "".join([*parts, "up 1\n"]).encode()


def same(one: dict[str, Samples], other: dict[str, Samples]) -> bool:
    return one.keys() == other.keys() and all(
        one[name][0] == other[name][0] and np.array_equal(one[name][1], other[name][1], equal_nan=True) for name in one
    )


def build_random_values(seed: int, many: int = 50) -> dict[str, list[int | float | str]]:
    drawn = random.Random(seed)
    names = ("ready", "no", "unacked")
    return {name: [drawn.choice([0, 0, 0, 7, 12, 1500, 2.5]) for _ in range(many)] for name in names}


def test_only_changed_values_are_parsed_again() -> None:
    again, told = IncrementalParser(), build_random_values(1)
    first = again.parse_samples(build_body(told), NAMES)
    assert first["ready"][0] is first["unacked"][0]
    told["ready"][3], told["ready"][40] = 123456, "NaN"
    second = again.parse_samples(build_body(told, 77), NAMES)
    assert same(second, exposition.parse_samples(build_body(told, 77), NAMES))
    assert second["ready"][1][3] == 123456
    assert second["ready"][0] is first["ready"][0]
    assert second["unacked"][1] is first["unacked"][1]
    assert first["ready"][1][3] != 123456


def test_handles_added_and_removed_objects() -> None:
    again = IncrementalParser()
    for many in (3, 4, 4, 2, 0, 5):
        told = build_random_values(many, many)
        assert same(again.parse_samples(build_body(told), NAMES), exposition.parse_samples(build_body(told), NAMES))


@all_cases(
    "line",
    [
        "unacked 7\n# x\n",  # within what was a value
        'unacked{queue="new"} 8\n',
        "up 2 1700000000000\n",
        "up 1_000\n",
        "up\t5\n",
        "up 1}\n",
        "up x\n",
        " up 3\n",
        "",
        "# up 1\n",
    ],
)
@all_cases("before", ["up 1\n", "other 123456789012\n", "other 1234567890\nup 1\n", "# remark\n"])
def test_replaced_lines_are_parsed_correctly(before: str, line: str) -> None:
    again = IncrementalParser()
    begin, end = build_body(build_random_values(2, 3)), b'last{a="b"} 3\n'
    for between in (before, line, before):
        body = begin + between.encode() + end
        assert same(again.parse_samples(body, NAMES), exposition.parse_samples(body, NAMES))


@pytest.mark.slow
@hypothesis.settings(max_examples=scale_examples(400), deadline=None)
@hypothesis.given(st.data())
def test_arbitrary_byte_changes_are_parsed_correctly(data: st.DataObject) -> None:
    again, body = IncrementalParser(), bytearray(build_body(build_random_values(data.draw(st.integers(0, 9)), 3)))
    piece = st.one_of(
        st.sampled_from([b"", b"\n", b" ", b"9", b"12", b"}", b"#", b"up 3\n", b"\nup 3", b"NaN", b".", b"_", b"\t"]),
        st.binary(max_size=2),
    )
    for _ in range(data.draw(st.integers(1, 6))):
        for _ in range(data.draw(st.integers(1, 3))):
            begin = data.draw(st.integers(0, len(body) - 1))
            end = min(len(body) - 1, begin + data.draw(st.integers(0, 3)))
            body[begin:end] = data.draw(piece)
        assert same(again.parse_samples(bytes(body), NAMES), exposition.parse_samples(bytes(body), NAMES))


@hypothesis.settings(max_examples=scale_examples(100), deadline=None)
@hypothesis.given(st.lists(st.dictionaries(st.integers(0, 29), st.integers(0, 10**7), max_size=30), max_size=6))
def test_changed_values_are_parsed_correctly(moves: list[dict[int, int]]) -> None:
    again, told = IncrementalParser(), build_random_values(3, 10)
    rows = [(name, at) for name in told for at in range(10)]
    for moved in moves:
        for place, value in moved.items():
            name, at = rows[place]
            told[name][at] = value
        body = build_body(told, len(moved))
        assert same(again.parse_samples(body, NAMES), exposition.parse_samples(body, NAMES))


@all_cases("last", ["up 12\n", "up 3\n", "", "up 3\n\n", "up 123456\n# EOF\n"])
def test_changes_in_the_last_line_are_parsed(last: str) -> None:
    again, begin = IncrementalParser(), build_body(build_random_values(4))[: -len("up 1\n")]
    for end in ("up 1\n", last, "up 1\n"):
        body = begin + end.encode()
        assert same(again.parse_samples(body, NAMES), exposition.parse_samples(body, NAMES))


def test_truncated_body_leaves_the_cache_unchanged() -> None:
    again, body = IncrementalParser(), build_body(build_random_values(1))
    found = again.parse_samples(body, NAMES)
    with pytest.raises(TruncatedExpositionError):
        again.parse_samples(body[:-3], NAMES)
    assert again.parse_samples(body, NAMES)["ready"][1] is found["ready"][1]


def test_requesting_different_metrics_parses_the_body_again() -> None:
    again, body = IncrementalParser(), build_body(build_random_values(1))
    assert again.parse_samples(body, {"up"}).keys() == {"up"}
    assert same(again.parse_samples(body, NAMES), exposition.parse_samples(body, NAMES))


def test_parsers_are_cached_per_url(clock) -> None:
    bodies = ParsersByUrl()
    often, seldom = bodies.get_parser("http://a/metrics"), bodies.get_parser("http://b/metrics")
    assert often is not seldom
    for _ in range(2):
        clock.advance(60)
        assert bodies.get_parser("http://a/metrics") is often
    assert bodies.get_parser("http://b/metrics") is not seldom
