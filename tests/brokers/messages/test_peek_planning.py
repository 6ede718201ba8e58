"""Tests for the peek plan and its description, for each version, queue type and delivery limit."""

from dataclasses import replace

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.messages.reading.delivery_limit.safety_net import build_temporary_policy
from brokers.messages.reading.queues.descriptions import describe_peek
from brokers.messages.reading.queues.planning import (
    ArchiveReason,
    CrashProtection,
    DeadLetterSourceQueue,
    Note,
    PeekMethod,
    QueueProperties,
    Refusal,
    RequeueMethod,
    build_peek_plan,
    can_requeue_safely,
    compute_delivery_limit,
)
from brokers.rabbitmq.management.structs import Policy
from brokers.rabbitmq.policies.policy import does_pattern_match_name
from tests.brokers.messages.strategies import seeded


def quorum(version: str, limit: int | None = 20, **more: object) -> QueueProperties:
    return replace(QueueProperties(version, "quorum", 100, 500, limit), **more)


def test_peeking_leaves_a_classic_queue_unchanged() -> None:
    found = build_peek_plan(QueueProperties("4.3.6", "classic", 100, 30))
    assert (found.method, found.messages, found.guard) == (PeekMethod.RETURN, 30, CrashProtection.NONE)
    assert found.changes.order
    assert not found.changes.delivery_count


def test_a_stream_is_read_by_offset() -> None:
    assert build_peek_plan(QueueProperties("4.0.5", "stream", 100)).method is PeekMethod.OFFSET


@pytest.mark.parametrize(
    ("version", "limit", "by"),
    [
        ("3.10.8", None, RequeueMethod.CLOSE),
        ("3.10.8", 5, RequeueMethod.CLOSE),
        ("4.0.5", None, RequeueMethod.CLOSE),
        ("4.0.5", 20, RequeueMethod.CLOSE),
        ("4.1.0", 20, RequeueMethod.CLOSE),
        ("4.3.6", None, RequeueMethod.NACK),
    ],
)
def test_requeuing_preserves_order_on_every_rabbitmq_version(
    version: str, limit: int | None, by: RequeueMethod
) -> None:
    assert build_peek_plan(quorum(version, limit, sources=())).give_back is by


def test_peek_method_depends_on_the_delivery_count_on_older_brokers() -> None:
    first = build_peek_plan(quorum("4.0.5"))
    assert (first.method, first.guard, first.returns_left, first.returns_known) == (
        PeekMethod.RETURN,
        CrashProtection.HEAD_FIRST,
        20,
        False,
    )
    known = build_peek_plan(quorum("4.0.5", highest_count=18))
    assert (known.guard, known.returns_left, known.returns_known) == (CrashProtection.NONE, 2, True)
    spent = build_peek_plan(quorum("4.0.5", highest_count=20))
    assert (spent.method, spent.archive_reason, spent.guard) == (
        PeekMethod.ARCHIVE,
        ArchiveReason.NO_RETURNS_LEFT,
        CrashProtection.ONE_AT_A_TIME,
    )


def test_messages_near_the_delivery_limit_are_archived() -> None:
    for sources in (
        None,
        (DeadLetterSourceQueue("quorum", 20),),
        (DeadLetterSourceQueue("classic"), DeadLetterSourceQueue("quorum", 20)),
    ):
        found = build_peek_plan(quorum("4.3.6", sources=sources))
        assert (found.method, found.archive_reason) == (PeekMethod.ARCHIVE, ArchiveReason.OVER_LIMIT)
    for sources in (
        (),
        (DeadLetterSourceQueue("classic"),),
        (DeadLetterSourceQueue("quorum", 5),),
        (DeadLetterSourceQueue("quorum"),),
    ):
        assert build_peek_plan(quorum("4.3.6", sources=sources)).method is PeekMethod.RETURN
    assert build_peek_plan(quorum("4.3.6", highest_count=21)).method is PeekMethod.ARCHIVE
    assert build_peek_plan(quorum("4.3.6", highest_count=20)).method is PeekMethod.RETURN
    assert build_peek_plan(quorum("4.3.6", None)).method is PeekMethod.RETURN


def test_temporary_policy_is_not_used_if_it_would_be_overridden() -> None:
    facts = quorum("4.3.6", may_write_policies=True)
    assert build_peek_plan(facts).guard is CrashProtection.SAFETY_QUEUE
    assert build_peek_plan(replace(facts, dead_letter_argument=True)).guard is CrashProtection.ONE_AT_A_TIME
    routed = replace(facts, dead_letter_policy=True, sources=(DeadLetterSourceQueue("classic"),))
    assert build_peek_plan(routed).guard is CrashProtection.SAFETY_QUEUE
    for use in ({"consumers": 1}, {"expires_ms": 5000}, {"sources": ()}):
        assert build_peek_plan(replace(routed, **use)).guard is CrashProtection.ONE_AT_A_TIME
    raised = build_peek_plan(replace(facts, may_raise_limit=True))
    assert (raised.method, raised.guard) == (PeekMethod.RETURN, CrashProtection.RAISED_LIMIT)
    assert build_peek_plan(replace(facts, may_raise_limit=True, limit_fixed=True)).guard is CrashProtection.SAFETY_QUEUE


def test_count_that_may_be_stale_is_requeued_only_with_a_safety_queue() -> None:
    facts = quorum("4.2.5", highest_count=21, may_write_policies=True)
    plan = build_peek_plan(facts)
    assert (plan.method, plan.guard) == (PeekMethod.RETURN, CrashProtection.SAFETY_QUEUE)
    for change in ({"may_write_policies": False}, {"dead_letter_argument": True}, {"highest_count": 20}):
        assert build_peek_plan(replace(facts, **change)).method is PeekMethod.ARCHIVE


def test_untested_rabbitmq_version_is_treated_cautiously() -> None:
    found = build_peek_plan(quorum("4.4.0", sources=()))
    assert found.changes.delivery_count == 1  # as on 4.0
    assert build_peek_plan(quorum("4.4.0")).archive_reason is ArchiveReason.OVER_LIMIT  # as on 4.3
    assert Note.UNTESTED_VERSION in found.notes
    assert build_peek_plan(quorum("5.0.0", sources=())).changes.delivery_count == 1
    assert build_peek_plan(quorum("", sources=())).give_back is RequeueMethod.CLOSE


def test_delivery_limit_applies_to_every_lavinmq_queue() -> None:
    assert build_peek_plan(QueueProperties("2.4.1", "classic", 10, 10, 3, highest_count=3)).method is PeekMethod.ARCHIVE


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
def test_refusal_includes_a_reason(more: dict[str, object], refusal: Refusal) -> None:
    facts = quorum("4.0.5", **more)
    found = build_peek_plan(facts)
    assert (found.method, found.refusal) == (PeekMethod.REFUSE, refusal)
    assert describe_peek(found, facts, "orders.dlq").title.startswith(("orders.dlq ", "Warren can't read orders.dlq"))


def test_idle_single_active_consumer_does_not_prevent_peeking() -> None:
    assert build_peek_plan(quorum("4.0.5", single_active_consumer=True)).method is PeekMethod.RETURN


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
def test_requeue_is_allowed_only_within_the_delivery_limit(
    version: str, limit: int | None, count: int | None, by_nack: bool, by_close: bool
) -> None:
    assert can_requeue_safely(version, "quorum", limit, count) is by_nack
    assert can_requeue_safely(version, "quorum", limit, count, RequeueMethod.CLOSE) is by_close
    assert can_requeue_safely(version, "classic", None, count)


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
def test_effective_delivery_limit_is_computed(
    version: str, argument: int | None, policy: int | None, wanted: int | None
) -> None:
    arguments = {} if argument is None else {"x-delivery-limit": argument}
    definition = {} if policy is None else {"delivery-limit": policy}
    assert compute_delivery_limit(version, arguments, definition) == wanted


facts = st.builds(
    QueueProperties,
    version=st.sampled_from(["", "2.4.1", "3.10.8", "3.13.7", "4.0.5", "4.1.0", "4.3.6", "4.4.0", "5.0.0"]),
    queue_type=st.sampled_from(["classic", "quorum", "stream", "other"]),
    wanted=st.integers(1, 5000),
    ready=st.none() | st.integers(0, 5000),
    delivery_limit=st.none() | st.integers(-1, 30),
    sources=st.none()
    | st.lists(st.builds(DeadLetterSourceQueue, st.sampled_from(["classic", "quorum"]), st.none() | st.just(20))).map(
        tuple
    ),
    highest_count=st.none() | st.integers(0, 30),
    consumers=st.integers(0, 1),
    expires_ms=st.none() | st.integers(0, 10**9),
    delayed_retry=st.sampled_from(["", "all", "failed"]),
    may_write_policies=st.booleans(),
    may_raise_limit=st.booleans(),
)


@seeded
@given(facts)
def test_peek_never_requeues_a_message_at_its_delivery_limit(one: QueueProperties) -> None:
    found = build_peek_plan(one)
    if (
        found.method is PeekMethod.RETURN
        and found.guard is not CrashProtection.RAISED_LIMIT
        and one.highest_count is not None
        and not (found.guard is CrashProtection.SAFETY_QUEUE and one.may_be_stale(one.highest_count))
    ):
        assert can_requeue_safely(one.version, one.queue_type, one.delivery_limit, one.highest_count, found.give_back)
    said = describe_peek(found, one, "dlq")
    assert said.title.endswith(".")
    assert "{" not in said.detail + said.title


def test_description_explains_why_messages_are_archived() -> None:
    one = quorum("4.3.6", highest_count=21)
    said = describe_peek(build_peek_plan(one), one, "payments.dlq")
    assert said.title == "Requeuing these messages would destroy them. Archive them to read them."
    assert "RabbitMQ 4.3.6 with a delivery limit of 20" in said.detail
    assert "100 of 500 messages" in said.detail


def test_temporary_policy_copies_the_effective_policy() -> None:
    mine = Policy(vhost="/", name="dlqs", pattern="dlq", definition={"max-length": 5, "delivery-limit": 3}, priority=7)
    body = build_temporary_policy(CrashProtection.SAFETY_QUEUE, "a.dlq+", mine, "safety")
    assert body["priority"] == 100
    assert body["definition"] == {
        "max-length": 5,
        "delivery-limit": 3,
        "dead-letter-exchange": "",
        "dead-letter-routing-key": "safety",
    }
    assert does_pattern_match_name(body["pattern"], "a.dlq+")
    assert not does_pattern_match_name(body["pattern"], "a.dlq++")
    with pytest.raises(ValueError, match="not a policy"):
        build_temporary_policy(CrashProtection.ONE_AT_A_TIME, "a", None)
