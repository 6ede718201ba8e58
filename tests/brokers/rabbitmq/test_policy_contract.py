"""Compares Warren's table of policy keys with the policies that each RabbitMQ version really applies."""

import pytest

from brokers.rabbitmq.endpoint import Endpoint
from brokers.rabbitmq.management.client import Management
from brokers.rabbitmq.policies.limits import SUPPORTED_KEYS
from brokers.rabbitmq.policies.policy import find_matching_policy

pytestmark = pytest.mark.gate
NUMERIC = (
    "consumer-disconnected-timeout",
    "consumer-timeout",
    "delayed-retry-max",
    "delayed-retry-min",
    "delivery-limit",
    "expires",
    "max-in-memory-bytes",
    "max-in-memory-length",
    "max-length",
    "max-length-bytes",
    "message-ttl",
    "stream-max-segment-size-bytes",
)
# Every key that RabbitMQ 3.10 to 4.3 and their federation plugin validate.
VALUES = dict.fromkeys(NUMERIC, 9_000_000) | {
    "alternate-exchange": "x",
    "dead-letter-exchange": "x",
    "dead-letter-routing-key": "k",
    "dead-letter-strategy": "at-most-once",
    "delayed-retry-type": "disabled",
    "federation-upstream": "none",
    "federation-upstream-pattern": "none",
    "federation-upstream-set": "all",
    "ha-mode": "all",
    "ha-params": 1,
    "ha-promote-on-failure": "always",
    "ha-promote-on-shutdown": "always",
    "ha-sync-batch-size": 10,
    "ha-sync-mode": "automatic",
    "initial-cluster-size": 1,
    "max-age": "1D",
    "overflow": "drop-head",
    "queue-leader-locator": "balanced",
    "queue-master-locator": "min-masters",
    "queue-mode": "lazy",
    "queue-version": 2,
    "stream-filter-size-bytes": 32,
    "target-group-size": 1,
}


@pytest.fixture
def management(broker):
    return Management(Endpoint(broker.management, broker.username, broker.password))


def test_policy_table_agrees_with_the_broker(broker, vhost, management):
    version = broker.api("GET", "overview")["rabbitmq_version"]
    with broker.connect(vhost) as connection:
        for kind in SUPPORTED_KEYS:
            connection.channel().queue_declare(kind, durable=True, arguments={"x-queue-type": kind})
    applied = {}
    predicted = {}
    for key, value in VALUES.items():
        body = {"pattern": ".*", "apply-to": "queues", "definition": {key: value}}
        broker.api("PUT", f"policies/{vhost}/p", body, expect=(400,))
        policies = [policy for policy in management.list_policies(vhost) if key in policy.keys]
        if not policies:
            continue
        for queue in broker.api("GET", f"queues/{vhost}?disable_stats=true"):
            kind = queue["name"]
            applied[key, kind] = queue.get("policy") == "p"
            predicted[key, kind] = bool(find_matching_policy(policies, vhost, kind, kind, version=version))
    assert len(applied) > 50
    assert predicted == applied
    assert all(applied.get((key, kind), True) for kind, keys in SUPPORTED_KEYS.items() for key in keys)


@pytest.mark.parametrize("name", ["dead", "Ü (a+b)/ж", ".."])
def test_applied_policy_is_reported_at_once(broker, vhost, management, name):
    with broker.connect(vhost) as connection:
        connection.channel().queue_declare(name, durable=True, arguments={"x-queue-type": "quorum"})
    broker.api("PUT", f"policies/{vhost}/p", {"pattern": ".*", "priority": 9, "definition": {"delivery-limit": 7}})
    applied = management.fetch_applied_policy(vhost, name)
    assert applied.policy == "p"
    assert applied.delivery_limit == 7 or broker.release < (4, 3)
    broker.api("DELETE", f"policies/{vhost}/p")
    assert management.fetch_applied_policy(vhost, name).policy != "p"
