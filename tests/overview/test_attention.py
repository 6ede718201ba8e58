"""Tests for the wording, order and visibility of a broker's problem notices."""

from __future__ import annotations

import shlex

import pytest
from hypothesis import given
from hypothesis import strategies as st

from brokers.collect.fetching.capability_cache import describe_disabled_plugin
from brokers.collect.state import Condition
from brokers.health.analysis import VhostHealth
from brokers.health.detectors import DetectorRun
from brokers.health.nodes import NodeHealth
from brokers.health.problem import Severity
from brokers.rabbitmq.errors import build_grant_command
from brokers.registry.unreachable_address import UnreachableAddress
from dashboard.common.metrics.facts import VisibleBrokerState
from dashboard.problems.queries.health.broker import build_broker_notices
from dashboard.problems.queries.health.problem_notice import ProblemNotice
from dashboard.problems.queries.summary import describe_empty_problem_list

GIB = 1024**3
HOSTILE = "<script>alert(1)</script>'\"/%\u202e\n"


def make_node(**figures: object) -> NodeHealth:
    """Return a healthy node's metrics with the given overrides."""
    healthy: dict[str, object] = {
        "slot": 0,
        "name": "rabbit@rabbit-1",
        "running": 1.0,
        "memory_used": 1.0 * GIB,
        "memory_limit": 6.0 * GIB,
        "disk_free": 30.0 * GIB,
        "disk_limit": 2.0 * GIB,
        "fd_used": 100.0,
        "fd_limit": 1000.0,
        "processes_used": 400.0,
        "processes_limit": 1_000_000.0,
        "memory_alarm": 0.0,
        "disk_alarm": 0.0,
    }
    return NodeHealth(**{**healthy, **figures})  # type: ignore[arg-type]


def make_broker_facts(**facts: object) -> VisibleBrokerState:
    """Return the facts of a healthy, live broker with the given overrides."""
    quiet: dict[str, object] = {
        "id": 3,
        "name": "shop",
        "condition": Condition.LIVE,
        "at_ms": 1_000_000,
        "nodes": (make_node(),),
    }
    return VisibleBrokerState(**{**quiet, **facts})  # type: ignore[arg-type]


def list_notices(facts: VisibleBrokerState) -> list[ProblemNotice]:
    return build_broker_notices(facts, facts.list_health_problems(DetectorRun(facts.id)))


def list_fault_codes(facts: VisibleBrokerState) -> list[str]:
    return [need.fault.code for need in list_notices(facts)]


def test_healthy_broker_has_no_problems() -> None:
    assert list_notices(make_broker_facts()) == []


@pytest.mark.parametrize(
    ("all_facts", "said"),
    [
        ([make_broker_facts()], "All nodes are running, with no alarms."),
        (
            [make_broker_facts(), make_broker_facts(sees_all_vhosts=False, nodes=())],
            "This covers the vhosts that you can see.",
        ),
        ([make_broker_facts(), make_broker_facts(name="mail", condition=Condition.PAUSED)], "mail is paused."),
        (
            [make_broker_facts(nodes=(make_node(memory_alarm=float("nan")),))],
            "Some nodes are not reporting their state or alarms.",
        ),
        ([make_broker_facts(nodes=())], "Some nodes are not reporting their state or alarms."),
        (
            [make_broker_facts(condition=Condition.NEW, nodes=(), at_ms=None)],
            "shop is being polled for the first time.",
        ),
    ],
)
def test_summary_of_an_empty_problem_list_is_accurate(all_facts: list[VisibleBrokerState], said: str) -> None:
    assert describe_empty_problem_list(all_facts) == said


def test_notice_explains_why_a_broker_is_unreachable() -> None:
    [need] = list_notices(
        make_broker_facts(
            condition=Condition.UNREACHABLE,
            failing_since_ms=900_000,
            failures=4,
            reason_detail="Connection refused on 10.4.0.12:15672.",
            remedy="Start the broker or correct the address.",
        )
    )
    assert need.severity is Severity.CRITICAL
    assert need.since_ms == 900_000
    assert "Connection refused on 10.4.0.12:15672." in need.detail
    assert "correct the address" in need.detail


def test_stale_metrics_of_unreachable_broker_are_ignored() -> None:
    facts = make_broker_facts(
        condition=Condition.UNREACHABLE, nodes=(make_node(memory_alarm=1.0, running=0.0),), failures=3
    )
    assert list_fault_codes(facts) == ["unreachable"]


def test_paused_broker_has_no_notices() -> None:
    assert list_notices(make_broker_facts(condition=Condition.PAUSED, nodes=(make_node(disk_alarm=1.0),))) == []


@pytest.mark.parametrize(
    ("figures", "key", "severity"),
    [
        ({"memory_alarm": 1.0}, "memory", Severity.CRITICAL),
        ({"disk_alarm": 1.0}, "disk", Severity.CRITICAL),
        ({"running": 0.0}, "node_down", Severity.CRITICAL),
        ({"partitions": ("rabbit@rabbit-2",)}, "partition", Severity.CRITICAL),
        ({"memory_used": 5.0 * GIB}, "memory", Severity.WARNING),
        ({"disk_free": 2.5 * GIB}, "disk", Severity.WARNING),
        ({"fd_used": 850.0}, "file_descriptors", Severity.WARNING),
        ({"fd_used": 990.0}, "file_descriptors", Severity.CRITICAL),
        ({"processes_used": 960_000.0}, "processes", Severity.CRITICAL),
    ],
)
def test_each_node_problem_gets_a_notice(figures: dict[str, object], key: str, severity: Severity) -> None:
    [need] = list_notices(make_broker_facts(nodes=(make_node(**figures),)))
    assert (need.fault.code, need.severity) == (key, severity)
    assert need.detail.endswith(".")


def test_unknown_metrics_are_not_problems() -> None:
    assert list_notices(make_broker_facts(nodes=(NodeHealth(slot=0, name="rabbit@rabbit-1"),))) == []


def test_alarm_notice_shows_the_start_time() -> None:
    facts = make_broker_facts(nodes=(make_node(memory_alarm=1.0),), begun={("memory_alarm", "rabbit@rabbit-1"): 777})
    assert list_notices(facts)[0].since_ms == 777


def test_notice_explains_how_to_grant_access_to_a_vhost() -> None:
    facts = make_broker_facts(username="warren", vhosts=(VhostHealth(0, HOSTILE, readable=False),))
    [need] = list_notices(facts)
    assert need.command == build_grant_command(HOSTILE, "warren")


def test_restricted_user_sees_no_command_or_username() -> None:
    facts = make_broker_facts(
        sees_all_vhosts=False, nodes=(), username="warren", vhosts=(VhostHealth(0, "mine", readable=False),)
    )
    [need] = list_notices(facts)
    assert need.command == ""
    assert "warren" not in (need.detail + need.title)


# Control characters use bash's $'…' quoting, which shlex can't parse.
WRITTEN = st.text(st.characters(exclude_categories=("Cc", "Cs"), exclude_characters="\u2028\u2029"), min_size=1)


@given(WRITTEN, WRITTEN)
def test_names_in_suggested_commands_are_shell_quoted(vhost: str, user: str) -> None:
    assert shlex.split(build_grant_command(vhost, user))[3:] == [vhost, user, "", "", ""]


figures = st.one_of(st.just(float("nan")), st.floats(0, 2**50))


@given(
    st.lists(
        st.builds(
            NodeHealth,
            slot=st.integers(0, 5),
            name=st.text(min_size=1),
            running=st.sampled_from([0.0, 1.0, float("nan")]),
            memory_used=figures,
            memory_limit=figures,
            disk_free=figures,
            disk_limit=figures,
            fd_used=figures,
            fd_limit=figures,
            processes_used=figures,
            processes_limit=figures,
            memory_alarm=st.sampled_from([0.0, 1.0, float("nan")]),
            disk_alarm=st.sampled_from([0.0, 1.0, float("nan")]),
            partitions=st.lists(st.text(), max_size=2).map(tuple),
        ),
        max_size=4,
        unique_by=lambda made: made.name,
    ),
    st.sampled_from(list(Condition)),
    st.integers(0, 3),
)
def test_notices_are_unique_and_sorted_by_severity(
    nodes: list[NodeHealth], condition: Condition, failures: int
) -> None:
    found = list_notices(make_broker_facts(nodes=tuple(nodes), condition=condition, failures=failures))
    ranks = ["critical", "warning", "unknown", "notice"]
    assert [ranks.index(need.severity) for need in found] == sorted(ranks.index(need.severity) for need in found)
    assert len({need.fault for need in found}) == len(found)
    assert all(need.title and "nan" not in need.detail for need in found)


def test_restricted_user_sees_the_notice_about_blocked_publishers() -> None:
    (found,) = list_notices(make_broker_facts(sees_all_vhosts=False, blocked=True))
    assert (found.severity, found.title) == (Severity.CRITICAL, "Publishers blocked")


AWAY = UnreachableAddress(
    5000, "rabbit-1:15672 refuses connections.", "rabbit@rabbit-1", "http://rabbit-2:15672", "rabbit@rabbit-2"
)


def test_notice_names_the_node_used_as_a_fallback() -> None:
    facts = make_broker_facts(away=AWAY)
    (found,) = list_notices(facts)
    assert (found.severity, found.since_ms) == (Severity.CRITICAL, 5000)
    assert found.title == "Management URL unreachable"
    assert found.detail.endswith("Warren is using rabbit@rabbit-2 at rabbit-2:15672 as a fallback.")
    # A down node gets one notice, not two.
    assert list_fault_codes(make_broker_facts(away=AWAY, nodes=(make_node(running=0.0),))) == ["node_down"]


def test_notice_explains_how_to_enable_a_plugin() -> None:
    reason = describe_disabled_plugin("rabbit@rabbit-1", "http://rabbit-1:15672")
    (found,) = list_notices(make_broker_facts(prometheus_missing=f"{reason}."))
    assert (found.severity, found.command) == (Severity.NOTICE, "rabbitmq-plugins enable rabbitmq_prometheus")
    assert found.detail.endswith("disabled on rabbit@rabbit-1. On every node, run:")
