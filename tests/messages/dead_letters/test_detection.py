"""Ordinary queues are not mistaken for dead-letter queues, and users can override the detection either way."""

import numpy as np
import pytest

from brokers.messages.reading.queues.facts import fetch_queue_info
from brokers.metrics.consumer_states import state
from brokers.metrics.consumer_states.queue_trends import QueuePoll, QueueTrends
from brokers.metrics.series.metrics import Kind
from brokers.rabbitmq.dead_letters.queues import is_named_like_dead_letter_queue
from brokers.rabbitmq.dead_letters.routes import DeadLetterSettings
from brokers.registry.details import QueueDetail
from dashboard.accounts.models import AuditEntry, Role
from dashboard.common.queues.state_names import State
from dashboard.common.queues.states import determine_queue_state
from tests.brokers.polling.conftest import Poll, load_detail, read, register
from tests.messages.dead_letters.topologies import build_binding, exchange, find_routes, sources
from tests.messages.pages.test_queue_page import client_of
from tests.support.builders import make_user
from tests.support.cases import all_cases
from tests.support.messages.dead_letters import Shop
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import wait_until
from tests.support.warren.pages import read_html

__all__ = ["read"]
EXCHANGES = [exchange("payments", "topic"), exchange("orders", "topic"), exchange("dlx", "fanout")]
QUEUES = [
    DeadLetterSettings("capture", "dlx"),
    DeadLetterSettings("later", "payments", "capture.retried", expires=True, ttl_ms=30_000),
    DeadLetterSettings("graves"),
    DeadLetterSettings("audit"),
]
BINDINGS = [build_binding("payments", "capture", "capture.*"), build_binding("dlx", "graves")]


@all_cases(
    "bindings",
    [
        [build_binding("payments", "audit", "#")],
        [build_binding("payments", "audit", "capture.retried"), build_binding("orders", "audit", "#")],
    ],
)
def test_queue_fed_by_publishers_is_not_a_dlq(bindings: list) -> None:
    found = find_routes(QUEUES, EXCHANGES, [*BINDINGS, *bindings])
    assert sources(found) == {"graves": ("capture",)}
    assert found.ordinary_queues["audit"].names == ("later",)


def test_dlq_can_share_exchange_with_its_work_queue() -> None:
    queues = [DeadLetterSettings("work", "orders", "dead.order"), DeadLetterSettings("graves")]
    found = find_routes(
        queues, EXCHANGES, [build_binding("orders", "work", "*.created"), build_binding("orders", "graves", "dead.*")]
    )
    assert sources(found) == {"graves": ("work",)}


def test_error_queues_of_rebus_and_symfony_are_recognized() -> None:
    assert is_named_like_dead_letter_queue("error")
    assert is_named_like_dead_letter_queue("failed")


@all_cases("delays, expected", [(True, State.WAITING), (False, State.STALLED)])
def test_worker_holding_delayed_tasks_is_not_stalled(delays: bool, expected: State) -> None:
    figures = {"ready": 0, "unacked": 20, "consumers": 1, "published": 20, "delivered": 20, "acknowledged": 0}
    memory, no = QueueTrends(), np.array([False])
    for poll in range(1, 40):
        columns = {name: np.array([float(value)]) for name, value in figures.items()}
        tick = QueuePoll(poll * 5000, np.array([1], np.uint32), columns, no, no, no, worker_delays=np.array([delays]))
        memory, [named] = state.update_consumer_states(memory, tick)
    assert determine_queue_state(QueueDetail(type="classic"), figures | {"consumer_state": named}) is expected


@pytest.mark.django_db(transaction=True)
def test_manual_classification_applies_immediately_and_survives_polls(
    any_broker: TestBroker, vhost: str, read: Poll
) -> None:
    Shop(any_broker, vhost, "quorum").close()
    broker = register(any_broker)
    read(broker)
    operator = client_of(make_user("maya", (Role.OPERATOR, broker, vhost)))
    viewer = client_of(make_user("leo", (Role.VIEWER, broker, vhost)))
    url = f"/brokers/{broker.pk}/queue/dead-letter-detection?vhost={vhost}&name="

    def detected() -> list[bool]:
        return [load_detail(broker, Kind.QUEUE, vhost, name).is_dead_letter_queue for name in ("dead", "work")]

    assert "receives dead letters from 1 queue." in read_html(operator.get(f"{url}dead"))
    assert viewer.post(f"{url}dead", {"dead_letter_queue": "no"}).status_code == 403
    operator.post(f"{url}dead", {"dead_letter_queue": "no"})
    operator.post(f"{url}work", {"dead_letter_queue": "yes"})
    assert detected() == [False, True]
    read(broker)
    assert detected() == [False, True]
    # Peeking safely still depends on the queues that dead-letter to this one.
    assert len(fetch_queue_info(broker, vhost, "dead", 1).facts.sources) == 1
    operator.post(f"{url}dead", {"dead_letter_queue": "auto"})
    assert load_detail(broker, Kind.QUEUE, vhost, "dead").dead_letters_of == ("work",)
    assert AuditEntry.objects.filter(action="queue.dead_letter_override", outcome="done").count() == 3


@pytest.mark.gate
@pytest.mark.django_db(transaction=True)
def test_error_suffix_with_a_hyphen_requires_a_namesake(any_broker: TestBroker, vhost: str, read: Poll) -> None:
    expected = {"mailer": False, "mailer-error": True, "payment-error": False, "log": False, "log-error": False}
    for name in expected:
        any_broker.api("PUT", f"queues/{vhost}/{name}", {"durable": True})
    broker = register(any_broker)
    read(broker)
    assert {name: load_detail(broker, Kind.QUEUE, vhost, name).is_dead_letter_queue for name in expected} == expected
    assert not load_detail(broker, Kind.QUEUE, vhost, "mailer-error").is_confirmed_dead_letter_queue

    def is_work_queue() -> bool:
        read(broker)
        return not load_detail(broker, Kind.QUEUE, vhost, "mailer-error").is_dead_letter_queue

    with any_broker.connect(vhost) as connection:
        connection.channel().basic_consume("mailer-error", lambda *_: None)
        wait_until(is_work_queue, 30, "the consumer is listed")
    assert is_work_queue()
