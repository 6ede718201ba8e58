"""Smoke tests for the shared fixtures."""

import pika
import pytest
from playwright.sync_api import Page

from brokers.metrics.series.latest_snapshot import get_latest_snapshot
from brokers.metrics.series.metrics import Kind
from dashboard.accounts.models import Role
from tests.support.builders import append_snapshot, make_broker, make_user, snapshot_queue
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker


def test_broker_fixture_provides_a_real_broker(broker: TestBroker, vhost: str, amqp: pika.BlockingConnection) -> None:
    channel = amqp.channel()
    channel.queue_declare("here")
    channel.basic_publish("", "here", b"one")
    assert broker.api("GET", "overview")["rabbitmq_version"].startswith(broker.version)
    assert [one["name"] for one in broker.api("GET", f"queues/{vhost}")] == ["here"]


@pytest.mark.django_db
def test_builders_create_a_readable_snapshot() -> None:
    broker = make_broker()
    make_user("viewer", (Role.VIEWER, broker, "shop-*"))
    append_snapshot(
        broker, {Kind.QUEUE: [snapshot_queue("/", "b", ready=2), snapshot_queue("/", "a", ready=5, unacked=1)]}
    )
    shown = get_latest_snapshot(broker.id)
    assert shown is not None


@pytest.mark.browser
def test_page_fixture_opens_a_browser(page: Page) -> None:
    page.goto("about:blank")
    assert page.evaluate("1 + 1") == 2


def test_every_failing_case_is_reported() -> None:
    @all_cases("number, most", [(1, 5), (7, 5), (2, 5), (8, 5)])
    def check(number: int, most: int) -> None:
        assert number <= most

    with pytest.raises(ExceptionGroup, match="2 of 4 cases failed") as raised:
        check()
    assert [one.__notes__ for one in raised.value.exceptions] == [
        ["In the case number=7, most=5"],
        ["In the case number=8, most=5"],
    ]
