"""Tests for message routing, by example, against a reference matcher, and against real brokers."""

import itertools
import random
from typing import Any

import pika
import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.rabbitmq.amqp.fields import Table
from brokers.rabbitmq.amqp.json_fields import table_from_json
from brokers.rabbitmq.management.structs import Binding, Exchange, Policy
from brokers.rabbitmq.routing.keys import (
    ANY_KEY,
    BudgetSpentError,
    Key,
    StepBudget,
    TopicIndex,
    parse_topic_binding_key,
)
from brokers.rabbitmq.routing.simulation import Router
from tests.support.rabbitmq.brokers import TestBroker

WORDS = st.sampled_from(["a", "b", "", "x y"])
KEYS = st.lists(WORDS, min_size=1, max_size=5).map(".".join)
SHORT_PATTERNS = st.lists(st.one_of(WORDS, st.sampled_from(["*", "#"])), min_size=1, max_size=3).map(".".join)
PATTERNS = st.lists(st.one_of(WORDS, st.sampled_from(["*", "#"])), min_size=1, max_size=5).map(".".join)


def bound(source: str, target: str, key: str = "", *, to: str = "queue", **arguments: Any) -> Binding:
    return Binding(
        source=source,
        vhost="v",
        destination=target,
        destination_type=to,
        routing_key=key,
        arguments={name.replace("_", "-"): value for name, value in arguments.items()},
    )


def exchange(name: str, kind: str, **arguments: Any) -> Exchange:
    return Exchange(name=name, vhost="v", type=kind, arguments=arguments)


def headers(**values: Any) -> Table:
    return table_from_json({name.replace("_", "-"): value for name, value in values.items()}, "headers")


def matches(pattern: list[str], key: list[str]) -> bool:
    """Topic matching as the documentation has it, word by word."""
    if not pattern:
        return not key
    if pattern[0] == "#":
        return any(matches(pattern[1:], key[skipped:]) for skipped in range(len(key) + 1))
    return bool(key) and pattern[0] in {"*", key[0]} and matches(pattern[1:], key[1:])


def words(text: str) -> list[str]:
    return text.split(".") if text else []


@given(st.lists(PATTERNS, max_size=8), KEYS)
def test_topic_matching_agrees_with_the_reference_implementation(patterns: list[str], key: str) -> None:
    index: TopicIndex[int] = TopicIndex()
    for number, pattern in enumerate(patterns):
        index.add(pattern, number)
    expected = {n for n, pattern in enumerate(patterns) if matches(words(pattern), words(key))}
    assert {place for _, place in index.find_matches(Key(key), StepBudget())} == expected


@given(SHORT_PATTERNS, SHORT_PATTERNS)
def test_topic_index_finds_overlapping_patterns(one: str, other: str) -> None:
    index: TopicIndex[str] = TopicIndex()
    index.add(one, "there")
    found = bool(list(index.find_matches(parse_topic_binding_key(other), StepBudget())))
    several = ["a", "b", "", "x y"]
    shared = any(
        matches(words(one), words(key)) and matches(words(other), words(key))
        for length in range(1, 5)
        for key in map(".".join, itertools.product(several, repeat=length))
    )
    assert found or not shared
    if found and "#" not in one + other:
        assert shared


@given(KEYS, PATTERNS)
def test_wildcards_in_direct_bindings_are_literal(key: str, pattern: str) -> None:
    index: TopicIndex[str] = TopicIndex()
    index.add(pattern, "there", literal=True)
    assert bool(list(index.find_matches(Key(key), StepBudget()))) == (key == pattern)


def test_more_specific_routing_key_is_preferred() -> None:
    assert ANY_KEY.pick_more_specific_key(parse_topic_binding_key("a.#")) == parse_topic_binding_key("a.#")
    assert parse_topic_binding_key("a.#").pick_more_specific_key(Key("a.b")) == Key("a.b")
    assert Key("a.b").pick_more_specific_key(parse_topic_binding_key("a.#")) == Key("a.b")
    assert parse_topic_binding_key("a.*").pick_more_specific_key(ANY_KEY) == parse_topic_binding_key("a.*")
    assert Key("#") == Key("#", pattern=False)


def test_routing_follows_the_exchange_type() -> None:
    router = Router(
        ["q1", "q2", "q3"],
        [exchange("d", "direct"), exchange("f", "fanout"), exchange("t", "topic"), exchange("h", "headers")],
        [
            bound("d", "q1", "k"),
            bound("d", "q2", "#"),
            bound("f", "q1", "whatever"),
            bound("f", "q3"),
            bound("t", "q1", "a.*"),
            bound("t", "q2", "#"),
            bound("t", "q2", "a.b"),
            bound("h", "q1", "", x_match="all", colour="red", size=1),
            bound("h", "q2", "", x_match="any", colour="red", size=2),
            bound("h", "q3", "", x_match="any-with-x", x_colour="red"),
            bound("h", "nowhere"),
        ],
    )
    assert router.find_destination_queues("", "q2") == {"q2"}
    assert router.find_destination_queues("", "none") == frozenset()
    assert router.find_destination_queues("missing", "k") == frozenset()
    assert router.find_destination_queues("d", "k") == {"q1"}
    assert router.find_destination_queues("d", "#") == {"q2"}
    assert router.find_destination_queues("d", "k", headers(CC=["#"])) == {"q1", "q2"}
    assert router.find_destination_queues("f", "") == {"q1", "q3"}
    assert router.find_destination_queues("t", "a.b") == {"q1", "q2"}
    assert router.find_destination_queues("t", "a.b.c") == {"q2"}
    assert router.find_destination_queues("t", "") == {"q2"}
    assert router.find_destination_queues("h", "", headers(colour="red", size=1)) == {"q1", "q2"}
    assert router.find_destination_queues("h", "", headers(x_colour="red")) == {"q3"}


def test_alternate_exchange_receives_only_unroutable_messages() -> None:
    router = Router(
        ["q1", "lost"],
        [
            exchange("main", "direct", **{"alternate-exchange": "ae"}),
            Exchange(name="by-policy", vhost="v", type="direct", policy="p"),
            exchange("ring", "direct", **{"alternate-exchange": "ring"}),
            exchange("default", "direct", **{"alternate-exchange": ""}),
            exchange("gone", "direct", **{"alternate-exchange": "missing"}),
            exchange("ae", "fanout"),
            exchange("dead-end", "direct"),
        ],
        [bound("main", "q1", "k"), bound("main", "dead-end", "e", to="exchange"), bound("ae", "lost")],
        [Policy(name="p", vhost="v", definition={"alternate-exchange": "ae"})],
    )
    assert router.find_destination_queues("main", "k") == {"q1"}
    assert router.find_destination_queues("main", "other") == {"lost"}
    assert router.find_destination_queues("main", "k", headers(CC=["other"])) == {"q1"}
    assert router.find_destination_queues("main", "e") == frozenset()
    assert router.find_destination_queues("by-policy", "x") == {"lost"}
    assert router.find_destination_queues("ring", "x") == frozenset()
    assert router.find_destination_queues("default", "q1") == frozenset()
    assert router.find_destination_queues("gone", "q1") == frozenset()


def test_routing_terminates_if_exchanges_form_a_cycle() -> None:
    router = Router(
        ["q"],
        [exchange("one", "fanout"), exchange("two", "topic")],
        [bound("one", "two", to="exchange"), bound("two", "one", "#", to="exchange"), bound("two", "q", "k")],
    )
    assert router.find_destination_queues("one", "k") == {"q"}
    assert router.find_possible_destinations("one", ANY_KEY, StepBudget()) >= {("q", Key("k"))}


def test_possible_destinations_are_found_for_a_routing_key_pattern() -> None:
    router = Router(
        ["q1", "q2", "a.b"],
        [exchange("t", "topic"), exchange("d", "direct"), exchange("f", "fanout")],
        [bound("t", "q1", "a.*"), bound("d", "q1", "k"), bound("d", "q2", "a.b"), bound("f", "q2")],
    )
    assert router.find_possible_destinations("t", parse_topic_binding_key("a.#"), StepBudget()) == {
        ("q1", parse_topic_binding_key("a.#"))
    }
    assert router.find_possible_destinations("t", parse_topic_binding_key("b.#"), StepBudget()) == frozenset()
    assert router.find_possible_destinations("d", parse_topic_binding_key("a.*"), StepBudget()) == {("q2", Key("a.b"))}
    assert router.find_possible_destinations("f", ANY_KEY, StepBudget()) == {("q2", ANY_KEY)}
    assert router.find_possible_destinations("", Key("a.b"), StepBudget()) == {("a.b", Key("a.b"))}
    assert router.find_possible_destinations("", parse_topic_binding_key("a.*"), StepBudget()) == frozenset()


def test_delayed_exchange_routes_like_its_underlying_type() -> None:
    router = Router(
        ["q"], [exchange("later", "x-delayed-message", **{"x-delayed-type": "direct"})], [bound("later", "q", "k")]
    )
    assert router.find_destination_queues("later", "k") == {"q"}
    assert router.find_destination_queues("later", "other") == frozenset()


def test_topic_matching_is_aborted_if_it_is_too_expensive() -> None:
    index: TopicIndex[int] = TopicIndex()
    for number in range(200):
        index.add(f"{number}.#.x", number)
    with pytest.raises(BudgetSpentError):
        list(index.find_matches(parse_topic_binding_key("*.#.y.#"), StepBudget(300)))


@pytest.mark.parametrize("seed", [1, 2, 3])
def test_routing_agrees_with_a_real_broker(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, seed: int
) -> None:
    chance = random.Random(seed)
    channel = amqp.channel()
    queues = [f"q{number}" for number in range(6)]
    exchanges = {f"{kind}{number}": kind for kind in ("direct", "fanout", "topic", "headers") for number in range(2)}
    keys = ["a", "a.b", "a.b.c", "", "a..b", "*", "#"]
    patterns = ["a", "a.*", "#", "*.b", "a.#.c", "#.b.#", "", "*", "a.*.b"]
    heads: list[dict[str, Any]] = [{}, {"k": "v"}, {"k": "v", "n": 1}, {"x-k": "v"}, {"k": "w", "b": True}]
    for queue in queues:
        channel.queue_declare(queue, durable=True)
    for name, kind in sorted(exchanges.items(), reverse=True):
        alternate = chance.choice([None, "fanout0", "topic1", "missing"])
        channel.exchange_declare(name, kind, arguments={"alternate-exchange": alternate} if alternate else None)
    for name, kind in exchanges.items():
        for _ in range(4):
            target = chance.choice([*queues, *exchanges])
            arguments = {**chance.choice(heads), "x-match": chance.choice(["all", "any", "all-with-x", "any-with-x"])}
            if broker.release < (3, 11):  # the -with-x ways came after it
                arguments["x-match"] = chance.choice(["all", "any"])
            given_arguments = arguments if kind == "headers" else None
            key = chance.choice(patterns if kind == "topic" else keys)
            if target in exchanges:
                channel.exchange_bind(target, name, key, given_arguments)
            else:
                channel.queue_bind(target, name, key, given_arguments)
    router = Router(
        queues,
        [Exchange(**_fitting(one, "type")) for one in broker.api("GET", f"exchanges/{vhost}")],
        [
            Binding(**_fitting(one, "source", "destination", "destination_type", "routing_key"))
            for one in broker.api("GET", f"bindings/{vhost}")
        ],
        version=broker.version,
    )
    expected: dict[str, set[str]] = {queue: set() for queue in queues}
    sent: list[tuple[str, str, dict[str, Any]]] = []
    for number in range(60):
        to, key = chance.choice([*exchanges, ""]), chance.choice([*keys, *queues])
        head, copies = chance.choice(heads), chance.choice([[], [], ["a.b"], ["q1", "a"]])
        head = {**head, "CC": copies} if copies else head
        sent.append((to, key, head))
        channel.basic_publish(to, key, str(number).encode(), pika.BasicProperties(headers=head))
        for queue in router.find_destination_queues(to, key, table_from_json(head, "headers")):
            expected[queue].add(str(number))
    channel.confirm_delivery()
    sent.append(("", queues[0], {}))
    channel.basic_publish("", queues[0], b"60", mandatory=True)
    expected[queues[0]].add("60")
    got = {queue: _drained(channel, queue) for queue in queues}
    wrong = {queue: set(got[queue]) ^ expected[queue] for queue in queues}
    assert {queue: [sent[int(number)] for number in numbers] for queue, numbers in wrong.items() if numbers} == {}
    assert {queue: len(numbers) for queue, numbers in got.items()} == {q: len(found) for q, found in expected.items()}


def _fitting(told: dict[str, Any], *names: str) -> dict[str, Any]:
    return {name: told[name] for name in ("vhost", "arguments", "name", *names) if name in told}


def _drained(channel: Any, queue: str) -> list[str]:
    found = []
    while True:
        method, _, body = channel.basic_get(queue, auto_ack=True)
        if method is None:
            return found
        found.append(body.decode())
