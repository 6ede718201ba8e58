"""Tests for which queues switch policy when a policy is changed or deleted."""

from typing import Any

from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.change import (
    KeyChange,
    PolicyTarget,
    find_objects_matched_by_policies,
    preview_policy_change,
)

QUEUES = [
    PolicyTarget("orders.created", type="quorum"),
    PolicyTarget("orders.archive", type="classic"),
    PolicyTarget("mails"),
]


def policy(name: str, pattern: str, priority: int = 0, **definition: Any) -> Policy:
    found = {key.replace("_", "-"): value for key, value in definition.items()}
    return Policy(vhost="/", name=name, pattern=pattern, apply_to="queues", priority=priority, definition=found)


ALL = policy("all", ".*", max_length=1000, message_ttl=60_000)


def test_reports_affected_queues_and_changed_settings() -> None:
    wanted = policy("orders", "^orders[.]", 5, max_length=200)
    [change] = preview_policy_change(QUEUES, [ALL], "orders", wanted, "/", "4.3.6")
    assert (change.before, change.after) == ("all", "orders")
    assert [one.name for one in change.things] == ["orders.created", "orders.archive"]
    assert change.changes == (KeyChange("max-length", 1000, 200), KeyChange("message-ttl", 60_000, None))


def test_lower_priority_policy_changes_nothing() -> None:
    assert preview_policy_change(QUEUES, [ALL], "late", policy("late", "orders", -1, expires=5), "/", "4.3.6") == ()


def test_next_matching_policy_applies_after_a_deletion() -> None:
    orders = policy("orders", "^orders[.]", 5, max_length=200)
    [change] = preview_policy_change(QUEUES, [ALL, orders], "orders", None, "/", "4.3.6")
    assert (change.before, change.after, len(change.things)) == ("orders", "all", 2)


def test_overridden_policies_are_reported() -> None:
    other = policy("other", "^mails$", max_length=7)
    top = policy("top", "^orders", 9, max_length=3)
    told = {one.policy.name: one for one in find_objects_matched_by_policies(QUEUES, [ALL, other, top], "/", "4.3.6")}
    assert list(told) == ["top", "all", "other"]
    assert (len(told["all"].matched), len(told["all"].governed)) == (3, 1)
    assert told["all"].hides == ("other",)
    assert told["top"].hides == ()
