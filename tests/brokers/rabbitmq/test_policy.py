"""Tests for a queue's effective settings, their sources, and the values that they override."""

import time
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.policy import (
    Candidate,
    Setting,
    does_pattern_match_name,
    find_matching_policy,
    get_effective_settings,
    merge_policy_definitions,
)
from tests.support.cases import all_cases
from tests.support.rabbitmq.brokers import TestBroker
from tests.support.waiting import scale_timeout


def policy(name: str = "p", pattern: str = ".*", priority: int = 0, apply_to: str = "queues", **keys: Any) -> Policy:
    definition = {key.replace("_", "-"): value for key, value in keys.items()}
    return Policy(vhost="v", name=name, pattern=pattern, apply_to=apply_to, definition=definition, priority=priority)


def one(name: str, *args: Any, **more: Any) -> Setting:
    return next(found for found in get_effective_settings(*args, **more) if found.name == name)


def test_dead_letter_arguments_override_the_policy() -> None:
    rules = policy(dead_letter_exchange="theirs", dead_letter_routing_key="their-key")
    own = {"x-dead-letter-exchange": "mine"}
    assert one("dead-letter-exchange", own, rules, None, "classic", "4.0.5") == Setting(
        "dead-letter-exchange", "mine", "argument", (Candidate("theirs", "policy p"),)
    )
    assert one("dead-letter-routing-key", own, rules, None, "classic", "4.0.5") == Setting(
        "dead-letter-routing-key", "their-key", "policy p"
    )


@all_cases("key", ["message-ttl", "max-length", "max-length-bytes", "expires"])
@all_cases("queue_type", ["classic", "quorum"])
@all_cases(("own", "theirs", "source"), [(5, 9, "argument"), (9, 5, "policy p"), (5, 5, "argument")])
def test_smaller_limit_wins(key: str, queue_type: str, own: int, theirs: int, source: str) -> None:
    found = one(key, {f"x-{key}": own}, policy(**{key: theirs}), None, queue_type, "4.3.6")
    assert (found.value, found.source) == (5, source)
    assert [hidden.value for hidden in found.hides] == [theirs if source == "argument" else own]


def test_overflow_precedence_depends_on_queue_type() -> None:
    own, rules = {"x-overflow": "reject-publish"}, policy(overflow="drop-head")
    assert one("overflow", own, rules, None, "classic", "4.0.5").source == "argument"
    assert one("overflow", own, rules, None, "quorum", "4.0.5").source == "policy p"
    assert one("overflow", {"x-overflow": "reject-publish-dlx"}, None, None, "quorum", "4.0.5").remark


@all_cases(
    ("queue_type", "version", "own", "theirs", "expected"),
    [
        ("quorum", "4.0.5", None, None, (20, "default")),
        ("quorum", "4.3.6", None, None, (20, "default")),
        ("quorum", "3.10.8", None, None, None),
        ("quorum", "", None, None, None),
        ("classic", "4.3.6", None, None, None),
        ("quorum", "4.3.6", 3, None, (3, "argument")),
        ("quorum", "4.3.6", 9, 3, (3, "policy p")),
        ("quorum", "4.3.6", -1, 3, (3, "policy p")),
        ("quorum", "4.3.6", 3, -1, (3, "argument")),
        ("quorum", "3.10.8", -1, 3, (-1, "argument")),
    ],
)
def test_effective_delivery_limit_is_computed(
    queue_type: str, version: str, own: int | None, theirs: int | None, expected: tuple[int, str] | None
) -> None:
    arguments = {} if own is None else {"x-delivery-limit": own}
    rules = None if theirs is None else policy(delivery_limit=theirs)
    found = {
        each.name: (each.value, each.source)
        for each in get_effective_settings(arguments, rules, None, queue_type, version)
    }
    assert found.get("delivery-limit") == expected


def test_stricter_of_two_policies_wins() -> None:
    found = one("max-length", {}, policy(max_length=100), policy("house", max_length=10), "classic", "4.0.5")
    assert found == Setting("max-length", 10, "operator policy house", (Candidate(100, "policy p"),))
    found = one("max-length", {}, policy(max_length=5), policy("house", max_length=10), "classic", "4.0.5")
    assert found == Setting("max-length", 5, "policy p", (Candidate(10, "operator policy house"),))


def test_definition_reported_by_broker_takes_precedence() -> None:
    told = {"max-length": 7, "message-ttl": 1}
    found = get_effective_settings(
        {}, policy(max_length=7), policy("house", max_length=3), "classic", "4.0.5", reported=told
    )
    assert [(each.name, each.value, each.source) for each in found if each.source != "default"] == [
        ("max-length", 7, "policy p"),
        ("message-ttl", 1, "policy p"),
    ]
    by_name_only = Policy(vhost="v", name="house")
    assert one("max-length", {}, None, by_name_only, "classic", "", reported=told).source == "operator policy house"
    assert get_effective_settings({}, policy(max_length=7), None, "classic", "", reported={}) == ()


def test_ineffective_settings_are_flagged() -> None:
    def remarks(arguments: dict[str, Any], queue_type: str) -> dict[str, str]:
        return {
            each.name: each.remark
            for each in get_effective_settings(arguments, None, None, queue_type, "4.0.5")
            if each.remark
        }

    assert set(remarks({"x-dead-letter-routing-key": "k"}, "classic")) == {"dead-letter-routing-key"}
    assert set(remarks({"x-message-ttl": 5, "x-max-age": "1D"}, "stream")) == {"message-ttl"}
    assert set(remarks({"x-max-retries": 5, "x-delivery-limit": 5}, "classic")) == {"max-retries", "delivery-limit"}
    assert remarks({"x-message-ttl": 5, "x-max-length": 3, "x-queue-type": "classic"}, "classic") == {}


@all_cases(("version", "said"), [("3.11.28", False), ("3.12.0", True), ("4.3.6", True), ("", False)])
def test_lazy_mode_is_flagged_as_obsolete_on_newer_brokers(version: str, said: bool) -> None:
    lazy = one("queue-mode", {"x-queue-mode": "lazy"}, None, None, "classic", version)
    assert bool(lazy.remark) is said
    assert bool(one("queue-mode", {}, policy(queue_mode="lazy"), None, "classic", version).remark) is said


def test_delayed_retry_settings_follow_the_precedence_rules() -> None:
    """Measured on 4.3.6."""
    own = {"x-delayed-retry-type": "all", "x-delayed-retry-min": 700, "x-delayed-retry-max": 9000}
    rules = policy(delayed_retry_type="failed", delayed_retry_min=1000, delayed_retry_max=8000)
    house = policy("house", delayed_retry_min=500, delayed_retry_max=5000)
    found = {each.name: each.value for each in get_effective_settings(own, rules, house, "quorum", "4.3.6")}
    assert found["delayed-retry-type"] == "failed"
    assert (found["delayed-retry-min"], found["delayed-retry-max"]) == (700, 5000)
    assert merge_policy_definitions(rules.keys, house.keys)["delayed-retry-min"] == 1000
    own = {"x-consumer-disconnected-timeout": 30_000}
    rules = policy(consumer_disconnected_timeout=60_000)
    assert one("consumer-disconnected-timeout", own, rules, None, "quorum", "4.3.6").value == 30_000


@all_cases(("first", "second", "holds"), [(-1, 5, 5), (5, -1, 5), (-1, -1, -1), (3, 5, 3)])
def test_finite_delivery_limit_overrides_unlimited(first: int, second: int, holds: int) -> None:
    """Measured on 4.0.5 and 4.3.6; 3.10 takes no -1 in a policy."""
    assert merge_policy_definitions({"delivery-limit": first}, {"delivery-limit": second}) == {"delivery-limit": holds}


def test_policy_with_unsupported_key_is_skipped_entirely() -> None:
    """Measured on 3.10.8, 4.0.5 and 4.3.6."""
    several = [policy("mixed", priority=9, max_length_bytes=5, delivery_limit=3), policy("plain", max_length_bytes=7)]
    found = {kind: find_matching_policy(several, "v", "q", kind) for kind in ("classic", "quorum", "stream")}
    assert {kind: one.name for kind, one in found.items() if one} == {
        "classic": "plain",
        "quorum": "mixed",
        "stream": "plain",
    }
    memory = [policy("memory", max_in_memory_length=5)]
    assert find_matching_policy(memory, "v", "q", "classic", version="3.10.8")
    assert find_matching_policy(memory, "v", "q", "classic", version="4.0.5") is None


def test_overflow_mode_is_shown_only_for_limited_queues() -> None:
    assert one("overflow", {"x-max-length": 5}, None, None, "classic", "4.0.5").value == "drop-head"
    assert get_effective_settings({}, None, None, "classic", "4.0.5") == ()


def test_highest_priority_matching_policy_wins() -> None:
    several = [
        policy("wide", ".*", 0),
        policy("narrow", "^orders", 5),
        policy("quorums", "^orders", 9, "quorum_queues"),
        policy("exchanges", ".*", 9, "exchanges"),
        Policy(vhost="other", name="elsewhere", pattern=".*", priority=99),
    ]

    def name_of(found: Policy | None) -> str | None:
        return found.name if found else None

    assert name_of(find_matching_policy(several, "v", "orders.eu", "classic")) == "narrow"
    assert name_of(find_matching_policy(several, "v", "orders.eu", "quorum")) == "quorums"
    assert name_of(find_matching_policy(several, "v", "x", "stream")) == "wide"
    assert name_of(find_matching_policy(several, "v", "x", kind="exchange")) == "exchanges"
    assert find_matching_policy(several, "none", "x") is None


def test_patterns_match_anywhere_in_the_name() -> None:
    assert does_pattern_match_name("foo", "xfoobar")
    assert not does_pattern_match_name("^foo$", "xfoobar")
    assert does_pattern_match_name("", "anything")
    assert does_pattern_match_name("^ü..$", "üü")
    assert not does_pattern_match_name("*broken(", "*broken(")
    assert not does_pattern_match_name("Foo", "foo")


VALUES = st.one_of(st.integers(-1, 50), st.sampled_from(["drop-head", "reject-publish"]), st.booleans())
SETTINGS = st.dictionaries(
    st.sampled_from(["message-ttl", "max-length", "overflow", "dead-letter-exchange", "delivery-limit", "odd"]), VALUES
)


@given(SETTINGS, SETTINGS, SETTINGS, st.sampled_from(["classic", "quorum", "stream", None]))
def test_every_setting_appears_exactly_once(
    own: dict[str, Any], first: dict[str, Any], second: dict[str, Any], queue_type: str | None
) -> None:
    arguments = {f"x-{name}": value for name, value in own.items()}
    found = get_effective_settings(arguments, policy(**first), policy("house", **second), queue_type, "4.3.6")
    names = [each.name for each in found]
    assert names == sorted(set(names))
    for each in found:
        given_by = {
            source: settings[each.name]
            for source, settings in (("argument", own), ("policy p", first), ("operator policy house", second))
            if each.name in settings
        }
        shown = {each.source: each.value, **{hidden.source: hidden.value for hidden in each.hides}}
        assert shown == (given_by or {"default": each.value})
    assert own.keys() | first.keys() | second.keys() <= set(names)


@given(SETTINGS, SETTINGS)
def test_merged_values_come_from_one_of_the_policies(first: dict[str, Any], second: dict[str, Any]) -> None:
    both = merge_policy_definitions(first, second)
    assert both.keys() == first.keys() | second.keys()
    for name, value in both.items():
        assert value in [settings[name] for settings in (first, second) if name in settings]


@pytest.mark.slow
def test_effective_policy_matches_real_brokers(broker: TestBroker, vhost: str) -> None:
    policies = [
        policy("wide", ".*", 0, max_length=100, message_ttl=60000),
        policy("narrow", "^orders", 5, max_length=50, dead_letter_exchange="dlx"),
        policy("odd", "^(par|x)cels?\\.[a-z]+$", 7, overflow="reject-publish", max_length=3),
    ]
    operators = [policy("house", "e", 0, max_length=60, message_ttl=90000), policy("strict", "\\.eu$", 1, max_length=7)]
    for kind, several in (("policies", policies), ("operator-policies", operators)):
        for each in several:
            body = {"pattern": each.pattern, "definition": each.keys, "apply-to": "queues", "priority": each.priority}
            broker.api("PUT", f"{kind}/{vhost}/{each.name}", body)
    names = ["orders", "orders.eu", "parcels.eu", "parcels.1", "xcel.e", "other", "zzz"]
    for name in names:
        queue_type = "quorum" if name == "orders.eu" else "classic"
        broker.api("PUT", f"queues/{vhost}/{name}", {"durable": True, "arguments": {"x-queue-type": queue_type}})

    def ours(name: str) -> dict[str, Any]:
        mine, theirs = (find_matching_policy(some, "v", name, "classic") for some in (policies, operators))
        return merge_policy_definitions(mine.keys if mine else {}, theirs.keys if theirs else {})

    expected = {name: ours(name) for name in names}
    told: dict[str, Any] = {}
    end = time.monotonic() + scale_timeout(60)
    # The broker reports the definition only with the queue's statistics, every five seconds.
    while told != expected and time.monotonic() < end:
        told = {name: broker.api("GET", f"queues/{vhost}/{name}").get("effective_policy_definition") for name in names}
        time.sleep(0.2)
    assert told == expected


def test_patterns_support_lookahead() -> None:
    assert does_pattern_match_name(r"^(?!amq\.).*", "orders")
    assert not does_pattern_match_name(r"^(?!amq\.).*", "amq.gen-1")
    assert not does_pattern_match_name("(?=a)(", "a")


def test_catastrophic_backtracking_is_aborted() -> None:
    endless = "(?=a)(a+)+$"
    assert not does_pattern_match_name(endless, "a" * 200 + "b")
    assert not does_pattern_match_name(endless, "a")
