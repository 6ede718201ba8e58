"""The look plan, by example: what it decides for each version, queue type and limit, and how it says so."""

from __future__ import annotations

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.look_plan import (
    FeedingQueue,
    GiveBack,
    Guard,
    Method,
    Note,
    QueueFacts,
    Refusal,
    WhyTaken,
    delivery_limit,
    may_return,
    plan,
)
from brokers.messages.look_words import words
from brokers.messages.safety_net import guard_policy
from brokers.rabbitmq.policy import pattern_matches
from brokers.rabbitmq.structs import Policy
from tests.letters.strategies import seeded


def quorum(version: str, limit: int | None = 20, **more: object) -> QueueFacts:
    return replace(QueueFacts(version, "quorum", 100, 500, limit), **more)


def test_a_classic_queue_keeps_order_and_counts() -> None:
    found = plan(QueueFacts("4.3.6", "classic", 100, 30))
    assert (found.method, found.letters, found.guard) == (Method.RETURN, 30, Guard.NONE)
    assert found.changes.order
    assert not found.changes.delivery_count


def test_a_stream_is_read_by_offset() -> None:
    assert plan(QueueFacts("4.0.5", "stream", 100)).method is Method.OFFSET


@pytest.mark.parametrize(
    ("version", "limit", "by"),
    [
        ("3.10.8", None, GiveBack.CLOSE),
        ("3.10.8", 5, GiveBack.CLOSE),
        ("4.0.5", None, GiveBack.CLOSE),
        ("4.0.5", 20, GiveBack.CLOSE),
        ("4.1.0", 20, GiveBack.NACK),
        ("4.3.6", None, GiveBack.NACK),
    ],
)
def test_letters_go_back_in_the_way_that_keeps_their_order(version: str, limit: int | None, by: GiveBack) -> None:
    assert plan(quorum(version, limit, sources=())).give_back is by


def test_before_4_3_the_first_letter_tells_how_many_returns_are_left() -> None:
    first = plan(quorum("4.0.5"))
    assert (first.method, first.guard, first.returns_left, first.returns_known) == (
        Method.RETURN,
        Guard.HEAD_FIRST,
        20,
        False,
    )
    known = plan(quorum("4.0.5", highest_count=18))
    assert (known.guard, known.returns_left, known.returns_known) == (Guard.NONE, 2, True)
    spent = plan(quorum("4.0.5", highest_count=20))
    assert (spent.method, spent.why_taken, spent.guard) == (
        Method.TAKE,
        WhyTaken.NO_RETURNS_LEFT,
        Guard.ONE_AT_A_TIME,
    )


def test_on_4_3_letters_that_may_have_arrived_over_the_limit_are_taken() -> None:
    for sources in (None, (FeedingQueue("quorum", 20),), (FeedingQueue("classic"), FeedingQueue("quorum", 20))):
        found = plan(quorum("4.3.6", sources=sources))
        assert (found.method, found.why_taken) == (Method.TAKE, WhyTaken.OVER_LIMIT)
    for sources in ((), (FeedingQueue("classic"),), (FeedingQueue("quorum", 5),), (FeedingQueue("quorum"),)):
        assert plan(quorum("4.3.6", sources=sources)).method is Method.RETURN
    assert plan(quorum("4.3.6", highest_count=21)).method is Method.TAKE
    assert plan(quorum("4.3.6", highest_count=20)).method is Method.RETURN
    assert plan(quorum("4.3.6", None)).method is Method.RETURN


def test_the_guard_is_a_policy_where_one_may_be_written_and_has_effect() -> None:
    facts = quorum("4.3.6", may_write_policies=True)
    assert plan(facts).guard is Guard.SAFETY_QUEUE
    assert plan(replace(facts, dead_letter_argument=True)).guard is Guard.ONE_AT_A_TIME
    raised = plan(replace(facts, may_raise_limit=True))
    assert (raised.method, raised.guard) == (Method.RETURN, Guard.RAISED_LIMIT)
    assert plan(replace(facts, may_raise_limit=True, limit_fixed=True)).guard is Guard.SAFETY_QUEUE


def test_an_untested_version_has_the_worst_of_its_neighbours() -> None:
    found = plan(quorum("4.1.4", sources=()))
    assert found.changes.delivery_count == 1  # as on 4.0
    assert plan(quorum("4.1.4")).why_taken is WhyTaken.OVER_LIMIT  # as on 4.3
    assert Note.UNTESTED_VERSION in found.notes
    assert plan(quorum("5.0.0", sources=())).changes.delivery_count == 1
    assert plan(quorum("", sources=())).give_back is GiveBack.CLOSE


def test_lavinmq_limits_deliveries_of_any_queue() -> None:
    assert plan(QueueFacts("2.4.1", "classic", 10, 10, 3, highest_count=3)).method is Method.TAKE


@pytest.mark.parametrize(
    ("more", "refusal"),
    [
        ({"exclusive_queue": True}, Refusal.EXCLUSIVE_QUEUE),
        ({"exclusive_consumer": True, "consumers": 1}, Refusal.EXCLUSIVE_CONSUMER),
        ({"single_active_consumer": True, "consumers": 2}, Refusal.SINGLE_ACTIVE_CONSUMER),
        ({"state": "minority"}, Refusal.NOT_RUNNING),
        ({"queue_type": "rabbit_mqtt_qos0_queue"}, Refusal.QUEUE_TYPE),
    ],
    ids=str,
)
def test_it_refuses_with_a_reason(more: dict[str, object], refusal: Refusal) -> None:
    facts = quorum("4.0.5", **more)
    found = plan(facts)
    assert (found.method, found.refusal) == (Method.REFUSE, refusal)
    assert words(found, facts, "orders.dlq").title.startswith(("orders.dlq ", "Warren can't read orders.dlq"))


def test_a_queue_with_an_idle_single_active_consumer_can_be_read() -> None:
    assert plan(quorum("4.0.5", single_active_consumer=True)).method is Method.RETURN


@pytest.mark.parametrize(
    ("version", "limit", "count", "by_nack", "by_close"),
    [
        ("4.3.6", 20, 20, True, False),
        ("4.3.6", 20, 21, False, False),
        ("4.3.6", 20, None, True, True),
        ("4.0.5", 20, 19, True, True),
        ("4.0.5", 20, 20, False, False),
        ("4.1.0", 20, 20, False, False),
        ("3.10.8", -1, 0, False, False),
        ("3.10.8", None, 500, True, True),
    ],
)
def test_a_letter_may_go_back_while_its_count_allows(
    version: str, limit: int | None, count: int | None, by_nack: bool, by_close: bool
) -> None:
    assert may_return(version, "quorum", limit, count) is by_nack
    assert may_return(version, "quorum", limit, count, GiveBack.CLOSE) is by_close
    assert may_return(version, "classic", None, count)


@pytest.mark.parametrize(
    ("version", "argument", "policy", "wanted"),
    [
        ("3.10.8", None, None, None),
        ("3.10.8", -1, None, -1),
        ("4.0.5", None, None, 20),
        ("4.0.5", 5, 3, 3),
        ("4.0.5", -1, None, None),
        ("4.3.6", -1, 7, 7),
        ("", None, None, 20),
    ],
)
def test_the_delivery_limit_in_effect(
    version: str, argument: int | None, policy: int | None, wanted: int | None
) -> None:
    arguments = {} if argument is None else {"x-delivery-limit": argument}
    definition = {} if policy is None else {"delivery-limit": policy}
    assert delivery_limit(version, arguments, definition) == wanted


facts = st.builds(
    QueueFacts,
    version=st.sampled_from(["", "2.4.1", "3.10.8", "3.13.7", "4.0.5", "4.1.0", "4.3.6", "4.4.0", "5.0.0"]),
    queue_type=st.sampled_from(["classic", "quorum", "stream", "other"]),
    wanted=st.integers(1, 5000),
    ready=st.none() | st.integers(0, 5000),
    delivery_limit=st.none() | st.integers(-1, 30),
    sources=st.none()
    | st.lists(st.builds(FeedingQueue, st.sampled_from(["classic", "quorum"]), st.none() | st.just(20))).map(tuple),
    highest_count=st.none() | st.integers(0, 30),
    consumers=st.integers(0, 1),
    expires_ms=st.none() | st.integers(0, 10**9),
    delayed_retry=st.sampled_from(["", "all", "failed"]),
    may_write_policies=st.booleans(),
    may_raise_limit=st.booleans(),
)


@seeded
@given(facts)
def test_no_plan_returns_a_letter_that_it_knows_to_be_at_its_limit(one: QueueFacts) -> None:
    found = plan(one)
    if found.method is Method.RETURN and found.guard is not Guard.RAISED_LIMIT and one.highest_count is not None:
        assert may_return(one.version, one.queue_type, one.delivery_limit, one.highest_count, found.give_back)
    said = words(found, one, "dlq")
    assert said.title.endswith(".")
    assert "{" not in said.detail + said.title + said.label


def test_words_say_why_letters_are_taken() -> None:
    one = quorum("4.3.6", highest_count=21)
    said = words(plan(one), one, "payments.dlq")
    assert said.title == "Requeuing these messages would destroy them. Archive them to read them."
    assert "RabbitMQ 4.3.6 with a delivery limit of 20" in said.detail
    assert "100 of 500 messages" in said.detail
    assert said.label == "Peek would destroy"


def test_a_guard_policy_repeats_the_policy_in_force() -> None:
    mine = Policy(vhost="/", name="dlqs", pattern="dlq", definition={"max-length": 5, "delivery-limit": 3}, priority=7)
    body = guard_policy(Guard.SAFETY_QUEUE, "a.dlq+", mine, "safety")
    assert body["priority"] == 100
    assert body["definition"] == {
        "max-length": 5,
        "delivery-limit": 3,
        "dead-letter-exchange": "",
        "dead-letter-routing-key": "safety",
    }
    assert pattern_matches(body["pattern"], "a.dlq+")
    assert not pattern_matches(body["pattern"], "a.dlq++")
    with pytest.raises(ValueError, match="not a policy"):
        guard_policy(Guard.ONE_AT_A_TIME, "a", None)
