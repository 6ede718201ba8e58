"""What is wrong with where letters go: told from definitions, and held against what brokers do with real letters."""

from __future__ import annotations

import time
from typing import Any

import pika
import pytest

from brokers.rabbitmq.dead_letter_problems import Code, Fault
from brokers.rabbitmq.dead_letter_routes import Reason
from brokers.rabbitmq.dead_letters import DeadLettering, dead_lettering
from brokers.registry.details import QueueDetail
from brokers.series.metrics import Kind
from tests.collect.conftest import Tick, detail, read, register, tick
from tests.dead_letters.topologies import CAUGHT_BY_POLICY, bound, exchange, search
from tests.support.brokers import TestBroker
from tests.support.collected import wait_until

__all__ = ["read", "tick"]
WEEK_MS = 604_800_000


def test_a_missing_exchange_loses_letters() -> None:
    found = search([DeadLettering("orders", "dlx")]).faults
    assert found == {"orders": (Fault(Code.NO_EXCHANGE, exchange="dlx"),)}


def test_an_exchange_without_a_binding_for_the_key_loses_letters() -> None:
    queues = [
        DeadLettering("orders", "dlx", "dead"),
        DeadLettering("parcels", "dlx"),
        DeadLettering("fine", "dlx", "graves"),
        DeadLettering("graves"),
    ]
    found = search(queues, [exchange("dlx")], [bound("dlx", "graves", "graves")]).faults
    assert found == {
        "orders": (Fault(Code.NO_ROUTE, exchange="dlx", key="dead"),),
        "parcels": (Fault(Code.NO_ROUTE, exchange="dlx", key="parcels"),),
    }


def test_one_key_without_a_binding_is_enough() -> None:
    queues = [DeadLettering("orders", "dlx"), DeadLettering("graves")]
    exchanges = [exchange("shop", "topic"), exchange("dlx", "topic")]
    bindings = [bound("shop", "orders", "order.paid"), bound("shop", "orders", "refund.*")]
    found = search(queues, exchanges, [*bindings, bound("dlx", "graves", "order.#")])
    assert found.faults == {"orders": (Fault(Code.NO_ROUTE, exchange="dlx", key="refund.*"),)}


def test_letters_evaporate_where_a_dead_letter_queue_has_a_ttl_and_no_way_on() -> None:
    queues = [DeadLettering("orders", "", "graves"), DeadLettering("graves", expires=True, ttl_ms=WEEK_MS)]
    assert search(queues).faults == {"graves": (Fault(Code.EVAPORATES, ttl_ms=WEEK_MS),)}


def test_letters_that_go_on_to_an_archive_do_not_evaporate() -> None:
    queues = [
        DeadLettering("orders", "", "orders.dlq"),
        DeadLettering("orders.dlq", "", "archive", True, WEEK_MS),
        DeadLettering("archive"),
    ]
    assert search(queues).faults == {}


@pytest.mark.parametrize("graves", [("graves",), ("archive", "graves")])
def test_a_policy_that_applies_to_the_dead_letter_queue_makes_letters_evaporate(graves: tuple[str, ...]) -> None:
    queues = [DeadLettering(name, "dlx", None, True, WEEK_MS, policy="all") for name in ("orders", *graves)]
    found = search(queues, [exchange("dlx", "fanout")], [bound("dlx", name) for name in graves])
    both = (Fault(Code.EVAPORATES, ttl_ms=WEEK_MS), Fault(Code.CAUGHT, policy="all"))
    assert found.faults == dict.fromkeys(graves, both)


def ring(*names: str, first: tuple[Reason, ...]) -> list[DeadLettering]:
    """Queues that dead-letter in a circle; all but the first have a TTL."""
    on = (*names[1:], names[0])
    return [
        DeadLettering(name, "", to, expires=place > 0, reasons=(Reason.REJECTED, Reason.EXPIRED) if place else first)
        for place, (name, to) in enumerate(zip(names, on, strict=True))
    ]


def test_a_retry_loses_what_died_without_a_reject() -> None:
    every = tuple(Reason)
    assert search(ring("orders", "orders.retry", first=every), version="4.3.6").faults == {
        "orders": (Fault(Code.CYCLE, queues=("orders", "orders.retry"), reasons=every[1:]),)
    }
    assert search(ring("orders", "orders.retry", first=(Reason.REJECTED,)), version="3.10.8").faults == {}


def test_a_retry_over_two_queues_loses_rejected_messages_too_before_3_13_3() -> None:
    names = ("orders", "orders.wait.5s", "orders.wait.1m")
    old = search(ring(*names, first=(Reason.REJECTED,)), version="3.10.8")
    assert old.faults == {"orders": (Fault(Code.CYCLE, queues=names, reasons=(Reason.REJECTED,)),)}
    assert search(ring(*names, first=(Reason.REJECTED,)), version="4.0.5").faults == {}


def test_a_queue_that_dead_letters_to_itself_loses_what_expires() -> None:
    looped = DeadLettering("orders", "", expires=True, reasons=(Reason.REJECTED, Reason.EXPIRED))
    assert search([looped]).faults == {"orders": (Fault(Code.CYCLE, queues=("orders",), reasons=(Reason.EXPIRED,)),)}


@pytest.mark.parametrize(
    ("kind", "version", "arguments", "policy", "expected"),
    [
        ("classic", "4.3.6", {}, {}, "rejected"),
        ("classic", "4.3.6", {"x-message-ttl": 0}, {"max-length": 5}, "rejected expired maxlen"),
        ("classic", "4.3.6", {"x-max-length-bytes": 5, "x-overflow": "reject-publish"}, {}, "rejected"),
        ("classic", "4.3.6", {"x-max-length": 5, "x-overflow": "reject-publish-dlx"}, {}, "rejected maxlen"),
        ("quorum", "4.3.6", {}, {}, "rejected delivery_limit"),
        ("quorum", "4.3.6", {"x-delivery-limit": -1}, {}, "rejected"),
        ("quorum", "3.10.8", {}, {}, "rejected"),
        ("quorum", "3.10.8", {}, {"delivery-limit": 3}, "rejected delivery_limit"),
    ],
)
def test_it_tells_for_which_reasons_messages_can_die(
    kind: str, version: str, arguments: dict[str, Any], policy: dict[str, Any], expected: str
) -> None:
    assert " ".join(dead_lettering("orders", arguments, policy, kind, version=version).reasons) == expected


def test_a_dead_letter_queue_has_the_reasons_of_all_its_sources() -> None:
    queues = [
        DeadLettering("a", "", "graves", reasons=(Reason.REJECTED, Reason.MAXLEN)),
        DeadLettering("b", "", "graves", reasons=(Reason.REJECTED, Reason.EXPIRED)),
        DeadLettering("graves"),
    ]
    found = search(queues).dead_letter_queues["graves"]
    assert found.reasons == (Reason.REJECTED, Reason.EXPIRED, Reason.MAXLEN)


def test_nothing_is_lost_where_a_queue_dead_letters_at_least_once() -> None:
    arguments = {
        "x-dead-letter-exchange": "dlx",
        "x-dead-letter-strategy": "at-least-once",
        "x-overflow": "reject-publish",
    }
    assert search([dead_lettering("orders", arguments, {}, "quorum")]).faults == {
        "orders": (Fault(Code.NO_EXCHANGE, exchange="dlx", kept=True),)
    }


@pytest.mark.parametrize(("expires", "lost"), [(1_200_000, True), (1_800_000, True), (3_600_000, False), (None, False)])
def test_a_delay_queue_that_deletes_itself_first_loses_its_messages(expires: int | None, lost: bool) -> None:
    arguments = {"x-message-ttl": 1_800_000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "reminders"}
    policy = {"expires": expires} if expires else {}
    found = search([DeadLettering("reminders"), dead_lettering("reminders.delay", arguments, policy, "classic")])
    assert found.faults == (
        {"reminders.delay": (Fault(Code.DELETED, ttl_ms=1_800_000, unused_ms=expires),)} if lost else {}
    )


# --- real brokers


def told(broker: TestBroker, vhost: str, read: Tick, *names: str) -> dict[str, QueueDetail]:
    watched = register(broker)
    read(watched)
    return {name: detail(watched, Kind.QUEUE, vhost, name) for name in names}


def taken(channel: Any, queue: str) -> tuple[int, bytes]:
    """Take a message, once there is one; return its delivery tag and body."""
    method, _, body = wait_until(lambda: _got(channel, queue), 10, f"a message in {queue}")
    return method.delivery_tag, body


@pytest.mark.django_db(transaction=True)
def test_brokers_drop_what_comes_back_without_a_reject_as_it_says(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, read: Tick
) -> None:
    channel = amqp.channel()
    back = {"x-message-ttl": 50, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders"}
    work = {"x-queue-type": "quorum", "x-delivery-limit": 1, "x-dead-letter-exchange": ""}
    channel.queue_declare("orders", durable=True, arguments={**work, "x-dead-letter-routing-key": "orders.retry"})
    channel.queue_declare("orders.retry", durable=True, arguments=back)
    known = told(broker, vhost, read, "orders", "orders.retry")
    lost = Fault(Code.CYCLE, queues=("orders", "orders.retry"), reasons=(Reason.DELIVERY_LIMIT,))
    assert known["orders"].letter_faults == (lost,)
    assert (known["orders.retry"].letter_faults, known["orders.retry"].waits) == ((), True)

    channel.confirm_delivery()
    # One after the other, since a returned message can come behind the next one.
    channel.basic_publish("", "orders", b"given up", mandatory=True)
    for _ in range(2):
        # The second return is over the limit.
        channel.basic_reject(taken(channel, "orders")[0], requeue=True)
    time.sleep(1)
    assert _got(channel, "orders") is None
    assert _got(channel, "orders.retry") is None
    channel.basic_publish("", "orders", b"rejected", mandatory=True)
    channel.basic_reject(taken(channel, "orders")[0], requeue=False)
    assert taken(channel, "orders")[1] == b"rejected"


@pytest.mark.django_db(transaction=True)
def test_it_tells_what_a_policy_does_to_a_dead_letter_queue(broker: TestBroker, vhost: str, read: Tick) -> None:
    broker.api("POST", f"definitions/{vhost}", CAUGHT_BY_POLICY)
    known = told(broker, vhost, read, "jobs.one", "jobs.dlq")
    assert known["jobs.dlq"].letter_faults == (
        Fault(Code.EVAPORATES, ttl_ms=WEEK_MS),
        Fault(Code.CAUGHT, policy="jobs"),
    )
    assert known["jobs.dlq"].dead_letter_reasons == (Reason.REJECTED, Reason.EXPIRED)
    assert known["jobs.one"].letter_faults == ()


def _got(channel: Any, queue: str) -> Any:
    found = channel.basic_get(queue)
    return None if found[0] is None else found
