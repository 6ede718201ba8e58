"""Tests for the retry builder: its safety checks, and its behavior on a real broker."""

import time
from collections import Counter
from dataclasses import replace
from typing import Any

import pika
import pytest
from django.test import Client

from brokers.rabbitmq.management.structs import Policy, Queue
from brokers.registry.models import Broker
from brokers.topology.journey import trace_message
from brokers.topology.reading import Topology, fetch_topology
from brokers.topology.retry import plan_retry
from brokers.topology.retry_policies import RetryRefusedError
from brokers.topology.retry_trial import plan_temporary_retry_setup
from dashboard.accounts.audit import get_command_line_actor
from dashboard.accounts.models import AuditEntry, Role
from dashboard.common.confirmations.contract import Consent
from dashboard.operations.actions.undo import undo_audit_entry
from dashboard.topology import actions as retries
from tests.support.builders import make_broker, make_user
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.pages import read_html


def shop(queue: Queue, version: str = "4.3.6", policy: dict[str, Any] | None = None) -> Topology:
    policies = {"p": Policy(name="p", pattern="^work", priority=3, definition=policy)} if policy else {}
    return Topology({"work": queue}, {}, (), policies, version=version)


@all_cases(
    ("queue", "version", "reason"),
    [
        (Queue(name="work", arguments={"x-message-ttl": 9}), "3.13.7", "require RabbitMQ 4.0"),
        (Queue(name="work", arguments={"x-overflow": "reject-publish", "x-max-length": 9}), "4.3.6", "when it is full"),
        (Queue(name="work", type="stream"), "4.3.6", "is a stream"),
        (Queue(name="work", auto_delete=True), "4.3.6", "exclusive or auto-delete"),
        (Queue(name="work", arguments={"x-dead-letter-exchange": "dlx"}), "4.3.6", "x-dead-letter-exchange"),
        (Queue(name="work", type="quorum", arguments={"x-delivery-limit": 2}), "4.3.6", "limit above 2"),
    ],
)
def test_retry_setup_is_refused_if_it_would_lose_messages(queue: Queue, version: str, reason: str) -> None:
    with pytest.raises(RetryRefusedError, match=reason):
        plan_retry(shop(queue, version), "v", "work", [100, 200], "work.dlq")


@all_cases("key", ["expires", "max-length", "max-length-bytes"])
def test_retry_setup_is_refused_if_a_policy_conflicts(key: str) -> None:
    topology = shop(Queue(name="work", type="quorum"), policy={key: 60_000})
    as_operator = replace(topology, policies={}, operator_policies=tuple(topology.policies.values()))
    for limited in (topology, as_operator):
        for delayed in (False, True):
            with pytest.raises(RetryRefusedError, match=f"Policy p would apply .* sets {key}\\."):
                plan_retry(limited, "", "work", [100], "work.dlq", delayed=delayed)


@all_cases(("version", "delayed"), [("3.13.7", False), ("4.3.6", False), ("4.3.6", True)])
def test_generous_length_limit_causes_a_warning(version: str, delayed: bool) -> None:
    for overflow in ("reject-publish", "drop-head"):
        topology = shop(Queue(name="work", type="quorum"), version, {"max-length": 100_000, "overflow": overflow})
        as_operator = replace(topology, policies={}, operator_policies=tuple(topology.policies.values()))
        for limited in (topology, as_operator):
            [warning] = plan_retry(limited, "", "work", [100], "work.dlq", delayed=delayed).warnings
            assert f"100,000 messages applies to {'' if delayed else 'work, work.retry.1, '}work.dlq." in warning


@all_cases(
    ("arguments", "policy"),
    [
        ({}, {"delivery-limit": 100_000}),
        ({}, {"delivery-limit": -1}),
        ({}, {"delivery-limit": 50}),
        ({}, {"delayed-retry-type": "all"}),
        ({"x-delivery-limit": 50}, None),
    ],
)
def test_delayed_retry_overrides_no_setting(arguments: dict[str, Any], policy: dict[str, Any] | None) -> None:
    topology = shop(Queue(name="work", type="quorum", arguments=arguments), policy=policy)
    with pytest.raises(RetryRefusedError, match="may depend on"):
        plan_retry(topology, "", "work", [100], "work.dlq", delayed=True)
    definition = plan_retry(topology, "", "work", [100], "work.dlq").steps[-1].values["definition"]
    assert definition == {**(policy or {}), "dead-letter-exchange": "work.retry"}


def test_delayed_retry_can_replace_its_own_settings() -> None:
    topology = shop(Queue(name="work", type="quorum"))
    own = Policy(**plan_retry(topology, "", "work", [5, 10, 15], "work.dlq", delayed=True).steps[-1].values)
    plan = plan_retry(replace(topology, policies={own.name: own}), "", "work", [7], "work.dlq", delayed=True)
    assert plan.steps[-1].values["definition"]["delivery-limit"] == 1


def test_current_dead_letter_queue_keeps_receiving_messages() -> None:
    topology = shop(Queue(name="work"), policy={"dead-letter-exchange": "", "dead-letter-routing-key": "failed"})
    topology = replace(topology, queues={**topology.queues, "failed": Queue(name="failed")})
    with pytest.raises(RetryRefusedError, match="to failed, which would no longer"):
        plan_retry(topology, "", "work", [100], "work.dlq")
    plan = plan_retry(topology, "", "work", [100], "failed")
    assert "failed" in {one.queue for one in trace_message(plan.after, "", "work").deaths}


def test_retry_policy_neither_copies_nor_overrides_a_temporary_policy() -> None:
    guard = Policy(name="warren-look-1", pattern="^work$", priority=100, definition={"delivery-limit": 1_000_000})
    topology = shop(Queue(name="work", type="quorum", policy=guard.name), policy={"max-length": 500_000})
    topology = replace(topology, policies={**topology.policies, guard.name: guard})
    policy = plan_retry(topology, "", "work", [100], "work.dlq").steps[-1].values
    assert policy["definition"] == {"max-length": 500_000, "dead-letter-exchange": "work.retry"}
    assert policy["priority"] < guard.priority


def test_undoing_a_retry_setup_drops_no_messages() -> None:
    definition = {"dead-letter-exchange": ""}
    topology = shop(Queue(name="work", policy="p", effective_policy_definition=definition), policy=definition)
    assert not plan_retry(topology, "", "work", [100], "work.dlq").would_drop_rejected_messages_if_undone


def test_retry_setup_is_refused_if_dead_letters_would_expire() -> None:
    topology = shop(Queue(name="work", type="quorum"), policy={"message-ttl": 600_000})
    for delayed in (False, True):
        with pytest.raises(RetryRefusedError, match=r"would apply to work\.dlq"):
            plan_retry(topology, "", "work", [100], "work.dlq", delayed=delayed)


def test_delayed_retry_increases_the_delivery_limit() -> None:
    topology = shop(Queue(name="work", type="quorum", policy="p"), policy={"delivery-limit": 2})
    plan = plan_retry(topology, "", "work", [5, 10, 15], "work.dlq", delayed=True)
    assert plan.steps[-1].values["definition"]["delivery-limit"] == 3


def test_no_test_message_is_sent_to_a_federated_queue() -> None:
    topology = shop(Queue(name="work", policy="p"), policy={"federation-upstream": "far"})
    retry = plan_retry(topology, "", "work", [100], "work.dlq")
    with pytest.raises(RetryRefusedError, match="real messages"):
        plan_temporary_retry_setup(retry, "")


@all_cases(
    ("kind", "version", "waits", "reason"),
    [
        ("classic", "4.3.6", [5], "requires a quorum queue"),
        ("quorum", "4.2.0", [5], "requires a quorum queue"),
        ("quorum", "4.3.6", [5, 30], "grow linearly"),
        ("quorum", "4.3.6", [5, 2], "grow linearly"),
    ],
)
def test_unsupported_delayed_retry_configuration_is_refused(
    kind: str, version: str, waits: list[int], reason: str
) -> None:
    with pytest.raises(RetryRefusedError, match=reason):
        plan_retry(shop(Queue(name="work", type=kind), version), "v", "work", waits, "work.dlq", delayed=True)


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
def test_testing_a_retry_setup_leaves_no_temporary_objects(broker: TestBroker, vhost: str) -> None:
    broker.api("PUT", f"queues/{vhost}/work", {"durable": True, "arguments": {"x-queue-type": "quorum"}})
    address, client = f"/brokers/{_row(broker).pk}/topology/retry", Client()
    fields = {"vhost": vhost, "queue": "work", "waits": "5m, 10m, 15m", "test": "1"}
    client.force_login(make_user("operator", Role.OPERATOR))
    assert client.post(address, fields).status_code == 403
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    for way in ("queues", "delayed") if broker.release >= (4, 3) else ("queues",):
        page = client.post(address, {**fields, "way": way})
        assert "Test passed" in read_html(page), (page.context["problem"], page.context["trial"])
    for kind in ("queues", "exchanges", "policies"):
        assert not [left for left in broker.api("GET", f"{kind}/{vhost}") if ".test-" in left["name"]]
    assert AuditEntry.objects.filter(action="retry.test", outcome="done").exists()


def test_retry_policy_keeps_existing_policy_settings() -> None:
    queue = Queue(name="work", policy="p")
    given = {"max-length": 9, "dead-letter-exchange": "old", "dead-letter-routing-key": "k"}
    plan = plan_retry(shop(queue, policy=given), "v", "work", [100, 200], "work.dlq")
    policy = plan.steps[-1].values
    assert policy["definition"] == {"max-length": 9, "dead-letter-exchange": "work.retry"}
    assert (policy["pattern"], policy["priority"]) == ("^work$", 4)
    assert {one.queue for one in trace_message(plan.after, "", "work").deaths} >= {
        "work.retry.1",
        "work.retry.2",
        "work.dlq",
    }


@pytest.mark.gate
@pytest.mark.django_db(transaction=True)
def test_page_previews_retry_queues_before_creating_them(any_broker: TestBroker, vhost: str) -> None:
    any_broker.api("PUT", f"queues/{vhost}/work", {"durable": True})
    address, fields = f"/brokers/{_row(any_broker).pk}/topology/retry", {"vhost": vhost, "queue": "work", "waits": "5s"}
    client, viewer = Client(), Client()
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    viewer.force_login(make_user("viewer", Role.VIEWER))
    page = read_html(client.get(address, fields))
    assert "work.retry.1" in page
    assert "is delivered 2 times" in page
    assert viewer.post(address, fields).status_code == 403
    assert len(any_broker.api("GET", f"queues/{vhost}")) == 1
    assert client.post(address, fields).status_code == 302
    assert {one["name"] for one in any_broker.api("GET", f"queues/{vhost}")} == {"work", "work.dlq", "work.retry.1"}


@pytest.mark.slow
@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("kind", ["classic", "quorum", "delayed"])
def test_failed_message_is_retried_then_dead_lettered_once(
    broker: TestBroker, vhost: str, amqp: pika.BlockingConnection, kind: str
) -> None:
    """Message n is rejected n times, and message 9 always.

    Another queue with the same binding must receive each message only once.
    """
    delayed = kind == "delayed"
    if delayed and broker.release < (4, 3):
        pytest.skip("The delayed retry came with 4.3.")
    channel = amqp.channel()
    channel.exchange_declare("orders", "topic")
    for queue in ("work", "other"):
        channel.queue_declare(queue, durable=True, arguments={"x-queue-type": "quorum" if delayed else kind})
        channel.queue_bind(queue, "orders", "#")
    row = _row(broker)
    plan = plan_retry(fetch_topology(row, vhost), vhost, "work", [150, 300], "work.dlq", delayed=delayed)
    made = retries.set_up_delayed_retries(get_command_line_actor(), row, plan)
    assert made.undoable
    wait_until(lambda: broker.api("GET", f"queues/{vhost}/work").get("policy"), 60, "the queue has its policy")
    for number in (0, 1, 2, 9):
        channel.basic_publish("orders", f"order.{number}", str(number).encode())
    # This message expires before anyone consumes it.
    channel.basic_publish("", "work.retry.1", b"stray", pika.BasicProperties(expiration="1"))
    expected = {"0": 1, "1": 2, "2": 3, "9": 3} | ({} if delayed else {"stray": 1})
    tries: Counter[str] = Counter()
    at: dict[str, list[float]] = {}
    deadline = time.monotonic() + scale_timeout(60)
    while time.monotonic() < deadline and (tries != expected or _count(channel, "work.dlq") < 1):
        method, _, body = channel.basic_get("work")
        if method is None:
            time.sleep(0.02)
            continue
        name = body.decode()
        at.setdefault(name, []).append(time.monotonic())
        if name != "stray" and tries[name] < int(name):
            channel.basic_reject(method.delivery_tag, requeue=delayed)
        else:
            channel.basic_ack(method.delivery_tag)
        tries[name] += 1
    assert tries == expected
    # The broker counts in whole milliseconds.
    assert at["9"][1] - at["9"][0] >= 0.148
    assert at["9"][2] - at["9"][1] >= 0.298
    assert _drained(channel, "work.dlq") == ["9"]
    assert sorted(_drained(channel, "other")) == ["0", "1", "2", "9"]
    assert not any(_count(channel, queue) for queue in ("work", *plan.rooms))
    # RabbitMQ would drop this message if it returned to the work queue.
    channel.basic_publish("", "work", b"expired", pika.BasicProperties(expiration="1"))
    while time.monotonic() < deadline and not _count(channel, "work.dlq"):
        time.sleep(0.05)
    assert _drained(channel, "work.dlq") == ["expired"]
    undone = undo_audit_entry(get_command_line_actor(), row, made.entry_id, Consent(expected_messages=1))
    assert ("work.dlq is kept" if delayed else "work.retry… are kept") in undone.detail
    assert "rejected messages are dropped from now on" in undone.detail
    assert broker.api("GET", f"policies/{vhost}") == []


def _row(broker: TestBroker) -> Broker:
    return make_broker("shop", management_url=broker.management, username=broker.username, password=broker.password)


def _count(channel: Any, queue: str) -> int:
    return int(channel.queue_declare(queue, passive=True).method.message_count)


def _drained(channel: Any, queue: str) -> list[str]:
    found = []
    while (message := channel.basic_get(queue, auto_ack=True))[0] is not None:
        found.append(message[2].decode())
    return found
