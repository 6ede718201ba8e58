"""Tests for finding dead-letter queues by following routes, not by name alone."""

import time
from typing import Any

import pika
from hypothesis import given
from hypothesis import strategies as st

from brokers.rabbitmq.dead_letters.queues import (
    NAMED,
    DeadLetterRoutes,
    find_dead_letter_routes,
    get_dead_letter_settings,
    is_named_like_dead_letter_queue,
)
from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.rabbitmq.management.structs import Binding, Exchange
from brokers.rabbitmq.routing.keys import StepBudget
from brokers.rabbitmq.routing.simulation import Router
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout


def exchange(name: str, kind: str = "direct") -> Exchange:
    return Exchange(name=name, vhost="v", type=kind)


def bound(source: str, queue: str, key: str = "") -> Binding:
    return Binding(source=source, vhost="v", destination=queue, destination_type="queue", routing_key=key)


def find_routes(
    queues: list[DeadLetterSettings], exchanges: list[Exchange], bindings: list[Binding], steps: int = 2_000_000
) -> DeadLetterRoutes:
    return find_dead_letter_routes(queues, Router([one.name for one in queues], exchanges, bindings), StepBudget(steps))


def find_sources(
    queues: list[DeadLetterSettings], exchanges: list[Exchange], bindings: list[Binding]
) -> dict[str, tuple[str, ...]]:
    return {
        name: sources.names for name, sources in find_routes(queues, exchanges, bindings).dead_letter_queues.items()
    }


def test_each_queue_argument_overrides_the_policy() -> None:
    policy = {"dead-letter-exchange": "by-policy", "dead-letter-routing-key": "policy-key", "message-ttl": 5}
    assert get_dead_letter_settings("q", {}, policy) == DeadLetterSettings("q", "by-policy", "policy-key", expires=True)
    assert get_dead_letter_settings("q", {"x-dead-letter-exchange": "own"}, policy) == DeadLetterSettings(
        "q", "own", "policy-key", expires=True
    )
    assert get_dead_letter_settings("q", {"x-dead-letter-routing-key": "own"}, policy) == DeadLetterSettings(
        "q", "by-policy", "own", expires=True
    )
    assert get_dead_letter_settings("q", {"x-message-ttl": 1}, {}) == DeadLetterSettings("q", expires=True)
    assert get_dead_letter_settings("q", {"x-dead-letter-exchange": 7}, {}) == DeadLetterSettings("q")


def test_finds_dlq_by_dead_letter_routing_key() -> None:
    assert find_sources(
        [
            DeadLetterSettings("orders", "dlx", "orders.dead"),
            DeadLetterSettings("parcels", "dlx"),
            DeadLetterSettings("o"),
            DeadLetterSettings("p"),
        ],
        [exchange("dlx")],
        [bound("dlx", "o", "orders.dead"), bound("dlx", "p", "parcels")],
    ) == {"o": ("orders",), "p": ("parcels",)}


def test_finds_no_dlq_if_no_binding_matches() -> None:
    queues = [
        DeadLetterSettings("orders", "dlx"),
        DeadLetterSettings("lost", "missing"),
        DeadLetterSettings("orders.dlq"),
    ]
    assert find_sources(queues, [exchange("dlx")], [bound("dlx", "orders.dlq", "orders.dead")]) == {}


def test_finds_dlq_through_the_default_exchange() -> None:
    queues = [
        DeadLetterSettings("orders", "", "orders.dlq"),
        DeadLetterSettings("own", ""),
        DeadLetterSettings("orders.dlq"),
    ]
    assert find_sources(queues, [], []) == {"orders.dlq": ("orders",)}


def test_dead_letters_keep_their_original_routing_key() -> None:
    assert find_sources(
        [
            DeadLetterSettings("eu", "dlx"),
            DeadLetterSettings("all", "dlx"),
            DeadLetterSettings("eu.dead"),
            DeadLetterSettings("us.dead"),
        ],
        [exchange("events", "topic"), exchange("dlx", "topic")],
        [
            bound("events", "eu", "eu.#"),
            bound("events", "all", "#"),
            bound("dlx", "eu.dead", "eu.*"),
            bound("dlx", "us.dead", "us.*"),
        ],
    ) == {"eu.dead": ("all", "eu"), "us.dead": ("all",)}


def test_intermediate_delay_queue_is_not_a_dlq() -> None:
    queues = [
        DeadLetterSettings("orders", "dlx", "wait"),
        DeadLetterSettings("orders.wait", "dlx", "dead", expires=True),
        DeadLetterSettings("grave"),
    ]
    bindings = [bound("dlx", "orders.wait", "wait"), bound("dlx", "grave", "dead")]
    result = find_routes(queues, [exchange("dlx")], bindings)
    assert {name: one.names for name, one in result.dead_letter_queues.items()} == {"grave": ("orders",)}
    assert result.waiting == {"orders.wait"}


def test_distinguishes_delay_queue_from_its_work_queue() -> None:
    by_name = [
        DeadLetterSettings("work", "", "work.retry", expires=True),
        DeadLetterSettings("work.retry", "", "work", expires=True),
    ]
    assert find_routes(by_name, [], []).waiting == {"work.retry"}
    by_topology = [DeadLetterSettings("work", "", "work.5s"), DeadLetterSettings("work.5s", "", "work", expires=True)]
    assert find_routes(by_topology, [], []).waiting == {"work.5s"}
    # With two identical queues, there is no way to tell which one is the work queue.
    alike = [DeadLetterSettings("a", "", "b", expires=True), DeadLetterSettings("b", "", "a", expires=True)]
    assert find_routes(alike, [], []).waiting == set()


def test_queue_with_a_missing_dlx_is_not_a_delay_queue() -> None:
    queues = [DeadLetterSettings("work", "", "work.retry"), DeadLetterSettings("work.retry", "missing", expires=True)]
    assert find_routes(queues, [], []).waiting == set()


def test_retry_loop_contains_no_dlq() -> None:
    queues = [
        DeadLetterSettings("work", "retry"),
        DeadLetterSettings("work.5s", "back", expires=True),
        DeadLetterSettings("beside"),
    ]
    bindings = [bound("retry", "work.5s"), bound("back", "work"), bound("back", "beside")]
    assert find_sources(queues, [exchange("retry", "fanout"), exchange("back", "fanout")], bindings) == {}


def test_queue_with_ttl_and_no_dlx_is_a_dlq() -> None:
    # Its messages expire for good, but it is still a dead-letter queue.
    assert find_sources([DeadLetterSettings("work", "", "late"), DeadLetterSettings("late", expires=True)], [], []) == {
        "late": ("work",)
    }


def test_result_lists_a_sample_of_the_source_queues() -> None:
    many = [DeadLetterSettings(f"q{number:03d}", "dlx") for number in range(100)]
    result = find_routes([*many, DeadLetterSettings("all")], [exchange("dlx", "fanout")], [bound("dlx", "all")])
    assert result.dead_letter_queues["all"].count == 100
    assert result.dead_letter_queues["all"].names == tuple(f"q{number:03d}" for number in range(NAMED))


def test_result_is_incomplete_if_topology_is_too_large() -> None:
    many = [DeadLetterSettings(f"q{number}", "dlx") for number in range(100)]
    targets = [bound("dlx", f"q{number}") for number in range(100)]
    assert find_routes(many, [exchange("dlx", "fanout")], targets).complete
    assert not find_routes(many, [exchange("dlx", "fanout")], targets, steps=500).complete


def test_search_cost_is_linear_in_bindings() -> None:
    def steps(size: int) -> int:
        budget = StepBudget()
        queues = [DeadLetterSettings(f"q{number}", "dlx") for number in range(size)] + [
            DeadLetterSettings(f"d{number}") for number in range(size)
        ]
        bindings = [bound("work", f"q{number}", f"tenant.{number}.#") for number in range(size)]
        bindings += [bound("dlx", f"d{number}", f"tenant.{number}.#") for number in range(size)]
        router = Router([one.name for one in queues], [exchange("work", "topic"), exchange("dlx", "topic")], bindings)
        assert len(find_dead_letter_routes(queues, router, budget).dead_letter_queues) == size
        return StepBudget().steps - budget.steps

    assert steps(400) <= 2.2 * steps(200)


NAMES = st.sampled_from(["a", "b", "c", "d", "dlx", "retry"])


@given(
    st.lists(
        st.builds(
            DeadLetterSettings,
            NAMES,
            st.one_of(st.none(), NAMES, st.just("")),
            st.one_of(st.none(), NAMES),
            st.booleans(),
        ),
        max_size=6,
        unique_by=lambda one: one.name,
    ),
    st.lists(st.tuples(NAMES, NAMES, NAMES), max_size=8),
)
def test_no_queue_is_its_own_dead_letter_queue(
    queues: list[DeadLetterSettings], bindings: list[tuple[str, str, str]]
) -> None:
    kinds = ["direct", "fanout", "topic", "headers", "x-strange", "direct"]
    exchanges = [exchange(name, kind) for name, kind in zip(["a", "b", "c", "d", "dlx", "retry"], kinds, strict=True)]
    result = find_routes(queues, exchanges, [bound(*one) for one in bindings])
    assert result.complete
    names = {one.name for one in queues}
    for target, sources in result.dead_letter_queues.items():
        assert target in names - set(sources.names)
        assert set(sources.names) <= names
        assert sources.count >= len(sources.names) > 0


@all_cases(
    "name",
    [
        "orders.dlq",
        "orders_dlq",
        "orders-DLQ",
        "dlq.orders",
        "dlq",
        "orders.failed",
        "orders.dead",
        "orders.dead-letter",
        "dead_letters",
        "OrdersDlq",
        "orders_error",
        "orders.deadletter.queue",
        "EasyNetQ_Default_Error_Queue",
        "orders.parkingLot",
        "error.spring.work",
        "error.queue",
        "error.login",
        "orders.error",
        "catalog.error",
    ],
)
def test_recognizes_common_dlq_names(name: str) -> None:
    assert is_named_like_dead_letter_queue(name)


@all_cases(
    "name",
    [
        "orders",
        "parking-lots",
        "deadlines",
        "failed-logins.report",
        "log.error",
        "app.logs.error",
        "error.log",
        "undelivered",
        "",
    ],
)
def test_ordinary_names_are_not_dlq_names(name: str) -> None:
    assert not is_named_like_dead_letter_queue(name)


def test_detected_routes_match_a_real_broker(broker: TestBroker, vhost: str, amqp: pika.BlockingConnection) -> None:
    channel = amqp.channel()
    for name, kind in (("dlx", "direct"), ("events", "topic"), ("dead.events", "topic"), ("all", "fanout")):
        channel.exchange_declare(name, kind, durable=True)
    declared: dict[str, dict[str, Any]] = {
        "orders": {"x-dead-letter-exchange": "dlx", "x-dead-letter-routing-key": "orders.dead"},
        "parcels": {"x-dead-letter-exchange": "dlx"},
        "nowhere": {"x-dead-letter-exchange": "dlx"},
        "missing": {"x-dead-letter-exchange": "not-there"},
        "default": {"x-dead-letter-exchange": "", "x-dead-letter-routing-key": "d.default"},
        "eu": {"x-dead-letter-exchange": "dead.events"},
        "fan": {"x-dead-letter-exchange": "all"},
        "slow": {"x-dead-letter-exchange": "dlx", "x-dead-letter-routing-key": "pause"},
        "slow.wait": {"x-dead-letter-exchange": "all", "x-message-ttl": 20},
        **{name: {} for name in ("d.orders", "d.parcels", "d.default", "d.eu", "d.us", "d.all")},
    }
    for name, arguments in declared.items():
        channel.queue_declare(name, durable=True, arguments=arguments)
    for source, queue, key in (
        ("dlx", "d.orders", "orders.dead"),
        ("dlx", "d.parcels", "parcels"),
        ("dlx", "slow.wait", "pause"),
        ("events", "eu", "eu.#"),
        ("dead.events", "d.eu", "eu.*"),
        ("dead.events", "d.us", "us.*"),
        ("all", "d.all", ""),
    ):
        channel.queue_bind(queue, source, key)
    sources = [name for name, arguments in declared.items() if arguments and name != "slow.wait"]
    channel.confirm_delivery()
    for name in sources:
        to, key = ("events", "eu.paris") if name == "eu" else ("", name)
        channel.basic_publish(to, key, name.encode(), mandatory=True)
        method, _, _ = _wait_for_message(channel, name)
        channel.basic_reject(method.delivery_tag, requeue=False)
    really: dict[str, set[str]] = {}
    end = time.monotonic() + scale_timeout(10)
    expected_messages = {"orders", "parcels", "default", "eu", "fan", "slow"}
    while {one for several in really.values() for one in several} != expected_messages and time.monotonic() < end:
        for name in declared:
            if name.startswith("d."):
                method, _, body = channel.basic_get(name, auto_ack=True)
                if method is not None:
                    really.setdefault(name, set()).add(body.decode())
    queues = [
        get_dead_letter_settings(one["name"], one["arguments"], {}) for one in broker.api("GET", f"queues/{vhost}")
    ]
    router = Router(
        [one.name for one in queues],
        [Exchange(name=one["name"], vhost=vhost, type=one["type"]) for one in broker.api("GET", f"exchanges/{vhost}")],
        [
            bound(one["source"], one["destination"], one["routing_key"])
            for one in broker.api("GET", f"bindings/{vhost}")
        ],
    )
    result = find_dead_letter_routes(queues, router)
    assert {name: set(one.names) for name, one in result.dead_letter_queues.items()} == really
    assert set().union(*really.values()) == expected_messages


def _wait_for_message(channel: Any, queue: str) -> Any:
    end = time.monotonic() + scale_timeout(10)
    while True:
        found_there = channel.basic_get(queue)
        if found_there[0] is not None:
            return found_there
        assert time.monotonic() < end, f"Nothing came to {queue}."
