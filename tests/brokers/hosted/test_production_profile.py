"""The production profile is in force on its broker, and Warren's policies fit in with it."""

from dataclasses import replace

import pytest
from django.test import Client
from pika.exceptions import ConnectionClosedByBroker

from brokers.messages.reading.peek.peeking import peek_queue
from brokers.rabbitmq.connect.check import run_connection_test
from brokers.rabbitmq.connect.verdicts import CheckStatus
from brokers.rabbitmq.endpoint import Endpoint
from dashboard.accounts.models import Role
from tests.support.builders import make_user
from tests.support.messages.dead_letters import Shop, register_test_broker, replay
from tests.support.rabbitmq.brokers import ProductionBroker
from tests.support.rabbitmq.production_profile import LENGTH_LIMIT
from tests.support.waiting import scale_timeout, wait_until
from tests.support.warren.pages import read_html

pytestmark = [pytest.mark.slow, pytest.mark.timeout(400)]


def test_broker_has_the_documented_defaults(production_broker: ProductionBroker, production_vhost: str) -> None:
    api, path = production_broker.api, f"queues/{production_vhost}/work"
    connection = production_broker.connect(production_vhost)
    connection.channel().queue_declare("work", durable=True)
    wait_until(lambda: api("GET", path).get("effective_policy_definition") == LENGTH_LIMIT, 60, "the policy applies")
    queue, [node] = api("GET", path), api("GET", "nodes")
    assert (queue["type"], queue["delivery_limit"]) == ("quorum", 20)
    assert node["mem_limit"] == 600_000_000
    assert not {"rabbitmq_event_exchange", "rabbitmq_stream"} & set(node["enabled_plugins"])
    [operator_policy] = api("GET", f"operator-policies/{production_vhost}")
    assert (operator_policy["apply-to"], operator_policy["definition"]) == ("classic_queues", {"queue-version": 2})
    with pytest.raises(ConnectionClosedByBroker, match="300"):
        [connection.channel() for _ in range(301)]


def test_recommended_users_pass_the_connection_test(production_broker: ProductionBroker) -> None:
    steps = run_connection_test(Endpoint(**production_broker.warren_settings), total_s=60)
    assert [step for step in steps if step.verdict not in {CheckStatus.OK, CheckStatus.IDLE}] == []


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize(("kind", "way"), [("quorum", "queues"), ("classic", "queues"), ("quorum", "delayed")])
def test_retry_works_under_the_length_limit(
    production_broker: ProductionBroker, production_vhost: str, client: Client, kind: str, way: str
) -> None:
    def fetch_definition() -> dict[str, object]:
        return production_broker.api("GET", f"queues/{production_vhost}/work").get("effective_policy_definition", {})

    url = f"/brokers/{register_test_broker(production_broker).pk}/topology/retry"
    fields = {"vhost": production_vhost, "queue": "work", "waits": "200ms, 400ms", "way": way}
    client.force_login(make_user("root", Role.ADMINISTRATOR))
    with production_broker.connect(production_vhost) as connection:
        channel = connection.channel()
        channel.queue_declare("work", durable=True, arguments={"x-queue-type": kind})
        assert "A length limit of 500,000 messages" in read_html(client.get(url, fields))
        assert client.post(url, fields).status_code == 302
        assert "Test passed" in read_html(client.post(url, fields | {"test": "1"}))
        wait_until(lambda: "dead-letter-exchange" in fetch_definition(), 60, "the retry's policy applies")
        assert fetch_definition().items() >= LENGTH_LIMIT.items()

        channel.basic_publish("", "work", b"fails")
        deliveries = channel.consume("work", inactivity_timeout=scale_timeout(30))
        for _ in range(3):
            channel.basic_reject(next(deliveries)[0].delivery_tag, requeue=way == "delayed")
        assert next(connection.channel().consume("work.dlq", inactivity_timeout=scale_timeout(30)))[2] == b"fails"


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("own_keys", [{}, {"delivery-limit": 100_000}], ids=["catch-all", "nservicebus"])
def test_temporary_policy_keeps_the_settings(
    production_broker: ProductionBroker, production_vhost: str, own_keys: dict[str, int]
) -> None:
    expected, policies = LENGTH_LIMIT | own_keys, f"policies/{production_vhost}"
    if own_keys:
        body = {"pattern": "^dead$", "priority": 2, "definition": expected}
        production_broker.api("PUT", f"{policies}/nsb.dead.delivery-limit", body)
    shop = Shop(production_broker, production_vhost, "quorum")
    shop.dead_letter([b"a", b"b"])
    wait_until(
        lambda: production_broker.api("GET", f"queues/{production_vhost}/dead").get("effective_policy_definition"),
        60,
        "the broker reports the policy",
    )
    registered = register_test_broker(replace(production_broker, management_user="warren-messages"))
    seen = []

    def record_winning_policy(_: object) -> None:
        seen.append(max(production_broker.api("GET", policies), key=lambda policy: policy["priority"]))

    peek_queue(registered, production_vhost, "dead", 2, by_whom="test", each=record_winning_policy)
    assert seen[0]["name"].startswith("warren-look-")
    assert seen[0]["definition"].items() >= expected.items()
    assert replay(registered, production_vhost).state == "done"
    assert shop.bodies("work") == [b"a", b"b"]
    shop.close()
