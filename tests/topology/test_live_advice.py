"""Tests for advice based on a broker's current metrics and clients."""

import math
import time
from typing import Any

import pika
import pytest
from django.test import Client as Browser

from brokers.core.clock import now_ms
from brokers.detection.advice.fixes import build_fix_links
from brokers.detection.advice.text import describe_advice
from brokers.detection.detectors.advice import collect_configuration_advice
from brokers.rabbitmq.management.structs import Queue
from brokers.topology.advice import Advice, AdviceItem
from brokers.topology.clients import Client
from brokers.topology.live_advice import LiveMetrics, get_advice_from_live_metrics
from brokers.topology.reading import fetch_topology
from dashboard.accounts.models import Role
from tests.brokers.polling.conftest import register
from tests.problems.support import store_poll
from tests.support.builders import make_user, snapshot_queue
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.simulated.topologies import build_topology
from tests.support.waiting import scale_timeout
from tests.support.warren.detectors import build_context
from tests.topology.test_advice import queue

QUEUES = [
    Queue(name="work", type="classic", durable=True),
    queue("bounded", max_length=50_000, dead_letter_exchange="", dead_letter_routing_key="dlq"),
    queue("dlq", message_ttl=86_400_000),
]


@all_cases(
    ("evidence", "expected"),
    [
        (LiveMetrics(nodes=3, ready={"work": math.nan, "dlq": 0, "deleted": 1e6}), []),
        (LiveMetrics(ready={"work": 20_000}, consumers={"work": 0}), [Advice.UNBOUNDED]),
        (LiveMetrics(ready={"work": 20_000}, consumers={"work": math.nan}), []),
        (LiveMetrics(ready={"bounded": 20_000}, consumers={"bounded": 0}), []),
        (LiveMetrics(ready={"work": 2_000}, nodes=3), [Advice.UNREPLICATED]),
        (LiveMetrics(ready={"dlq": 3}), [Advice.EVAPORATES]),
        (LiveMetrics(ready={"work": 20_000}, consumers={"work": 0}, overrides={"work": True}), []),
        (LiveMetrics(ready={"dlq": 3}, overrides={"dlq": False}), []),
        (LiveMetrics(connection_open_rate=20, publish_rate=21), [Advice.CONNECTION_CHURN]),
        (LiveMetrics(connection_open_rate=2, publish_rate=500), []),
        (LiveMetrics([Client("v", "{mailer}", unlimited_unacked=5)]), []),
    ],
)
def test_advice_is_given_only_if_metrics_support_it(evidence: LiveMetrics, expected: list[Advice]) -> None:
    shop = build_topology(QUEUES, [], [], "4.3.6")
    advice = get_advice_from_live_metrics(shop, evidence)
    assert [advised.advice for advised in advice] == expected
    assert all(describe_advice(advised)[2].endswith(".") for advised in advice)


def test_reports_an_unsupported_rabbitmq_version() -> None:
    assert (
        get_advice_from_live_metrics(build_topology([], [], [], "3.13.7"), LiveMetrics(nodes=1))[0].advice
        is Advice.UNSUPPORTED
    )
    assert get_advice_from_live_metrics(build_topology([], [], []), LiveMetrics(nodes=1)) == ()


@pytest.mark.django_db(transaction=True)
def test_fix_for_unbounded_queue_can_be_previewed_and_applied(any_broker: TestBroker, vhost: str) -> None:
    any_broker.api("PUT", f"queues/{vhost}/work", {"durable": True})
    row, browser = register(any_broker), _administrator()
    advised = AdviceItem(Advice.UNBOUNDED, ("work",), figure=10_000)
    _, address = next(build_fix_links(row.pk, vhost, fetch_topology(row, vhost), advised))
    assert browser.get(address).context["preview"] is not None
    assert any_broker.api("GET", f"policies/{vhost}") == []
    path, _, fields = address.partition("?")
    browser.post(path, fields, content_type="application/x-www-form-urlencoded")
    [policy] = any_broker.api("GET", f"policies/{vhost}")
    assert (policy["pattern"], policy["definition"]) == ("^work$", {"max-length": 20_000, "overflow": "reject-publish"})


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_misbehaving_client_appears_only_in_its_vhost(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection
) -> None:
    channel = amqp.channel()
    channel.queue_declare("work", durable=True)
    channel.basic_consume("work", lambda *_: None)
    for key in ["work"] * 1_000 + ["nowhere"]:
        channel.basic_publish("", key, b"")
    row = store_poll(snapshot_queue(vhost, "work", ready=0, consumers=1), broker=register(broker))
    address, browser = f"/brokers/{row.pk}/topology", _administrator()

    def shown(name: str) -> tuple[list[tuple[str, str]], int]:
        page: Any = browser.get(address, {"vhost": name}).context
        advice = [
            (one.title, one.name)
            for one in collect_configuration_advice(build_context(row, now_ms())).findings
            if one.vhost == name
        ]
        return advice, sum(box.icon == "conn" for box in page["picture"].boxes)

    titles = ["No prefetch limit"]
    deadline = time.monotonic() + scale_timeout(120)
    while (seen := shown(vhost)) != ([(title, broker.username) for title in titles], 2):
        assert time.monotonic() < deadline, seen
        amqp.sleep(0.5)
    other = broker.make_vhost()
    try:
        assert shown(other) == ([], 0)
    finally:
        broker.delete_vhost(other)


def _administrator() -> Browser:
    browser = Browser()
    browser.force_login(make_user("root", Role.ADMINISTRATOR))
    return browser
