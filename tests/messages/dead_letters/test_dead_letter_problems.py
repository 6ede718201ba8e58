"""Tests for detecting dead-letter routing problems from definitions, checked against real brokers."""

import time
from typing import Any

import pika
import pytest

from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.problems import Code, DeadLetterProblem
from brokers.rabbitmq.dead_letters.queues import get_dead_letter_settings
from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings, Reason
from brokers.registry.details import QueueDetail
from tests.brokers.polling.conftest import Poll, load_detail, read, register, tick
from tests.messages.dead_letters.topologies import CAUGHT_BY_POLICY, build_binding, exchange, find_routes
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until

__all__ = ["read", "tick"]
WEEK_MS = 604_800_000


def test_missing_dead_letter_exchange_is_reported() -> None:
    found = find_routes([DeadLetterSettings("orders", "dlx")]).faults
    assert found == {"orders": (DeadLetterProblem(Code.NO_EXCHANGE, exchange="dlx"),)}


def test_missing_binding_for_routing_key_is_reported() -> None:
    queues = [
        DeadLetterSettings("orders", "dlx", "dead"),
        DeadLetterSettings("parcels", "dlx"),
        DeadLetterSettings("fine", "dlx", "graves"),
        DeadLetterSettings("graves"),
    ]
    found = find_routes(queues, [exchange("dlx")], [build_binding("dlx", "graves", "graves")]).faults
    assert found == {
        "orders": (DeadLetterProblem(Code.NO_ROUTE, exchange="dlx", key="dead"),),
        "parcels": (DeadLetterProblem(Code.NO_ROUTE, exchange="dlx", key="parcels"),),
    }


def test_single_unbound_routing_key_is_reported() -> None:
    queues = [DeadLetterSettings("orders", "dlx"), DeadLetterSettings("graves")]
    exchanges = [exchange("shop", "topic"), exchange("dlx", "topic")]
    bindings = [build_binding("shop", "orders", "order.paid"), build_binding("shop", "orders", "refund.*")]
    found = find_routes(queues, exchanges, [*bindings, build_binding("dlx", "graves", "order.#")])
    assert found.faults == {"orders": (DeadLetterProblem(Code.NO_ROUTE, exchange="dlx", key="refund.*"),)}


def test_dlq_with_ttl_and_no_dlx_is_reported() -> None:
    queues = [DeadLetterSettings("orders", "", "graves"), DeadLetterSettings("graves", expires=True, ttl_ms=WEEK_MS)]
    assert find_routes(queues).faults == {"graves": (DeadLetterProblem(Code.EVAPORATES, ttl_ms=WEEK_MS),)}


def test_dlq_may_forward_expired_messages_to_another_queue() -> None:
    queues = [
        DeadLetterSettings("orders", "", "orders.dlq"),
        DeadLetterSettings("orders.dlq", "", "archive", True, WEEK_MS),
        DeadLetterSettings("archive"),
    ]
    assert find_routes(queues).faults == {}


@pytest.mark.parametrize("graves", [("graves",), ("archive", "graves")])
def test_ttl_policy_matching_the_dlq_is_reported(graves: tuple[str, ...]) -> None:
    queues = [DeadLetterSettings(name, "dlx", None, True, WEEK_MS, policy="all") for name in ("orders", *graves)]
    found = find_routes(queues, [exchange("dlx", "fanout")], [build_binding("dlx", name) for name in graves])
    both = (DeadLetterProblem(Code.EVAPORATES, ttl_ms=WEEK_MS), DeadLetterProblem(Code.CAUGHT, policy="all"))
    assert found.faults == dict.fromkeys(graves, both)


def build_cycle(*names: str, first: tuple[Reason, ...]) -> list[DeadLetterSettings]:
    """Return queues that dead-letter to each other in a cycle. All but the first have a TTL."""
    on = (*names[1:], names[0])
    return [
        DeadLetterSettings(
            name, "", to, expires=place > 0, reasons=(Reason.REJECTED, Reason.EXPIRED) if place else first
        )
        for place, (name, to) in enumerate(zip(names, on, strict=True))
    ]


def test_message_loss_in_a_retry_cycle_is_reported() -> None:
    every = tuple(Reason)
    assert find_routes(build_cycle("orders", "orders.retry", first=every), version="4.3.6").faults == {
        "orders": (DeadLetterProblem(Code.CYCLE, queues=("orders", "orders.retry"), reasons=every[1:]),)
    }
    assert find_routes(build_cycle("orders", "orders.retry", first=(Reason.REJECTED,)), version="3.10.8").faults == {}


def test_retry_cycle_loses_rejected_messages_on_older_rabbitmq() -> None:
    names = ("orders", "orders.wait.5s", "orders.wait.1m")
    old = find_routes(build_cycle(*names, first=(Reason.REJECTED,)), version="3.10.8")
    assert old.faults == {"orders": (DeadLetterProblem(Code.CYCLE, queues=names, reasons=(Reason.REJECTED,)),)}
    assert find_routes(build_cycle(*names, first=(Reason.REJECTED,)), version="4.0.5").faults == {}


def test_dead_lettering_to_the_same_queue_loses_messages() -> None:
    looped = DeadLetterSettings("orders", "", expires=True, reasons=(Reason.REJECTED, Reason.EXPIRED))
    assert find_routes([looped]).faults == {
        "orders": (DeadLetterProblem(Code.CYCLE, queues=("orders",), reasons=(Reason.EXPIRED,)),)
    }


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
def test_dead_letter_reasons_are_derived_from_queue_settings(
    kind: str, version: str, arguments: dict[str, Any], policy: dict[str, Any], expected: str
) -> None:
    assert " ".join(get_dead_letter_settings("orders", arguments, policy, kind, version=version).reasons) == expected


def test_dlq_lists_the_dead_letter_reasons_of_all_source_queues() -> None:
    queues = [
        DeadLetterSettings("a", "", "graves", reasons=(Reason.REJECTED, Reason.MAXLEN)),
        DeadLetterSettings("b", "", "graves", reasons=(Reason.REJECTED, Reason.EXPIRED)),
        DeadLetterSettings("graves"),
    ]
    found = find_routes(queues).dead_letter_queues["graves"]
    assert found.reasons == (Reason.REJECTED, Reason.EXPIRED, Reason.MAXLEN)


def test_at_least_once_queue_keeps_unroutable_dead_letters() -> None:
    arguments = {
        "x-dead-letter-exchange": "dlx",
        "x-dead-letter-strategy": "at-least-once",
        "x-overflow": "reject-publish",
    }
    assert find_routes([get_dead_letter_settings("orders", arguments, {}, "quorum")]).faults == {
        "orders": (DeadLetterProblem(Code.NO_EXCHANGE, exchange="dlx", kept=True),)
    }


@pytest.mark.parametrize(("expires", "lost"), [(1_200_000, True), (1_800_000, True), (3_600_000, False), (None, False)])
def test_delay_queue_expiring_too_early_is_reported(expires: int | None, lost: bool) -> None:
    arguments = {"x-message-ttl": 1_800_000, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "reminders"}
    policy = {"expires": expires} if expires else {}
    found = find_routes(
        [DeadLetterSettings("reminders"), get_dead_letter_settings("reminders.delay", arguments, policy, "classic")]
    )
    assert found.faults == (
        {"reminders.delay": (DeadLetterProblem(Code.DELETED, ttl_ms=1_800_000, unused_ms=expires),)} if lost else {}
    )


# --- real brokers


def poll_queue_details(broker: TestBroker, vhost: str, read: Poll, *names: str) -> dict[str, QueueDetail]:
    watched = register(broker)
    read(watched)
    return {name: load_detail(watched, Kind.QUEUE, vhost, name) for name in names}


def wait_for_message(channel: Any, queue: str) -> tuple[int, bytes]:
    """Wait for a message and return its delivery tag and body."""
    method, _, body = wait_until(lambda: _get_message(channel, queue), 10, f"a message in {queue}")
    return method.delivery_tag, body


@pytest.mark.django_db(transaction=True)
def test_broker_drops_messages_in_a_dead_letter_cycle_as_predicted(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, read: Poll
) -> None:
    channel = amqp.channel()
    back = {"x-message-ttl": 50, "x-dead-letter-exchange": "", "x-dead-letter-routing-key": "orders"}
    work = {"x-queue-type": "quorum", "x-delivery-limit": 1, "x-dead-letter-exchange": ""}
    channel.queue_declare("orders", durable=True, arguments={**work, "x-dead-letter-routing-key": "orders.retry"})
    channel.queue_declare("orders.retry", durable=True, arguments=back)
    known = poll_queue_details(broker, vhost, read, "orders", "orders.retry")
    lost = DeadLetterProblem(Code.CYCLE, queues=("orders", "orders.retry"), reasons=(Reason.DELIVERY_LIMIT,))
    assert known["orders"].dead_letter_faults == (lost,)
    assert (known["orders.retry"].dead_letter_faults, known["orders.retry"].waits) == ((), True)

    channel.confirm_delivery()
    # Publish one at a time, because a requeued message can end up behind the next one.
    channel.basic_publish("", "orders", b"given up", mandatory=True)
    for _ in range(2):
        # The second requeue exceeds the delivery limit.
        channel.basic_reject(wait_for_message(channel, "orders")[0], requeue=True)
    time.sleep(1)
    assert _get_message(channel, "orders") is None
    assert _get_message(channel, "orders.retry") is None
    channel.basic_publish("", "orders", b"rejected", mandatory=True)
    channel.basic_reject(wait_for_message(channel, "orders")[0], requeue=False)
    assert wait_for_message(channel, "orders")[1] == b"rejected"


@pytest.mark.django_db(transaction=True)
def test_poll_detects_ttl_policy_on_dlq(broker: TestBroker, vhost: str, read: Poll) -> None:
    broker.api("POST", f"definitions/{vhost}", CAUGHT_BY_POLICY)
    known = poll_queue_details(broker, vhost, read, "jobs.one", "jobs.dlq")
    assert known["jobs.dlq"].dead_letter_faults == (
        DeadLetterProblem(Code.EVAPORATES, ttl_ms=WEEK_MS),
        DeadLetterProblem(Code.CAUGHT, policy="jobs"),
    )
    assert known["jobs.dlq"].dead_letter_reasons == (Reason.REJECTED, Reason.EXPIRED)
    assert known["jobs.one"].dead_letter_faults == ()


def _get_message(channel: Any, queue: str) -> Any:
    found = channel.basic_get(queue)
    return None if found[0] is None else found
