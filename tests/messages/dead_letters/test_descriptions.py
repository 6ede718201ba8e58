"""Tests for the descriptions of dead-letter problems, sources and reasons."""

import pytest

from brokers.rabbitmq.dead_letters.problems import Code, DeadLetterProblem
from brokers.rabbitmq.dead_letters.routes import Reason
from brokers.registry.details import QueueDetail
from brokers.status.text import dead_letter_routes as descriptions

TO_DLX = "they are routed to the exchange dlx (set by the policy p), which"
LOOP = "the dead-letter route is a loop"
DROPS = "and RabbitMQ drops looping messages."


@pytest.mark.parametrize(
    ("fault", "said"),
    [
        (DeadLetterProblem(Code.NO_EXCHANGE, exchange="dlx"), f"Dead letters are lost: {TO_DLX} does not exist."),
        (
            DeadLetterProblem(Code.NO_EXCHANGE, exchange="dlx", kept=True),
            f"Dead letters stay in the queue: {TO_DLX} does not exist.",
        ),
        (
            DeadLetterProblem(Code.NO_ROUTE, exchange="dlx", key="paid"),
            f"Dead letters with the routing key paid are lost: {TO_DLX} has no matching binding.",
        ),
        (
            DeadLetterProblem(Code.NO_ROUTE, exchange="dlx", key="#"),
            f"Dead letters are lost: {TO_DLX} has no matching binding.",
        ),
        (
            DeadLetterProblem(
                Code.CYCLE, queues=("orders", "orders.retry"), reasons=(Reason.EXPIRED, Reason.DELIVERY_LIMIT)
            ),
            f"Messages that expire or exceed the delivery limit are lost: {LOOP} through orders.retry, {DROPS}",
        ),
        (
            DeadLetterProblem(Code.CYCLE, queues=("orders",), reasons=(Reason.EXPIRED,)),
            f"Messages that expire are lost: {LOOP}, {DROPS}",
        ),
        (
            DeadLetterProblem(Code.DELETED, ttl_ms=1_800_000, unused_ms=1_200_000),
            (
                "Messages are lost: their TTL is 30 min, but the queue and its messages are deleted after 20 min "
                "without use. Publishing does not count as use. Set x-expires higher than the message TTL."
            ),
        ),
    ],
)
def test_describes_why_dead_letters_are_lost(fault: DeadLetterProblem, said: str) -> None:
    assert descriptions.describe_routing_problem(fault, "set by the policy p") == said


def test_describes_missing_queue_on_default_exchange() -> None:
    said = descriptions.describe_routing_problem(DeadLetterProblem(Code.NO_ROUTE, key="gone"), "")
    assert said == (
        "Dead letters with the routing key gone are lost: "
        "they are routed to the default exchange, and no queue has that name."
    )


def test_describes_problems_of_a_dead_letter_queue() -> None:
    assert (
        descriptions.describe_dlq_misconfiguration(DeadLetterProblem(Code.EVAPORATES, ttl_ms=604_800_000)).short
        == "Messages are lost after 7 d"
    )
    assert (
        descriptions.describe_dlq_misconfiguration(DeadLetterProblem(Code.EVAPORATES, ttl_ms=0)).short
        == "Messages are lost after 0 ms"
    )
    assert (
        descriptions.describe_dlq_misconfiguration(DeadLetterProblem(Code.CAUGHT, policy="all")).short
        == "Policy all applies here too"
    )
    assert (
        descriptions.describe_dlq_misconfiguration(DeadLetterProblem(Code.NO_EXCHANGE, exchange="x")).short
        == "Loses its own dead letters"
    )


def test_long_list_of_source_queues_is_shortened() -> None:
    detail = QueueDetail(dead_letters_of=("a", "b", "c"), dead_letter_sources=5)
    assert descriptions.describe_source_queues(detail) == descriptions.LabelWithTooltip(
        "a, b +3", "This queue receives dead letters from a, b, c and 2 more."
    )
    assert descriptions.describe_source_queues(QueueDetail(named_like_dlq=True)).short == "name match only"
    assert descriptions.describe_source_queues(QueueDetail(named_like_dlq=True, waits=True)).short == "delay queue"


def test_describes_dead_letter_reasons() -> None:
    said = descriptions.describe_dead_letter_reasons((Reason.REJECTED, Reason.MAXLEN))
    assert said == "Messages arrive here when a consumer rejects them or the queue is full."
    assert descriptions.describe_dead_letter_reasons(()) == ""
