"""Tests for detecting dead-letter queues in topologies with shared policies, TTLs and retry queues."""

from typing import Any

import pika
import pytest

from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.rabbitmq.management.structs import Binding
from tests.brokers.polling.conftest import Poll, load_detail, read, register, tick
from tests.messages.dead_letters.topologies import (
    BEHIND_RETRY,
    CAUGHT_BY_POLICY,
    build_binding,
    exchange,
    find_routes,
    sources,
)
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

__all__ = ["read", "tick"]
FANOUT = [exchange("dlx", "fanout")]


def test_finds_dlq_sharing_a_policy_with_work_queues() -> None:
    queues = [DeadLetterSettings(name, "dlx", expires=True) for name in ("jobs.one", "jobs.two", "jobs.dlq")]
    found = find_routes(queues, FANOUT, [build_binding("dlx", "jobs.dlq")])
    assert sources(found) == {"jobs.dlq": ("jobs.one", "jobs.two")}
    assert found.waiting == set()


@pytest.mark.parametrize("expires", [True, False], ids=["by policy", "by argument"])
def test_finds_multiple_dlqs_sharing_a_policy(expires: bool) -> None:
    queues = [
        *(DeadLetterSettings(name, "dlx", expires=expires) for name in ("one", "two")),
        *(DeadLetterSettings(name, "dlx", expires=True) for name in ("archive", "graves")),
    ]
    found = find_routes(queues, FANOUT, [build_binding("dlx", "archive"), build_binding("dlx", "graves")])
    assert sources(found) == {"archive": ("one", "two"), "graves": ("one", "two")}
    assert found.waiting == set()


def test_finds_dlq_of_a_queue_that_also_has_retries() -> None:
    queues = [
        DeadLetterSettings("mail.send", "dlx", "expired", expires=True),
        DeadLetterSettings("mail.send.retry", "", "mail.send", expires=True),
        DeadLetterSettings("mail.too-late"),
    ]
    found = find_routes(queues, [exchange("dlx")], [build_binding("dlx", "mail.too-late", "expired")])
    assert sources(found) == {"mail.too-late": ("mail.send",)}
    assert found.waiting == {"mail.send.retry"}


@pytest.mark.parametrize("name", ["orders.30s", "orders_5m", "delay.10min", "orders.wait.1h"])
def test_recognizes_common_delay_queue_names(name: str) -> None:
    queues = [
        DeadLetterSettings("orders", "", "graves", expires=True),
        DeadLetterSettings(name, "", "orders", expires=True),
        DeadLetterSettings("graves"),
    ]
    found = find_routes(queues)
    assert sources(found) == {"graves": ("orders",)}
    assert found.waiting == {name}


def test_finds_both_dlqs_in_a_chain() -> None:
    queues = [
        DeadLetterSettings("orders", "", "orders.dlq"),
        DeadLetterSettings("orders.dlq", "", "archive", expires=True),
        DeadLetterSettings("archive"),
    ]
    found = find_routes(queues)
    assert sources(found) == {"orders.dlq": ("orders",), "archive": ("orders.dlq",)}
    assert found.waiting == set()


def test_delay_queue_is_recognized_by_its_routing() -> None:
    found = find_routes(
        [DeadLetterSettings("orders", "", "orders.dlq"), DeadLetterSettings("orders.dlq", "", "orders", expires=True)]
    )
    assert sources(found) == {}
    assert found.waiting == {"orders.dlq"}


@pytest.mark.parametrize("name", ["orders.retry", "orders-dlq", "retry.orders"])
def test_work_queue_in_retry_cycle_is_not_a_dlq(name: str) -> None:
    # Each message brings its own expiration, so the queue has no TTL.
    assert "orders" not in sources(
        find_routes([DeadLetterSettings("orders", "", name), DeadLetterSettings(name, "", "orders")])
    )


def test_target_of_delay_queue_is_not_a_dlq() -> None:
    queues = [
        DeadLetterSettings("later", "events", expires=True),
        DeadLetterSettings("orders", "", "orders.dlq"),
        DeadLetterSettings("orders.dlq"),
    ]
    found = find_routes(queues, [exchange("events", "fanout")], [build_binding("events", "orders")])
    assert sources(found) == {"orders.dlq": ("orders",)}


def test_queue_with_a_dlq_suffix_is_recognized() -> None:
    queues = [DeadLetterSettings(name, "dlx", expires=True) for name in ("orders", "orders.retry.dlq", "archive")]
    found = find_routes(queues, FANOUT, [build_binding("dlx", "orders.retry.dlq"), build_binding("dlx", "archive")])
    assert sources(found) == {"orders.retry.dlq": ("orders",), "archive": ("orders",)}


def test_queue_with_one_day_ttl_is_a_dlq() -> None:
    queues = [
        DeadLetterSettings("orders", "", "graves"),
        DeadLetterSettings("graves", "", "archive", True, 86_400_000),
        DeadLetterSettings("archive"),
    ]
    assert sources(find_routes(queues)) == {"graves": ("orders",), "archive": ("graves",)}


def test_queue_named_exactly_dlq_is_recognized() -> None:
    assert sources(find_routes([DeadLetterSettings("orders.dlq", "", "dlq"), DeadLetterSettings("dlq")])) == {
        "dlq": ("orders.dlq",)
    }


def test_shared_retry_queue_is_not_a_dead_letter_queue() -> None:
    queues = [
        DeadLetterSettings("orders", "", "orders.retry", expires=True),
        DeadLetterSettings("orders.retry", "", "orders", expires=True),
        DeadLetterSettings("parcels", "", "orders.retry"),
    ]
    found = find_routes(queues)
    assert sources(found) == {}
    assert found.waiting == {"orders.retry"}


@pytest.mark.parametrize("name", ["celery_delayed_{}", "nsb.v2.delay-level-{:02}", "later/{}/s"])
def test_exponential_delay_queues_are_not_dlqs(name: str) -> None:
    """Celery and NServiceBus use 28 delay queues whose TTLs double, up to four years.

    The binary digits of a message's routing key select the queues that it waits in.
    """
    steps = [name.format(step) for step in range(28)]
    onward = ["due", *steps]
    queues = [
        DeadLetterSettings(queue, onward[step], expires=True, ttl_ms=1000 * 2**step, keeps=True)
        for step, queue in enumerate(steps)
    ]
    bindings = []
    for step, queue in enumerate(steps):
        digits = "*." * (27 - step)
        bindings.append(build_binding(queue, queue, f"{digits}1.#"))
        bindings.append(
            Binding(
                source=queue,
                vhost="v",
                destination=onward[step],
                destination_type="exchange",
                routing_key=f"{digits}0.#",
            )
        )
    bindings.append(build_binding("due", "thumbnails", "#.thumbnails"))
    work = [DeadLetterSettings("thumbnails", "", "thumbnails.dlq"), DeadLetterSettings("thumbnails.dlq")]
    found = find_routes([*queues, *work], [exchange(one, "topic") for one in onward], bindings)
    assert found.waiting == set(steps)
    assert sources(found) == {"thumbnails.dlq": ("thumbnails",)}


def test_numbered_work_queues_are_not_delay_queues() -> None:
    queues = [DeadLetterSettings(f"jobs.{number}", "", "graves", expires=True) for number in range(5)]
    assert sources(find_routes([*queues, DeadLetterSettings("graves")])) == {
        "graves": tuple(f"jobs.{number}" for number in range(5))
    }


def test_delay_queue_may_have_a_long_ttl() -> None:
    found = find_routes(
        [DeadLetterSettings("reminders.delay", "", "reminders", True, 3 * 86_400_000), DeadLetterSettings("reminders")]
    )
    assert (found.waiting, sources(found)) == ({"reminders.delay"}, {})


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(
    ("definitions", "grave", "whose", "work"),
    [
        (CAUGHT_BY_POLICY, "jobs.dlq", ("jobs.one", "jobs.two"), ("jobs.one", "jobs.two")),
        (BEHIND_RETRY, "mail.too-late", ("mail.send",), ("mail.send",)),
    ],
    ids=["caught by policy", "behind a retry"],
)
def test_detected_dlq_matches_real_broker_routing(
    broker: TestBroker,
    vhost: str,
    amqp: pika.BlockingConnection,
    read: Poll,
    definitions: dict[str, Any],
    grave: str,
    whose: tuple[str, ...],
    work: tuple[str, ...],
) -> None:
    broker.api("POST", f"definitions/{vhost}", definitions)
    watched = register(broker)
    read(watched)
    known = {one["name"]: load_detail(watched, Kind.QUEUE, vhost, one["name"]) for one in definitions["queues"]}
    assert (known[grave].dead_letters_of, known[grave].waits) == (whose, False)
    assert [name for name, one in known.items() if one.dead_letters_of] == [grave]
    assert not any(known[name].waits for name in work)
    channel = amqp.channel()
    channel.confirm_delivery()
    for name in work:
        channel.basic_publish("", name, name.encode(), mandatory=True)
        method = wait_until(lambda name=name: channel.basic_get(name)[0], 10, f"a message in {name}")  # type: ignore[misc]
        channel.basic_reject(method.delivery_tag, requeue=False)
    arrived = {wait_until(lambda: channel.basic_get(grave, auto_ack=True)[2], 10, f"messages in {grave}") for _ in work}
    assert arrived == {name.encode() for name in work}
