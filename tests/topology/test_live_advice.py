"""Advice and clients from what a broker does now."""

from __future__ import annotations

import math
import time
from typing import Any

import pika
import pytest
from django.test import Client as Browser

from brokers.rabbitmq.structs import Queue
from brokers.topology.advice import Advice, AdviceItem
from brokers.topology.clients import Client
from brokers.topology.live_advice import Evidence, advise_live
from brokers.topology.reading import read_topology, topology
from dashboard.accounts.models import Role
from dashboard.pages.advice_fixes import fixes
from dashboard.pages.advice_words import note
from tests.collect.conftest import register
from tests.support.brokers import TestBroker
from tests.support.builders import make_user
from tests.support.cases import all_cases
from tests.topology.test_advice import queue

QUEUES = [
    Queue(name="work", type="classic", durable=True),
    queue("bounded", max_length=50_000, dead_letter_exchange="", dead_letter_routing_key="dlq"),
    queue("dlq", message_ttl=86_400_000),
]


@all_cases(
    ("evidence", "expected"),
    [
        (Evidence(nodes=3, ready={"work": math.nan, "dlq": 0, "deleted": 1e6}), []),
        (Evidence(ready={"work": 20_000}, consumers={"work": 0}), [Advice.UNBOUNDED]),
        (Evidence(ready={"work": 20_000}, consumers={"work": math.nan}), []),
        (Evidence(ready={"bounded": 20_000}, consumers={"bounded": 0}), []),
        (Evidence(ready={"work": 2_000}, nodes=3), [Advice.UNREPLICATED]),
        (Evidence(ready={"dlq": 3}), [Advice.EVAPORATES]),
        (Evidence(connection_open_rate=20, publish_rate=21), [Advice.CONNECTION_CHURN]),
        (Evidence(connection_open_rate=2, publish_rate=500), []),
        (Evidence([Client("v", "{mailer}", dropped=2, unlimited_unacked=5)]), [Advice.DROPPED]),
    ],
)
def test_it_advises_only_with_evidence(evidence: Evidence, expected: list[Advice]) -> None:
    shop = topology(QUEUES, [], [], "4.3.6")
    advice = advise_live(shop, evidence)
    assert [advised.advice for advised in advice] == expected
    assert all(note(advised, tuple(fixes(1, "v", shop, advised))).links for advised in advice)


def test_it_names_a_version_without_support() -> None:
    assert advise_live(topology([], [], [], "3.13.7"), Evidence(nodes=1))[0].advice is Advice.UNSUPPORTED
    assert advise_live(topology([], [], []), Evidence(nodes=1)) == ()


@pytest.mark.django_db(transaction=True)
def test_the_fix_of_an_unbounded_queue_is_previewed_and_applied(any_broker: TestBroker, vhost: str) -> None:
    any_broker.api("PUT", f"queues/{vhost}/work", {"durable": True})
    row, browser = register(any_broker), _administrator()
    advised = AdviceItem(Advice.UNBOUNDED, ("work",), figure=10_000)
    _, address = next(fixes(row.pk, vhost, read_topology(row, vhost), advised))
    assert browser.get(address).context["preview"] is not None
    assert any_broker.api("GET", f"policies/{vhost}") == []
    path, _, fields = address.partition("?")
    browser.post(path, fields, content_type="application/x-www-form-urlencoded")
    [policy] = any_broker.api("GET", f"policies/{vhost}")
    assert (policy["pattern"], policy["definition"]) == ("^work$", {"max-length": 20_000, "overflow": "reject-publish"})


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_a_careless_client_is_drawn_and_advised_in_its_vhost_only(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection
) -> None:
    channel = amqp.channel()
    channel.queue_declare("work", durable=True)
    channel.basic_consume("work", lambda *_: None)
    for key in ["work"] * 1_000 + ["nowhere"]:
        channel.basic_publish("", key, b"")
    address, browser = f"/brokers/{register(broker).pk}/topology", _administrator()

    def shown(name: str) -> tuple[list[str], int]:
        page: Any = browser.get(address, {"vhost": name}).context
        return [shown.title for shown in page["notes"]], sum(box.icon == "conn" for box in page["picture"].boxes)

    titles = ["is silently losing messages", "has no prefetch limit"]
    deadline = time.monotonic() + 120
    while (seen := shown(vhost)) != ([f"{broker.username} {title}" for title in titles], 2):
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
