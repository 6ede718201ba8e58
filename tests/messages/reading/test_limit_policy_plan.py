"""When the permanent policy is offered, and what it matches."""

import pytest

from brokers.messages.reading.delivery_limit.permanent_policy import plan_limit_policy
from brokers.messages.reading.queues.facts import QueueInfo, build_queue_properties
from brokers.rabbitmq.management.structs import Policy, Queue
from brokers.rabbitmq.policies.policy import does_pattern_match_name
from brokers.rabbitmq.policies.vhost import VhostPolicies, is_temporary_policy


def plan(version="4.3.6", name="dead", arguments=None, policy=None, operator=None):
    def build_policies(definition):
        return (
            (Policy(vhost="/", name="all", pattern=".*", apply_to="all", definition=definition),) if definition else ()
        )

    policies = VhostPolicies(build_policies(policy), build_policies(operator), version)
    record = policies.apply_to_queue(Queue(vhost="/", name=name, type="quorum", arguments=arguments or {}))
    facts = build_queue_properties(record, version, 1, is_capped=False)
    return plan_limit_policy(QueueInfo(facts, policy=policies.find_policy(record), record=record, policies=policies))


@pytest.mark.parametrize(
    ("settings", "expected"),
    [
        ({}, {"delivery-limit": -1}),
        ({"policy": {"message-ttl": 5}}, {"delivery-limit": -1}),
        ({"version": "4.0.5"}, {"delivery-limit": 10**9}),
        ({"operator": {"max-length": 9}}, "own policy"),
        ({"arguments": {"x-delivery-limit": -1}, "policy": {"delivery-limit": 3}}, "own policy"),
        ({"version": "3.10.8", "policy": {"delivery-limit": 3}}, "own policy"),
        ({"version": "3.10.8"}, "not_needed"),
        ({"arguments": {"x-delivery-limit": -1}}, "not_needed"),
        ({"version": "3.10.8", "arguments": {"x-delivery-limit": -1}}, "unavailable"),
        ({"arguments": {"x-delivery-limit": 5}}, "unavailable"),
        ({"operator": {"delivery-limit": 50}}, "unavailable"),
        ({"policy": {"delivery-limit": 100_000}}, "unavailable"),
    ],
)
def test_policy_is_offered_only_if_it_helps(settings, expected):
    planned = plan(**settings)
    fallback = "own policy" if planned.alternative else planned.state
    assert (planned.policy.keys if planned.policy else fallback) == expected


@pytest.mark.parametrize("name", ["a.dlq", "a|b (c) *", "ü" * 127, "warren-look-1"])
def test_policy_matches_one_queue_and_is_not_temporary(name):
    policy = plan(name=name).policy
    candidates = (name, f"{name}2", f"x{name}", "a-dlq", "a")
    assert [one for one in candidates if does_pattern_match_name(policy.pattern, one)] == [name]
    assert len(policy.name.encode()) <= 255
    assert not is_temporary_policy(policy.name)
