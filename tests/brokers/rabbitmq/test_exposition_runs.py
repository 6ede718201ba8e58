"""Tests for finding each metric's run of lines by skipping ahead, without missing other metrics."""

import random

from brokers.rabbitmq.prometheus import exposition
from brokers.rabbitmq.prometheus.exposition_runs import extract_metric_lines, find_byte_ranges_by_metric
from tests.support.cases import all_cases

NAMES = ("queue_messages", "queue_messages_ready", "queue", "up")


def lines(name: str, many: int, start: int = 0) -> list[str]:
    return [f'{name}{{queue="q{number}"}} {number}\n' for number in range(start, start + many)]


@all_cases("many", [1, 2, 20, 700, 5000])
def test_lines_are_grouped_by_metric_name(many: int) -> None:
    told = {name: lines(name, many + at) for at, name in enumerate(NAMES)}
    text = "\n" + "".join(f"# TYPE {name} gauge\n\n" + "".join(found) for name, found in told.items())
    found = find_byte_ranges_by_metric(text.encode())
    assert found is not None
    assert {name.decode(): extract_metric_lines(text.encode(), spans).decode() for name, spans in found.items()} == {
        name: "\n" + "".join(one) for name, one in told.items()
    }


def test_metric_with_nonadjacent_lines_is_parsed() -> None:
    body = "".join([*lines("up", 300), *lines("down", 10), *lines("up", 4, 300)]).encode()
    found = exposition.parse_samples(body, {"up", "down"})
    assert found["up"][1].tolist() == list(range(304))
    assert found["down"][1].tolist() == list(range(10))


def test_interleaved_metrics_are_parsed() -> None:
    rows = lines("up", 4000)
    for seed in range(20):
        mixed = list(rows)
        mixed.insert(random.Random(seed).randrange(1, 3999), 'hidden{queue="q"} 7\n')
        body = "".join(mixed).encode()
        found = exposition.parse_samples(body, {"up", "hidden"})
        assert found["hidden"][1].tolist() == [7]
        assert found["up"][1].tolist() == list(range(4000))


@all_cases("odd", [" up 3\n", "\tup 3\n", '{"up"} 3\n'])
def test_line_with_an_unexpected_prefix_is_parsed(odd: str) -> None:
    body = ("".join(lines("other", 2000)) + odd + "".join(lines("last", 3))).encode()
    found = exposition.parse_samples(body, {"up", "last"})
    assert found["up"][1].tolist() == [3]
    assert found["last"][1].tolist() == [0, 1, 2]
