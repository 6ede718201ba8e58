"""A queue's definition as shown on its page: nodes, effective settings and their sources."""

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.rabbitmq.management.structs import Policy
from brokers.registry.details import QueueDetail
from brokers.status.queue_capacity import find_reached_length_limit
from brokers.status.text.overflow import describe_full_queue, format_loss_rate
from dashboard.common.queues.definition import (
    build_definition_rows,
    build_setting_rows,
    format_arguments,
    format_setting_value,
)

QUORUM = QueueDetail(
    type="quorum",
    durable=True,
    arguments={"x-queue-type": "quorum", "x-message-ttl": 3_600_000},
    policy="mine",
    operator_policy="ceiling",
    effective_policy={"max-length": 1000, "message-ttl": 90_000_000},
    node="rabbit@one",
    members=("rabbit@one", "rabbit@two", "rabbit@three"),
    online=("rabbit@one", "rabbit@two"),
)


def text(detail: QueueDetail, *, whole: bool = True) -> dict[str, str]:
    return {
        row.label: f"{row.text} {row.note}".strip()
        for row in build_definition_rows(detail, sees_all_vhosts=whole, why="not told")
    }


def test_unrestricted_viewer_sees_node_names() -> None:
    assert text(QUORUM)["Leader"] == "rabbit@one"
    assert text(QUORUM)["Replicas"] == "2 of 3 online (offline: three)"


def test_nodes_on_the_same_host_use_full_names() -> None:
    nodes = ("rabbit-1@localhost", "rabbit-2@localhost", "rabbit@far")
    queue = QueueDetail(type="quorum", node=nodes[0], members=nodes, online=nodes)
    assert text(queue)["Replicas"] == "3 of 3 online (rabbit-1@localhost, rabbit-2@localhost, far)"
    classic = QueueDetail(type="classic", node=nodes[0])
    assert text(classic)["Node"] == "rabbit-1@localhost"


def test_vhost_viewer_sees_no_node_names() -> None:
    limited = text(QUORUM, whole=False)
    assert limited["Replicas"] == "2 of 3 online"
    assert "Leader" not in limited
    assert not [word for line in limited.values() for word in ("one", "two", "three") if word in line.split()]


def test_missing_definition_is_shown_as_unknown() -> None:
    [row] = build_definition_rows(QueueDetail(), sees_all_vhosts=True, why="not told")
    assert row.unknown == "not told"


def test_settings_show_their_source_and_overridden_values() -> None:
    mine = Policy(name="mine", definition={"message-ttl": 90_000_000, "max-length": 5000})
    ceiling = Policy(name="ceiling", definition={"max-length": 1000})
    found = {one.name: one for one in build_setting_rows(QUORUM, "4.3.6", mine, ceiling)}
    assert "queue-type" not in found
    assert (found["message-ttl"].text, found["message-ttl"].note) == ("3,600,000", "1 h")
    assert found["message-ttl"].source == "argument"
    assert [(one.text, one.source) for one in found["message-ttl"].hides] == [("90,000,000", "policy mine")]
    assert found["max-length"].source == "operator policy ceiling"
    assert [one.source for one in found["max-length"].hides] == ["policy mine"]
    assert found["delivery-limit"].is_default


def test_settings_are_shown_if_policies_are_unavailable() -> None:
    found = {one.name: one for one in build_setting_rows(QUORUM, "4.3.6")}
    assert found["message-ttl"].source == "argument"
    assert found["max-length"].text == "1,000"


@pytest.mark.parametrize(
    ("value", "shown"),
    [
        (True, "true"),
        (None, "void"),
        (-1, "−1"),
        ("", "“” (empty)"),
        ("dlx", "dlx"),
        ([1, "a"], '[1, "a"]'),
        (1.5, "1.5"),
    ],
)
def test_argument_values_are_formatted_by_type(value: Any, shown: str) -> None:
    assert format_setting_value(value) == shown


json_values = st.recursive(
    st.one_of(st.none(), st.booleans(), st.integers(), st.floats(), st.text()),
    lambda inner: st.one_of(st.lists(inner, max_size=3), st.dictionaries(st.text(), inner, max_size=3)),
    max_leaves=8,
)


@given(st.dictionaries(st.text(max_size=20), json_values, max_size=5))
def test_arbitrary_arguments_are_formatted_and_truncated(arguments: dict[str, Any]) -> None:
    assert len(format_arguments(arguments)) == len(arguments)
    assert all(len(shown) <= 400 for _, shown in format_arguments(arguments))
    detail = QueueDetail(type="classic", arguments=arguments)
    assert all(one.text for one in build_setting_rows(detail, "4.3.6"))


FULL = {"x-max-length": 100}


@pytest.mark.parametrize(
    ("detail", "ready", "says"),
    [
        (
            QueueDetail(type="classic", arguments=FULL),
            100,
            "is dropping its oldest messages.",
        ),
        (QueueDetail(type="classic", arguments=FULL), 99, ""),
        (QueueDetail(type="classic", arguments={"x-max-length-bytes": 2_000}), 9, "full (2.0 KiB) and is dropping"),
        (QueueDetail(type="classic", arguments=FULL), float("nan"), ""),
        (QueueDetail(type="classic"), 1e9, ""),
        (QueueDetail(type="stream", arguments=FULL), 1e9, ""),
        (
            QueueDetail(type="quorum", effective_policy={"max-length": 100, "dead-letter-exchange": "dlx"}),
            101,
            "is dead-lettering its oldest messages.",
        ),
        (
            QueueDetail(type="classic", arguments={**FULL, "x-overflow": "reject-publish"}),
            100,
            "The queue is full (100 messages) and is rejecting new messages.",
        ),
        (
            QueueDetail(
                type="classic",
                arguments={"x-max-length": 9, "x-overflow": "reject-publish-dlx", "x-dead-letter-exchange": "dlx"},
            ),
            9,
            "rejecting and dead-lettering new messages",
        ),
        # A quorum queue treats this as drop-head.
        (
            QueueDetail(type="quorum", arguments={**FULL, "x-overflow": "reject-publish-dlx"}),
            100,
            "dropping its oldest messages",
        ),
    ],
)
def test_description_of_a_full_queue_matches_its_overflow_mode(detail: QueueDetail, ready: float, says: str) -> None:
    found = describe_full_queue(find_reached_length_limit(detail, ready, 2_000))
    assert says in found
    assert bool(found) == bool(says)


@pytest.mark.parametrize(
    ("rate", "says"),
    [
        (1180.4, "1,180 messages/s"),
        (11.2, "11 messages/s"),
        (9.04, "9 messages/s"),
        (1.0, "1 message/s"),
        (0.5, "30 messages/min"),
        (0.017, "1 message/min"),
    ],
)
def test_rate_of_lost_messages_uses_a_readable_unit(rate: float, says: str) -> None:
    assert format_loss_rate(rate) == says
