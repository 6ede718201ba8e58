"""What is said of dead letters."""

from __future__ import annotations

import pytest

from brokers.rabbitmq.dead_letter_problems import Code, Fault
from brokers.rabbitmq.dead_letter_routes import Reason
from brokers.registry.details import QueueDetail
from dashboard.lists.dead_letters import words

TO_DLX = "they are routed to the exchange dlx (set by the policy p), which"
LOOP = "the dead-letter route is a loop"
DROPS = "and RabbitMQ drops looping messages."


@pytest.mark.parametrize(
    ("fault", "said"),
    [
        (Fault(Code.NO_EXCHANGE, exchange="dlx"), f"Dead letters are lost: {TO_DLX} does not exist."),
        (
            Fault(Code.NO_EXCHANGE, exchange="dlx", kept=True),
            f"Dead letters stay in the queue: {TO_DLX} does not exist.",
        ),
        (
            Fault(Code.NO_ROUTE, exchange="dlx", key="paid"),
            f"Dead letters with the routing key paid are lost: {TO_DLX} has no matching binding.",
        ),
        (Fault(Code.NO_ROUTE, exchange="dlx", key="#"), f"Dead letters are lost: {TO_DLX} has no matching binding."),
        (
            Fault(Code.CYCLE, queues=("orders", "orders.retry"), reasons=(Reason.EXPIRED, Reason.DELIVERY_LIMIT)),
            f"Messages that expire or exceed the delivery limit are lost: {LOOP} through orders.retry, {DROPS}",
        ),
        (
            Fault(Code.CYCLE, queues=("orders",), reasons=(Reason.EXPIRED,)),
            f"Messages that expire are lost: {LOOP}, {DROPS}",
        ),
        (
            Fault(Code.DELETED, ttl_ms=1_800_000, unused_ms=1_200_000),
            (
                "Messages are lost: their TTL is 30 min, but the queue and its messages are deleted after 20 min "
                "without use. Publishing does not count as use. Set x-expires higher than the message TTL."
            ),
        ),
    ],
)
def test_it_says_why_letters_get_lost(fault: Fault, said: str) -> None:
    assert words.of_queue(fault, "set by the policy p") == said


def test_it_says_that_no_queue_has_the_name_that_letters_are_sent_to() -> None:
    said = words.of_queue(Fault(Code.NO_ROUTE, key="gone"), "")
    assert said == (
        "Dead letters with the routing key gone are lost: "
        "they are routed to the default exchange, and no queue has that name."
    )


def test_it_says_what_is_wrong_with_a_dead_letter_queue() -> None:
    assert words.of_dead_letter_queue(Fault(Code.EVAPORATES, ttl_ms=604_800_000)).short == "Messages are lost after 7 d"
    assert words.of_dead_letter_queue(Fault(Code.EVAPORATES, ttl_ms=0)).short == "Messages are lost after 0 ms"
    assert words.of_dead_letter_queue(Fault(Code.CAUGHT, policy="all")).short == "Policy all applies here too"
    assert words.of_dead_letter_queue(Fault(Code.NO_EXCHANGE, exchange="x")).short == "Loses its own dead letters"


def test_it_names_two_sources_and_counts_the_rest() -> None:
    detail = QueueDetail(dead_letters_of=("a", "b", "c"), dead_letter_sources=5)
    assert words.sources(detail) == words.Wording(
        "a, b +3", "This queue receives dead letters from a, b, c and 2 more."
    )
    assert words.sources(QueueDetail(named_like_dlq=True)).short == "name match only"
    assert words.sources(QueueDetail(named_like_dlq=True, waits=True)).short == "delay queue"


def test_it_says_why_messages_died() -> None:
    said = words.reasons((Reason.REJECTED, Reason.MAXLEN))
    assert said.short == "rejected +1"
    assert said.full == "Messages are dead-lettered when a consumer rejects them or the queue is full."
    assert words.reasons(()).short == ""
