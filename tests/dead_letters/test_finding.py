"""Dead-letter queues that are hard to find: a policy applies to them too, or their work queue has a TTL and a retry."""

from __future__ import annotations

from typing import Any

import pika
import pytest

from brokers.rabbitmq.dead_letters import DeadLettering
from brokers.rabbitmq.structs import Binding
from brokers.series.metrics import Kind
from tests.collect.conftest import Tick, detail, read, register, tick
from tests.dead_letters.topologies import BEHIND_RETRY, CAUGHT_BY_POLICY, bound, exchange, search, sources
from tests.support.brokers import TestBroker
from tests.support.collected import wait_until

__all__ = ["read", "tick"]
FANOUT = [exchange("dlx", "fanout")]


def test_it_finds_a_dead_letter_queue_that_the_policy_of_its_work_queues_applies_to() -> None:
    queues = [DeadLettering(name, "dlx", expires=True) for name in ("jobs.one", "jobs.two", "jobs.dlq")]
    found = search(queues, FANOUT, [bound("dlx", "jobs.dlq")])
    assert sources(found) == {"jobs.dlq": ("jobs.one", "jobs.two")}
    assert found.waiting == set()


@pytest.mark.parametrize("expires", [True, False], ids=["by policy", "by argument"])
def test_it_finds_several_dead_letter_queues_that_the_policy_applies_to(expires: bool) -> None:
    queues = [
        *(DeadLettering(name, "dlx", expires=expires) for name in ("one", "two")),
        *(DeadLettering(name, "dlx", expires=True) for name in ("archive", "graves")),
    ]
    found = search(queues, FANOUT, [bound("dlx", "archive"), bound("dlx", "graves")])
    assert sources(found) == {"archive": ("one", "two"), "graves": ("one", "two")}
    assert found.waiting == set()


def test_it_finds_the_dead_letters_of_a_work_queue_with_a_ttl_that_a_retry_queue_leads_back_to() -> None:
    queues = [
        DeadLettering("mail.send", "dlx", "expired", expires=True),
        DeadLettering("mail.send.retry", "", "mail.send", expires=True),
        DeadLettering("mail.too-late"),
    ]
    found = search(queues, [exchange("dlx")], [bound("dlx", "mail.too-late", "expired")])
    assert sources(found) == {"mail.too-late": ("mail.send",)}
    assert found.waiting == {"mail.send.retry"}


@pytest.mark.parametrize("name", ["orders.30s", "orders_5m", "delay.10min", "orders.wait.1h"])
def test_it_knows_the_names_that_people_give_delay_queues(name: str) -> None:
    queues = [
        DeadLettering("orders", "", "graves", expires=True),
        DeadLettering(name, "", "orders", expires=True),
        DeadLettering("graves"),
    ]
    found = search(queues)
    assert sources(found) == {"graves": ("orders",)}
    assert found.waiting == {name}


def test_it_finds_both_of_two_dead_letter_queues_in_a_row() -> None:
    queues = [
        DeadLettering("orders", "", "orders.dlq"),
        DeadLettering("orders.dlq", "", "archive", expires=True),
        DeadLettering("archive"),
    ]
    found = search(queues)
    assert sources(found) == {"orders.dlq": ("orders",), "archive": ("orders.dlq",)}
    assert found.waiting == set()


def test_a_dead_letter_queue_that_gives_letters_back_after_a_while_delays_them() -> None:
    found = search([DeadLettering("orders", "", "orders.dlq"), DeadLettering("orders.dlq", "", "orders", expires=True)])
    assert sources(found) == {}
    assert found.waiting == {"orders.dlq"}


@pytest.mark.parametrize("name", ["orders.retry", "orders-dlq", "retry.orders"])
def test_it_does_not_take_a_work_queue_for_the_dead_letter_queue_of_one_that_gives_its_letters_back(name: str) -> None:
    # Each message brings its own expiration, so the queue has no TTL.
    assert "orders" not in sources(search([DeadLettering("orders", "", name), DeadLettering(name, "", "orders")]))


def test_it_does_not_take_work_queues_for_the_dead_letter_queues_of_a_delay_queue_that_clients_send_to() -> None:
    queues = [
        DeadLettering("later", "events", expires=True),
        DeadLettering("orders", "", "orders.dlq"),
        DeadLettering("orders.dlq"),
    ]
    found = search(queues, [exchange("events", "fanout")], [bound("events", "orders")])
    assert sources(found) == {"orders.dlq": ("orders",)}


def test_the_last_word_of_a_name_counts() -> None:
    queues = [DeadLettering(name, "dlx", expires=True) for name in ("orders", "orders.retry.dlq", "archive")]
    found = search(queues, FANOUT, [bound("dlx", "orders.retry.dlq"), bound("dlx", "archive")])
    assert sources(found) == {"orders.retry.dlq": ("orders",), "archive": ("orders",)}


def test_letters_that_stay_for_a_day_do_not_just_pass_through() -> None:
    queues = [
        DeadLettering("orders", "", "graves"),
        DeadLettering("graves", "", "archive", True, 86_400_000),
        DeadLettering("archive"),
    ]
    assert sources(search(queues)) == {"graves": ("orders",), "archive": ("graves",)}


def test_a_common_dead_letter_queue_may_have_the_name_that_others_end_with() -> None:
    assert sources(search([DeadLettering("orders.dlq", "", "dlq"), DeadLettering("dlq")])) == {"dlq": ("orders.dlq",)}


def test_other_queues_letters_in_a_work_queue_with_a_retry_are_no_dead_letters() -> None:
    queues = [
        DeadLettering("orders", "", "orders.retry", expires=True),
        DeadLettering("orders.retry", "", "orders", expires=True),
        DeadLettering("parcels", "", "orders.retry"),
    ]
    found = search(queues)
    assert sources(found) == {}
    assert found.waiting == {"orders.retry"}


@pytest.mark.parametrize("name", ["celery_delayed_{}", "nsb.v2.delay-level-{:02}", "later/{}/s"])
def test_the_steps_of_a_ladder_of_delays_are_no_dead_letter_queues(name: str) -> None:
    """Celery's and NServiceBus's: 28 queues, each with twice the time of the one before it, up to four years. A message
    waits in some of them, as the digits of its key say."""
    steps = [name.format(step) for step in range(28)]
    onward = ["due", *steps]
    queues = [
        DeadLettering(queue, onward[step], expires=True, ttl_ms=1000 * 2**step, keeps=True)
        for step, queue in enumerate(steps)
    ]
    bindings = []
    for step, queue in enumerate(steps):
        digits = "*." * (27 - step)
        bindings.append(bound(queue, queue, f"{digits}1.#"))
        bindings.append(
            Binding(
                source=queue,
                vhost="v",
                destination=onward[step],
                destination_type="exchange",
                routing_key=f"{digits}0.#",
            )
        )
    bindings.append(bound("due", "thumbnails", "#.thumbnails"))
    work = [DeadLettering("thumbnails", "", "thumbnails.dlq"), DeadLettering("thumbnails.dlq")]
    found = search([*queues, *work], [exchange(one, "topic") for one in onward], bindings)
    assert found.waiting == set(steps)
    assert sources(found) == {"thumbnails.dlq": ("thumbnails",)}


def test_work_queues_with_numbers_are_no_ladder() -> None:
    queues = [DeadLettering(f"jobs.{number}", "", "graves", expires=True) for number in range(5)]
    assert sources(search([*queues, DeadLettering("graves")])) == {
        "graves": tuple(f"jobs.{number}" for number in range(5))
    }


def test_messages_may_wait_for_days_in_a_queue_that_is_named_for_it() -> None:
    found = search(
        [DeadLettering("reminders.delay", "", "reminders", True, 3 * 86_400_000), DeadLettering("reminders")]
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
def test_it_finds_where_letters_really_arrive(
    broker: TestBroker,
    vhost: str,
    amqp: pika.BlockingConnection,
    read: Tick,
    definitions: dict[str, Any],
    grave: str,
    whose: tuple[str, ...],
    work: tuple[str, ...],
) -> None:
    broker.api("POST", f"definitions/{vhost}", definitions)
    watched = register(broker)
    read(watched)
    known = {one["name"]: detail(watched, Kind.QUEUE, vhost, one["name"]) for one in definitions["queues"]}
    assert (known[grave].dead_letters_of, known[grave].waits) == (whose, False)
    assert [name for name, one in known.items() if one.dead_letters_of] == [grave]
    assert not any(known[name].waits for name in work)
    channel = amqp.channel()
    channel.confirm_delivery()
    for name in work:
        channel.basic_publish("", name, name.encode(), mandatory=True)
        method = wait_until(lambda name=name: channel.basic_get(name)[0], 10, f"a message in {name}")  # type: ignore[misc]
        channel.basic_reject(method.delivery_tag, requeue=False)
    arrived = {wait_until(lambda: channel.basic_get(grave, auto_ack=True)[2], 10, f"letters in {grave}") for _ in work}
    assert arrived == {name.encode() for name in work}
